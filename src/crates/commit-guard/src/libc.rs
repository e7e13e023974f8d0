//! The functions of the C library. Their constants are the same in glibc and musl, on x86-64 and aarch64.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::ptr::{NonNull, null, null_mut};

const SIGINT: c_int = 2;
const SIGTERM: c_int = 15;
const SA_RESTART: c_int = 0x1000_0000;
const O_RDONLY: c_int = 0;
const RTLD_LAZY: c_int = 1;

/// The handle with which `dlsym` searches the executable and its libraries.
pub const RTLD_DEFAULT: *mut c_void = null_mut();

/// `struct sigaction`.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct SignalAction {
    handler: *const c_void,
    mask: [u64; 16],
    flags: c_int,
    restorer: *const c_void,
}

impl SignalAction {
    pub fn new(handler: extern "C" fn(c_int)) -> Self {
        Self {
            handler: handler as *const c_void,
            mask: [0; 16],
            flags: SA_RESTART,
            restorer: null(),
        }
    }
}

unsafe extern "C" {
    #[cfg(not(test))]
    pub safe fn abort() -> !;
    safe fn raise(signal: c_int) -> c_int;
    fn sigaction(signal: c_int, new: *const SignalAction, old: *mut SignalAction) -> c_int;
    #[link_name = "open"]
    fn open_file(path: *const c_char, flags: c_int, ...) -> c_int;
    fn read(file: c_int, buffer: *mut c_void, size: usize) -> isize;
    fn close(file: c_int) -> c_int;
    fn dlopen(path: *const c_char, flags: c_int) -> *mut c_void;
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
    fn getenv(name: *const c_char) -> *const c_char;
    fn setenv(name: *const c_char, value: *const c_char, overwrites: c_int) -> c_int;
    fn unsetenv(name: *const c_char) -> c_int;
    pub fn atoi(text: *const c_char) -> c_int;
    pub fn snprintf(buffer: *mut c_char, size: usize, format: *const c_char, ...) -> c_int;
}

/// Installs the action for SIGINT in all threads, and returns the former one.
pub fn replace_sigint_action(new: &SignalAction) -> SignalAction {
    let mut old = *new;
    // SAFETY: both have the layout of `struct sigaction`.
    unsafe { sigaction(SIGINT, new, &raw mut old) };
    old
}

pub fn raise_sigint() {
    raise(SIGINT);
}

pub fn raise_sigterm() {
    raise(SIGTERM);
}

/// Returns the beginning of a file, or nothing if it is unreadable.
pub fn read_file<'a>(path: &CStr, buffer: &'a mut [u8]) -> &'a [u8] {
    // SAFETY: the path is a C string, `read` stays within the buffer, and the descriptor is our own.
    let size = unsafe {
        let file = open_file(path.as_ptr(), O_RDONLY);
        if file < 0 {
            return &[];
        }
        let size = read(file, buffer.as_mut_ptr().cast(), buffer.len());
        close(file);
        size
    };
    buffer.get(..size as usize).unwrap_or_default()
}

/// Removes the first library from `LD_PRELOAD`, if its path ends with `suffix`.
pub fn remove_first_preload(suffix: &[u8]) {
    let name = c"LD_PRELOAD".as_ptr();
    // SAFETY: no other thread uses the environment. Each value is null or a C string, and `rest` ends where
    // that string does.
    unsafe {
        let value = getenv(name);
        if value.is_null() {
            return;
        }
        let mut parts = CStr::from_ptr(value).to_bytes().splitn(2, |it| *it == b' ');
        if parts.next().is_some_and(|it| it.ends_with(suffix)) {
            match parts.next() {
                Some(rest) => setenv(name, rest.as_ptr().cast(), 1),
                None => unsetenv(name),
            };
        }
    }
}

/// Loads a library for the rest of the process's life.
///
/// # Safety
/// `path` is a C string, and names no library whose constructors harm the process.
pub unsafe fn open(path: *const c_char) -> Option<NonNull<c_void>> {
    // SAFETY: the caller's guarantee.
    NonNull::new(unsafe { dlopen(path, RTLD_LAZY) })
}

/// Returns the address of a function or variable, if `library` has it.
///
/// # Safety
/// `library` is [`RTLD_DEFAULT`] or from [`open`]. `T` is that function's type, or a pointer to that variable's.
pub unsafe fn symbol<T: Copy>(library: *mut c_void, name: &CStr) -> Option<T> {
    const { assert!(size_of::<T>() == size_of::<*mut c_void>()) };
    // SAFETY: the handle is valid, and the name is a C string.
    let address = NonNull::new(unsafe { dlsym(library, name.as_ptr()) })?;
    // SAFETY: the address is not null, and the caller guarantees its type.
    Some(unsafe { core::mem::transmute_copy(&address) })
}
