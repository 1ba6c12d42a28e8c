//! Return codes and error messages, and the barrier that no panic crosses.

use flumen_client::model::Error;
use std::cell::RefCell;
use std::ffi::{CString, c_char, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Success.
pub const FLUMEN_OK: c_int = 0;
/// Not yet: there is no result, or a producer's buffer is full. Poll, and call again.
pub const FLUMEN_AGAIN: c_int = -1;
/// An argument is null, out of range, or a handle that another thread is using or a parent process has
/// created.
pub const FLUMEN_ERROR_ARGUMENT: c_int = -2;
/// A bug in the library. The handle can only be freed.
pub const FLUMEN_ERROR_INTERNAL: c_int = -3;

thread_local! {
    static LAST_ERROR: RefCell<CString> = RefCell::default();
}

/// Why a call does not return `FLUMEN_OK`.
#[derive(Debug)]
pub(crate) enum Failure {
    Again,
    Error(c_int, String),
}

pub(crate) type Status<T = ()> = Result<T, Failure>;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Error(error.code as c_int, error.message)
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> Failure {
    Failure::Error(FLUMEN_ERROR_ARGUMENT, message.into())
}

pub(crate) fn done(is_done: bool) -> Status {
    if is_done { Ok(()) } else { Err(Failure::Again) }
}

pub(crate) fn c_string(text: &str) -> CString {
    CString::new(text.replace('\0', "\\0")).unwrap_or_default()
}

/// Runs the body of an exported function.
pub(crate) fn guard(body: impl FnOnce() -> Status) -> c_int {
    let (code, message) = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => return FLUMEN_OK,
        Ok(Err(Failure::Again)) => return FLUMEN_AGAIN,
        Ok(Err(Failure::Error(code, message))) => (code, message),
        Err(panic) => {
            let cause =
                panic.downcast_ref::<&str>().copied().or(panic.downcast_ref::<String>().map(String::as_str));
            (
                FLUMEN_ERROR_INTERNAL,
                format!("internal error: {}; free the handle, and report this bug", cause.unwrap_or("panic")),
            )
        }
    };
    // Thread-local storage is gone when a static destructor calls.
    let _ = LAST_ERROR.try_with(|last| last.replace(c_string(&message)));
    code
}

/// The message of the last error code that a function returned on this thread. Valid until the next one;
/// never null.
#[unsafe(no_mangle)]
pub extern "C" fn flumen_last_error() -> *const c_char {
    LAST_ERROR.try_with(|last| last.borrow().as_ptr()).unwrap_or(c"".as_ptr())
}

/// The library's version, such as "0.1.1".
#[unsafe(no_mangle)]
pub extern "C" fn flumen_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}
