//! The functions, variables and structures of PostgreSQL's replication. Their layouts are the same in all tested
//! versions, except for [`ReceiverTable`]. The guard never writes to shared memory.

use core::ffi::{CStr, c_char, c_int, c_long, c_void};
use core::ptr::null_mut;

use super::Lsn;
use crate::libc::{self, RTLD_DEFAULT};
use crate::server::{self, Opaque, PGC_SIGHUP};

const WL_TIMEOUT: c_int = 1 << 3;
const WL_EXIT_ON_PM_DEATH: c_int = 1 << 5;

/// `pg_stat_activity` shows this wait event as `Extension`.
const PG_WAIT_EXTENSION: u32 = 0x0700_0000;

/// The sizes of the header of a WAL page, and of the first page of a segment.
const PAGE_HEADER_BYTES: u64 = 24;
const SEGMENT_HEADER_BYTES: u64 = 40;

/// The beginning of `WalSndCtlData`.
#[repr(C)]
struct SenderControl {
    queues: [[Opaque; 2]; 3],
    written: Lsn,
    flushed: Lsn,
}

/// The beginning of `WalSnd`.
#[repr(C)]
struct Sender {
    pid: c_int,
    state: c_int,
    sent: Lsn,
    needs_reload: bool,
    positions: [Lsn; 3],
    lags: [i64; 3],
    priority: c_int,
}

/// `PQcommMethods`.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Connection {
    reset: Opaque,
    flush: Opaque,
    pub flush_if_writable: extern "C" fn() -> c_int,
    pub is_send_pending: extern "C" fn() -> bool,
    put: Opaque,
    pub put_without_blocking: unsafe extern "C" fn(u8, *const u8, usize),
}

/// The layout of `WalReceiverFunctionsType`, in entries.
#[derive(Clone, Copy)]
pub struct ReceiverTable {
    pub length: usize,
    pub end_streaming: usize,
    pub send: usize,
}

impl ReceiverTable {
    pub const LENGTH_MAX: usize = 17;

    fn of(version: c_int) -> Self {
        let (length, end_streaming, send) = match version {
            ..17 => (15, 8, 10),
            17.. => (Self::LENGTH_MAX, 9, 11),
        };
        Self {
            length,
            end_streaming,
            send,
        }
    }
}

/// The replication of a server of a tested version.
#[derive(Clone, Copy)]
pub struct Replication {
    pub is_worker: extern "C" fn() -> bool,
    pub is_in_recovery: extern "C" fn() -> bool,
    pub now: extern "C" fn() -> i64,
    pub connection: *mut *const Connection,
    pub receiver: *mut *const Opaque,
    pub receiver_table: ReceiverTable,
    page_bytes: u64,
    segment_bytes: *const c_int,
    /// Version 14 has no argument, and ignores it.
    flush_position: unsafe extern "C" fn(*mut u32) -> Lsn,
    insert_position: extern "C" fn() -> Lsn,
    flush: unsafe extern "C" fn(Lsn),
    candidates: unsafe extern "C" fn(*mut *mut c_void) -> c_int,
    free: unsafe extern "C" fn(*mut c_void),
    update_priority: unsafe extern "C" fn(),
    process_interrupts: extern "C" fn(),
    process_config_file: extern "C" fn(c_int),
    wait_latch: unsafe extern "C" fn(Opaque, c_int, c_long, u32) -> c_int,
    set_latch: unsafe extern "C" fn(Opaque),
    latch: *const Opaque,
    interrupt_pending: *const c_int,
    reload_pending: *mut c_int,
    is_database_sender: *const bool,
    application_name: *const *const c_char,
    standby_names: *const *const c_char,
    control: *const *const SenderControl,
    sender: *const *const Sender,
}

impl Replication {
    /// Returns `None` if a symbol is missing. The version must be a tested one.
    pub fn find() -> Option<Self> {
        // SAFETY: each field has the type of its symbol in the tested versions.
        unsafe {
            Some(Self {
                is_worker: libc::symbol(RTLD_DEFAULT, c"IsLogicalWorker")?,
                is_in_recovery: libc::symbol(RTLD_DEFAULT, c"RecoveryInProgress")?,
                now: libc::symbol(RTLD_DEFAULT, c"GetCurrentTimestamp")?,
                connection: libc::symbol(RTLD_DEFAULT, c"PqCommMethods")?,
                receiver: libc::symbol(RTLD_DEFAULT, c"WalReceiverFunctions")?,
                receiver_table: ReceiverTable::of(server::version()?),
                page_bytes: server::integer_setting(c"wal_block_size")? as u64,
                segment_bytes: libc::symbol(RTLD_DEFAULT, c"wal_segment_size")?,
                flush_position: libc::symbol(RTLD_DEFAULT, c"GetFlushRecPtr")?,
                insert_position: libc::symbol(RTLD_DEFAULT, c"GetXLogInsertRecPtr")?,
                flush: libc::symbol(RTLD_DEFAULT, c"XLogFlush")?,
                candidates: libc::symbol(RTLD_DEFAULT, c"SyncRepGetCandidateStandbys")?,
                free: libc::symbol(RTLD_DEFAULT, c"pfree")?,
                update_priority: libc::symbol(RTLD_DEFAULT, c"SyncRepInitConfig")?,
                process_interrupts: libc::symbol(RTLD_DEFAULT, c"ProcessInterrupts")?,
                process_config_file: libc::symbol(RTLD_DEFAULT, c"ProcessConfigFile")?,
                wait_latch: libc::symbol(RTLD_DEFAULT, c"WaitLatch")?,
                set_latch: libc::symbol(RTLD_DEFAULT, c"SetLatch")?,
                latch: libc::symbol(RTLD_DEFAULT, c"MyLatch")?,
                interrupt_pending: libc::symbol(RTLD_DEFAULT, c"InterruptPending")?,
                reload_pending: libc::symbol(RTLD_DEFAULT, c"ConfigReloadPending")?,
                is_database_sender: libc::symbol(RTLD_DEFAULT, c"am_db_walsender")?,
                application_name: libc::symbol(RTLD_DEFAULT, c"application_name")?,
                standby_names: libc::symbol(RTLD_DEFAULT, c"SyncRepStandbyNames")?,
                control: libc::symbol(RTLD_DEFAULT, c"WalSndCtl")?,
                sender: libc::symbol(RTLD_DEFAULT, c"MyWalSnd")?,
            })
        }
    }

