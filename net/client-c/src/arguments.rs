//! Checks of arguments. Each pointer must be null, or valid for the returned lifetime.

use crate::status::{Status, invalid};
use std::ffi::{CStr, c_char};
use std::mem::MaybeUninit;

/// No batch holds more bytes, records or headers. It also catches a negative size.
const COUNT_MAX: usize = i32::MAX as usize;

pub(crate) fn check_pointer<T>(pointer: *const T, name: &str) -> Status {
    match pointer {
        _ if pointer.is_null() => Err(invalid(format!("{name} is null"))),
        _ if !pointer.is_aligned() => Err(invalid(format!("{name} is misaligned"))),
        _ => Ok(()),
    }
}

pub(crate) unsafe fn text<'a>(pointer: *const c_char, name: &str) -> Status<&'a str> {
    check_pointer(pointer, name)?;
    // SAFETY: it is not null, and so a valid string.
    unsafe { CStr::from_ptr(pointer) }.to_str().map_err(|_| invalid(format!("{name} is not UTF-8")))
}

pub(crate) unsafe fn topic_name<'a>(pointer: *const c_char) -> Status<&'a str> {
    // SAFETY: the same contract.
    let name = unsafe { text(pointer, "the topic") }?;
    Ok(flumen_client::model::topic::check_name("topic", name).map(|()| name)?)
}

pub(crate) unsafe fn array<'a, T>(pointer: *const T, count: usize, name: &str) -> Status<&'a [T]> {
    if count == 0 {
        return Ok(&[]);
    }
    if count > COUNT_MAX {
        return Err(invalid(format!("the size of {name} is {count}, which is out of range")));
    }
    check_pointer(pointer, name)?;
    // SAFETY: it is not null, and so has `count` elements.
    Ok(unsafe { std::slice::from_raw_parts(pointer, count) })
}

pub(crate) unsafe fn output<'a, T>(pointer: *mut T) -> Status<&'a mut MaybeUninit<T>> {
    check_pointer(pointer, "the output pointer")?;
    // SAFETY: it is not null, and so writable.
    Ok(unsafe { &mut *pointer.cast() })
}

pub(crate) fn unsigned<T: TryFrom<i64>>(number: impl Into<i64>, name: &str) -> Status<T> {
    let number = number.into();
    T::try_from(number).map_err(|_| invalid(format!("{name} is {number}, and must not be negative")))
}
