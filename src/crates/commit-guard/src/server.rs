//! The functions and variables of PostgreSQL that the guard uses. Their types are the same in all
//! [`TESTED_VERSIONS`].

use core::ffi::{CStr, c_char, c_int, c_void};
use core::ops::RangeInclusive;
use core::ptr::null;

use crate::Global;
use crate::libc::{self, RTLD_DEFAULT};

/// Before you add a version, compare its headers with this file and `logical/server.rs`.
/// `src/host/settings/guard` and the wrapper of postgres have the same range.
const TESTED_VERSIONS: RangeInclusive<c_int> = 14..=19;

/// The values of `XactEvent`.
pub mod event {
    use core::ffi::c_int;

    pub const COMMIT: c_int = 0;
    pub const ABORT: c_int = 2;
    pub const PREPARE: c_int = 4;
    pub const PRE_COMMIT: c_int = 5;
    pub const PRE_PREPARE: c_int = 7;
}

/// The `GucContext` of a read-only setting.
pub const PGC_INTERNAL: c_int = 0;

/// The `GucContext` of a setting that only the configuration files can change.
pub const PGC_SIGHUP: c_int = 2;

/// A pointer to a structure that the guard never reads.
pub type Opaque = *const c_void;

pub type XactCallback = extern "C" fn(c_int, Opaque);
pub type AnalyzeHook = unsafe extern "C" fn(Opaque, Opaque, Opaque);
pub type UtilityHook =
    unsafe extern "C" fn(Opaque, Opaque, bool, c_int, Opaque, Opaque, Opaque, Opaque);
type Text = *const c_char;
type DefineBool =
    unsafe extern "C" fn(Text, Text, Text, *mut bool, bool, c_int, c_int, Opaque, Opaque, Opaque);

/// Returns the server's major version. The settings must be initialized.
pub fn version() -> Option<c_int> {
    integer_setting(c"server_version_num").map(|it| it / 10_000)
}

pub fn integer_setting(name: &CStr) -> Option<c_int> {
    // SAFETY: this is the type of that function since version 9.2. It returns null or a C string.
    unsafe {
        let get: unsafe extern "C" fn(Text, bool, bool) -> Text =
            libc::symbol(RTLD_DEFAULT, c"GetConfigOption")?;
        let number = get(name.as_ptr(), true, false);
        (!number.is_null()).then(|| libc::atoi(number))
    }
}

/// A server of a tested version.
#[derive(Clone, Copy)]
pub struct Server {
    /// Returns the ID of the transaction, or zero if it has written nothing.
    pub transaction_id: extern "C" fn() -> u32,
    /// Returns the time at which the client's current message arrived.
    pub message_time: extern "C" fn() -> i64,
    pub standard_utility: UtilityHook,
    pub is_subtransaction: extern "C" fn() -> bool,
    process_interrupts: extern "C" fn(),
    register_callback: extern "C" fn(XactCallback, Opaque),
    define_bool: DefineBool,
    command_tag: unsafe extern "C" fn(Opaque) -> c_int,
    command_name: unsafe extern "C" fn(c_int) -> Text,
    cancel_pending: *mut c_int,
    active_portal: *const Opaque,
    client_port: *const Opaque,
    analyze_hook: *mut Option<AnalyzeHook>,
    utility_hook: *mut Option<UtilityHook>,
}

