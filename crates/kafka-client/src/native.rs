//! Ownership of librdkafka's objects, and conversions to and from C.

#![allow(unsafe_code, reason = "calls librdkafka directly")]

use std::{
    ffi::{CStr, CString, c_char},
    slice,
};

/// A buffer for an error message from librdkafka.
pub(crate) type ErrorText = [c_char; 256];

/// A native object that is destroyed with its owner.
pub(crate) struct Owned<T>(pub(crate) *mut T, pub(crate) unsafe extern "C" fn(*mut T));

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: The pointer came from the constructor that this destructor belongs to, and has no other
            // owner.
            unsafe { (self.1)(self.0) }
        }
    }
}

/// Converts text for librdkafka. Text with a NUL becomes empty, which is valid for no name or token.
pub(crate) fn c_string(text: &str) -> CString {
    CString::new(text).unwrap_or_default()
}

/// Copies a C string. A null pointer is empty.
///
/// # Safety
///
/// `text` must be null, or point to a C string.
pub(crate) unsafe fn string(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }

    // SAFETY: The caller guarantees it.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

/// Copies the array that `get` returns, which stores the length through its argument.
///
/// # Safety
///
/// The result of `get` must point to that many elements, unless there are none.
pub(crate) unsafe fn array<T: Copy>(get: impl FnOnce(*mut usize) -> *mut T) -> Vec<T> {
    let mut count = 0;
    let elements = get(&raw mut count);
    if count == 0 {
        return Vec::new();
    }

    // SAFETY: The caller guarantees it.
    unsafe { slice::from_raw_parts(elements, count) }.to_vec()
}
