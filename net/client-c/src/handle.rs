//! Opaque handles. They detect a handle of another type, concurrent calls, and use after a fork or a panic.
//!
//! Each pointer must be null, or come from [`create`] and not be freed.

use crate::arguments::{check_pointer, output};
use crate::fork;
use crate::status::{FLUMEN_ERROR_INTERNAL, Failure, Status, guard, invalid};
use flumen_client::nonblocking::Waker;
use std::any::TypeId;
use std::ffi::c_int;
use std::sync::atomic::{AtomicU8, Ordering};

const IDLE: u8 = 0;
const IN_USE: u8 = 1;
const POISONED: u8 = 2;

/// The value behind a handle.
pub(crate) trait Value: Send + 'static {
    /// `None` for a value without connections, which a forked child may use too.
    fn waker(&self) -> Option<Waker> {
        None
    }
}

struct Head {
    kind: TypeId,
    state: AtomicU8,
    generation: u32,
    waker: Option<Waker>,
}

impl Head {
    fn check_process(&self) -> Status {
        if self.generation == fork::generation() || self.waker.is_none() {
            return Ok(());
        }
        Err(invalid("the handle belongs to the parent process; free it, and create a new one after fork"))
    }
}

#[repr(C)]
struct Handle<T> {
    head: Head,
    value: T,
}

/// Stores a new handle in `out`, or null after a failure.
pub(crate) unsafe fn create<T: Value>(out: *mut *mut T, make: impl FnOnce() -> Status<T>) -> c_int {
    guard(|| {
        // SAFETY: it is null or writable.
        let out = unsafe { output(out) }?.write(std::ptr::null_mut());
        fork::watch();
        let value = make()?;
        let head = Head {
            kind: TypeId::of::<T>(),
            state: AtomicU8::new(IDLE),
            generation: fork::generation(),
            waker: value.waker(),
        };
        *out = Box::into_raw(Box::new(Handle { head, value })).cast();
        Ok(())
    })
}

unsafe fn head<'a, T: 'static>(handle: *const T) -> Status<&'a Head> {
    check_pointer(handle.cast::<Head>(), "the handle")?;
    // SAFETY: handles of all types start with a head.
    let head = unsafe { &*handle.cast::<Head>() };
    if head.kind == TypeId::of::<T>() { Ok(head) } else { Err(invalid("the handle is of another type")) }
}

/// A handle that several threads may read while none changes it.
pub(crate) unsafe fn shared<'a, T: Sync + 'static>(handle: *const T) -> Status<&'a T> {
    // SAFETY: the head confirms the type.
    unsafe { head(handle).map(|_| &(*handle.cast::<Handle<T>>()).value) }
}

/// Runs the body of an exported function with exclusive access to its handle.
pub(crate) unsafe fn with<T: 'static>(handle: *mut T, body: impl FnOnce(&mut T) -> Status) -> c_int {
    let mut acquired = None;
    let code = guard(|| {
        // SAFETY: the same contract.
        let head = unsafe { head(handle) }?;
        head.check_process()?;
        let state = &head.state;
        match state.compare_exchange(IDLE, IN_USE, Ordering::Acquire, Ordering::Relaxed) {
            Ok(_) => acquired = Some(state),
            Err(IN_USE) => {
                return Err(invalid("another thread is using the handle; give each thread its own"));
            }
            Err(_) => {
                return Err(Failure::Error(
                    FLUMEN_ERROR_INTERNAL,
                    "the handle had an internal error; free it".to_owned(),
                ));
            }
        }
        // SAFETY: the head confirms the type, and that no other call has the value.
        body(unsafe { &mut (*handle.cast::<Handle<T>>()).value })
    });
    if let Some(state) = acquired {
        state.store(if code == FLUMEN_ERROR_INTERNAL { POISONED } else { IDLE }, Ordering::Release);
    }
    code
}

/// Interrupts a poll. It reads only the head, so another call may have the value.
pub(crate) unsafe fn wake<T: 'static>(handle: *const T) -> c_int {
    guard(|| {
        // SAFETY: the same contract.
        let head = unsafe { head(handle) }?;
        head.check_process()?;
        head.waker.iter().for_each(Waker::wake);
        Ok(())
    })
}

/// Frees a handle. It ignores null, and leaks a handle that it cannot free safely.
pub(crate) unsafe fn free<T: 'static>(handle: *mut T) {
    // SAFETY: the same contract.
    if unsafe { head(handle) }.is_ok_and(|head| head.state.swap(IN_USE, Ordering::Acquire) != IN_USE) {
        guard(|| {
            // SAFETY: `create` boxed it as this type, and no other call has it.
            drop(unsafe { Box::from_raw(handle.cast::<Handle<T>>()) });
            Ok(())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{FLUMEN_ERROR_ARGUMENT, FLUMEN_OK, flumen_last_error};

    impl Value for i32 {}

    #[test]
    fn a_concurrent_call_is_refused_and_a_panic_poisons_the_handle() {
        let mut handle = std::ptr::null_mut();
        let mut nested = FLUMEN_OK;
        // SAFETY: the handle is freed last.
        unsafe {
            create(&mut handle, || Ok(7));
            let outer = with(handle, |_| {
                nested = with(handle, |_| Ok(()));
                Ok(())
            });
            assert_eq!((outer, nested), (FLUMEN_OK, FLUMEN_ERROR_ARGUMENT));
            assert_eq!(with(handle, |value| panic!("broken {value}")), FLUMEN_ERROR_INTERNAL);
            assert!(std::ffi::CStr::from_ptr(flumen_last_error()).to_string_lossy().contains("broken 7"));
            assert_eq!(with(handle, |_| Ok(())), FLUMEN_ERROR_INTERNAL);
            free(handle);
        }
    }
}