    /// Returns `true` in a WAL sender that is connected to a database, as logical decoding requires.
    pub fn is_database_sender(&self) -> bool {
        // SAFETY: the variable is a `bool`.
        unsafe { self.is_database_sender.read() }
    }

    /// Returns `true` if the client's `application_name` satisfies `condition`.
    pub fn has_application_name(&self, condition: fn(&[u8]) -> bool) -> bool {
        // SAFETY: the variable is null or a C string, which lasts until the setting changes.
        unsafe {
            let name = self.application_name.read();
            !name.is_null() && condition(CStr::from_ptr(name).to_bytes())
        }
    }

    /// Returns `true` unless `synchronous_standby_names` is empty.
    pub fn requires_standby(&self) -> bool {
        // SAFETY: the variable is null or a C string.
        unsafe { self.standby_names.read().as_ref() }.is_some_and(|it| *it != 0)
    }

    /// Returns the position up to which commits no longer wait for the synchronous standby.
    pub fn confirmed_position(&self) -> Lsn {
        // SAFETY: the structure exists in each child of the postmaster. The field only grows, and both
        // supported processors read it atomically, so it needs no lock.
        unsafe { (&raw const (*self.control.read()).flushed).read_volatile() }
    }

    /// Returns `true` if a synchronous standby is streaming.
    pub fn is_standby_connected(&self) -> bool {
        let mut list = null_mut();
        // SAFETY: the function allocates the list, even an empty one.
        unsafe {
            let count = (self.candidates)(&raw mut list);
            if !list.is_null() {
                (self.free)(list);
            }
            count > 0
        }
    }

    /// Returns the start of the record that this WAL sender is decoding. Returns `None` in any other process, and
    /// if `synchronous_standby_names` lists the sender's own client.
    pub fn asynchronous_sender_position(&self) -> Option<Lsn> {
        // SAFETY: the variable is null or this process's entry. No other process writes these fields.
        unsafe {
            let sender = self.sender.read();
            (!sender.is_null() && (*sender).priority == 0).then(|| (*sender).sent)
        }
    }

    /// Returns the end of the durable WAL. The server must not be in recovery.
    pub fn flush_position(&self) -> Lsn {
        // SAFETY: the argument is optional.
        unsafe { (self.flush_position)(null_mut()) }
    }

    /// Makes all WAL durable, including asynchronous commits.
    pub fn flush_all(&self) {
        let next = (self.insert_position)();
        // SAFETY: the variable is an `int`.
        let segment_bytes = unsafe { self.segment_bytes.read() } as u64;
        // The next record may start after a header that does not exist yet, and so cannot be flushed.
        let header = if next.checked_rem(segment_bytes) == Some(SEGMENT_HEADER_BYTES) {
            SEGMENT_HEADER_BYTES
        } else if next.checked_rem(self.page_bytes) == Some(PAGE_HEADER_BYTES) {
            PAGE_HEADER_BYTES
        } else {
            0
        };
        // SAFETY: the position is the end of a record.
        unsafe { (self.flush)(next - header) };
    }

    /// `CHECK_FOR_INTERRUPTS`: may raise an error, or end the process.
    pub fn check_for_interrupts(&self) {
        // SAFETY: the variable is a `volatile sig_atomic_t`.
        if unsafe { self.interrupt_pending.read_volatile() } != 0 {
            (self.process_interrupts)();
        }
    }

    /// Reloads the configuration if SIGHUP has arrived. Returns `true` if so.
    pub fn process_reload(&self) -> bool {
        // SAFETY: the variable is a `volatile sig_atomic_t`. Only a WAL sender has a priority.
        unsafe {
            let is_pending = self.reload_pending.read_volatile() != 0;
            if is_pending {
                self.reload_pending.write_volatile(0);
                (self.process_config_file)(PGC_SIGHUP);
                if !self.sender.read().is_null() {
                    (self.update_priority)();
                }
            }
            is_pending
        }
    }

    pub fn request_reload(&self) {
        // SAFETY: the variable is a `volatile sig_atomic_t`.
        unsafe { self.reload_pending.write_volatile(1) };
    }

    /// Leaves the latch as it is, because the caller's own loop depends on it.
    pub fn sleep(&self, time_ms: u32) {
        let events = WL_TIMEOUT | WL_EXIT_ON_PM_DEATH;
        // SAFETY: each process has a latch.
        unsafe { (self.wait_latch)(self.latch.read(), events, time_ms.into(), PG_WAIT_EXTENSION) };
    }

    /// Makes the process's next wait return at once.
    pub fn set_latch(&self) {
        // SAFETY: each process has a latch.
        unsafe { (self.set_latch)(self.latch.read()) };
    }
}