impl Server {
    /// Returns `None` if the version is untested, or a symbol is missing.
    pub fn find() -> Option<Self> {
        version().filter(|it| TESTED_VERSIONS.contains(it))?;
        // SAFETY: each field has the type of its symbol in the tested versions.
        unsafe {
            Some(Self {
                transaction_id: libc::symbol(RTLD_DEFAULT, c"GetTopTransactionIdIfAny")?,
                message_time: libc::symbol(RTLD_DEFAULT, c"GetCurrentStatementStartTimestamp")?,
                standard_utility: libc::symbol(RTLD_DEFAULT, c"standard_ProcessUtility")?,
                is_subtransaction: libc::symbol(RTLD_DEFAULT, c"IsSubTransaction")?,
                process_interrupts: libc::symbol(RTLD_DEFAULT, c"ProcessInterrupts")?,
                register_callback: libc::symbol(RTLD_DEFAULT, c"RegisterXactCallback")?,
                define_bool: libc::symbol(RTLD_DEFAULT, c"DefineCustomBoolVariable")?,
                command_tag: libc::symbol(RTLD_DEFAULT, c"CreateCommandTag")?,
                command_name: libc::symbol(RTLD_DEFAULT, c"GetCommandTagName")?,
                cancel_pending: libc::symbol(RTLD_DEFAULT, c"QueryCancelPending")?,
                active_portal: libc::symbol(RTLD_DEFAULT, c"ActivePortal")?,
                client_port: libc::symbol(RTLD_DEFAULT, c"MyProcPort")?,
                analyze_hook: libc::symbol(RTLD_DEFAULT, c"post_parse_analyze_hook")?,
                utility_hook: libc::symbol(RTLD_DEFAULT, c"ProcessUtility_hook")?,
            })
        }
    }

    /// Defines a setting that is on by default. The server keeps `variable` equal to it.
    pub fn define_setting(
        &self,
        name: &'static CStr,
        context: c_int,
        description: &'static CStr,
        detail: Option<&'static CStr>,
        variable: &'static Global<bool>,
    ) {
        let (name, text, value) = (name.as_ptr(), description.as_ptr(), variable.0.as_ptr());
        let detail = detail.map_or(null(), CStr::as_ptr);
        // SAFETY: the texts and the variable are static, and the other pointers are optional.
        unsafe {
            (self.define_bool)(
                name,
                text,
                detail,
                value,
                true,
                context,
                0,
                null(),
                null(),
                null(),
            );
        }
    }

    pub fn register(&self, callback: XactCallback) {
        (self.register_callback)(callback, null());
    }

    /// Installs the hooks, and returns the hooks that they must call.
    pub fn install(
        &self,
        analyze: AnalyzeHook,
        utility: UtilityHook,
    ) -> (Option<AnalyzeHook>, Option<UtilityHook>) {
        // SAFETY: both variables are null or a function of that type.
        unsafe {
            (
                self.analyze_hook.replace(Some(analyze)),
                self.utility_hook.replace(Some(utility)),
            )
        }
    }

    /// Raises the error of a cancel request that has already arrived, unless interrupts are held off.
    pub fn process_cancel(&self) {
        // SAFETY: the variable is a `volatile sig_atomic_t`.
        if unsafe { self.cancel_pending.read_volatile() } != 0 {
            (self.process_interrupts)();
        }
    }

    /// Withdraws a cancel request that has arrived. Returns `true` if there was one.
    pub fn take_cancel(&self) -> bool {
        // SAFETY: the variable is a `volatile sig_atomic_t`, which the server clears in the same way.
        unsafe {
            let is_pending = self.cancel_pending.read_volatile() != 0;
            if is_pending {
                self.cancel_pending.write_volatile(0);
            }
            is_pending
        }
    }

    /// Returns `true` in a client's session whose statement has finished. A procedure, `VACUUM` and
    /// `CREATE INDEX CONCURRENTLY` commit while their portal is still active.
    pub fn has_statement_finished(&self) -> bool {
        // SAFETY: both variables are pointers, and are not dereferenced.
        unsafe { !self.client_port.read().is_null() && self.active_portal.read().is_null() }
    }

    /// Returns `true` for `COMMIT PREPARED` and `ROLLBACK PREPARED`.
    ///
    /// # Safety
    /// `statement` is a `PlannedStmt`.
    pub unsafe fn ends_prepared_transaction(&self, statement: Opaque) -> bool {
        // SAFETY: every `PlannedStmt` has a tag, and every tag has a static name.
        let name = unsafe { CStr::from_ptr((self.command_name)((self.command_tag)(statement))) };
        name.to_bytes().ends_with(b" PREPARED")
    }
}
