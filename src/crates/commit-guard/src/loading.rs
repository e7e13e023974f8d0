//! The two ways into a server.
//!
//! At a start, the wrapper of postgres names this file in `LD_PRELOAD`, which no setting can override. A server
//! that is already running loads it in each new session, through `session_preload_libraries`.

use core::ffi::{c_char, c_int};
use core::mem::{MaybeUninit, offset_of};

use crate::libc::{self, RTLD_DEFAULT};
use crate::server::{self, Opaque};
use crate::{Global, guard, logical};

type StartupHook = extern "C" fn();

static NEXT_STARTUP_HOOK: Global<Option<StartupHook>> = Global::new(None);

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = on_load;

/// With `LD_PRELOAD`, this runs before `main`, when no function of the server works yet. If `postgres` is a
/// script, the process lacks the symbol.
extern "C" fn on_load() {
    // SAFETY: the variable is null or a function of that type.
    unsafe {
        let hook = libc::symbol::<*mut Option<StartupHook>>(RTLD_DEFAULT, c"shmem_startup_hook");
        let Some(hook) = hook else { return };
        NEXT_STARTUP_HOOK.set(hook.replace(Some(on_startup)));
    }
    // A program that the server starts, such as `archive_command`, may be unable to load this file.
    libc::remove_first_preload(b"/commit-guard.so");
}

/// Runs in the postmaster before it starts any process, and again after a crash.
extern "C" fn on_startup() {
    if let Some(next) = NEXT_STARTUP_HOOK.get() {
        next();
    }
    if let Some(server) = guard::activate(None) {
        logical::activate(&server);
    }
}

/// Runs when a session has loaded this file. The detail tells the audit that other sessions may not have.
#[unsafe(no_mangle)]
extern "C" fn _PG_init() {
    guard::activate(Some(c"Loaded by this session."));
}

/// Returns the block that a session compares with the server's build. A mismatch would refuse the login, so
/// this is the block of one of the server's own modules, which is right for every version and vendor.
#[unsafe(no_mangle)]
extern "C" fn Pg_magic_func() -> Opaque {
    borrowed_magic().unwrap_or_else(standard_magic)
}

fn borrowed_magic() -> Option<Opaque> {
    let mut path = MaybeUninit::<[c_char; 1100]>::uninit();
    let (size, path) = (size_of_val(&path), path.as_mut_ptr().cast());
    // SAFETY: `pkglib_path` is a C string, and `snprintf` terminates the path within the buffer. The
    // encoding conversion is part of every installation, and has no constructor.
    unsafe {
        let directory: *const c_char = libc::symbol(RTLD_DEFAULT, c"pkglib_path")?;
        libc::snprintf(path, size, c"%s/utf8_and_iso8859_1.so".as_ptr(), directory);
        let magic: extern "C" fn() -> Opaque =
            libc::symbol(libc::open(path)?.as_ptr(), c"Pg_magic_func")?;
        Some(magic())
    }
}

/// `Pg_magic_struct`. Version 15 has added `vendor`, and version 18 `labels`.
#[derive(Clone, Copy)]
#[repr(C)]
struct Magic {
    length: c_int,
    version: c_int,
    limits: [c_int; 4],
    vendor: [u8; 32],
    labels: [usize; 2],
}

/// Returns the block of a standard build, for a server whose package has been removed while it runs.
fn standard_magic() -> Opaque {
    static MAGIC: Global<MaybeUninit<Magic>> = Global::new(MaybeUninit::uninit());
    let version = server::version().unwrap_or(0);
    let length = match version {
        ..15 => offset_of!(Magic, vendor),
        15..18 => offset_of!(Magic, labels),
        18.. => size_of::<Magic>(),
    };
    MAGIC.set(MaybeUninit::new(Magic {
        length: length as c_int,
        version: version.wrapping_mul(100),
        limits: [100, 32, 64, 1],
        vendor: *b"PostgreSQL\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
        labels: [0; 2],
    }));
    MAGIC.0.as_ptr().cast()
}
