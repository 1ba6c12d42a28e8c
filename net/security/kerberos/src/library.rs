//! The binding of the GSSAPI functions (RFC 2744) that an acceptor needs. Each handle and buffer is released
//! on drop.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};

const ACCEPT_ONLY: c_int = 2;
const ANONYMOUS_FLAG: u32 = 64;
/// The kinds of status codes.
const MAJOR: c_int = 1;
const MINOR: c_int = 2;
const CAUSE_CHARS_MAX: usize = 400;

type Raw = *mut c_void;
/// An optional argument, for which this binding passes null.
type Unused = *const c_void;
// SAFETY: a caller must own the handle.
type Release = unsafe extern "C" fn(*mut u32, *mut Raw) -> u32;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *const u8,
}

impl Buffer {
    const EMPTY: Buffer = Buffer { length: 0, value: null() };

    fn of(bytes: &[u8]) -> Buffer {
        Buffer { length: bytes.len(), value: bytes.as_ptr() }
    }
}

#[repr(C)]
struct KeyValues {
    count: u32,
    elements: *const [*const c_char; 2],
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) -> $result:ty;)*) => {
        pub(crate) struct Library {
            // SAFETY: a caller must follow the function's contract in RFC 2744 or in MIT's manual.
            $($name: unsafe extern "C" fn($($argument),*) -> $result,)*
        }

        impl Library {
            pub(crate) fn load(name: &str) -> Result<&'static Library, libloading::Error> {
                // SAFETY: the library's initializers have no preconditions, and the types are those of its
                // headers. It is never unloaded, so the pointers stay valid.
                unsafe {
                    let loaded = Box::leak(Box::new(libloading::Library::new(name)?));
                    Ok(Box::leak(Box::new(Library { $($name: *loaded.get(stringify!($name))?,)* })))
                }
            }
        }
    };
}

functions! {
    gss_acquire_cred_from(*mut u32, Unused, u32, Unused, c_int, *const KeyValues, *mut Raw, Unused, Unused) -> u32;
    gss_accept_sec_context(
        *mut u32, *mut Raw, Raw, *const Buffer, Unused, Unused, Unused, *mut Buffer, *mut u32, Unused, Unused
    ) -> u32;
    gss_inquire_context(*mut u32, Raw, *mut Raw, *mut Raw, Unused, Unused, Unused, Unused, Unused) -> u32;
    gss_display_name(*mut u32, Raw, *mut Buffer, Unused) -> u32;
    gss_display_status(*mut u32, u32, c_int, Unused, *mut u32, *mut Buffer) -> u32;
    gss_wrap(*mut u32, Raw, c_int, u32, *const Buffer, Unused, *mut Buffer) -> u32;
    gss_unwrap(*mut u32, Raw, *const Buffer, *mut Buffer, Unused, Unused) -> u32;
    gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    gss_release_cred(*mut u32, *mut Raw) -> u32;
    gss_release_name(*mut u32, *mut Raw) -> u32;
    gss_delete_sec_context(*mut u32, *mut Raw, Unused) -> u32;
    krb5_init_context(*mut Raw) -> i32;
    krb5_free_context(Raw) -> ();
    krb5_get_default_realm(Raw, *mut *mut c_char) -> i32;
    krb5_free_default_realm(Raw, *mut c_char) -> ();
}

/// A failed call.
pub(crate) struct Failure {
    /// Kerberos' own error code, or 0.
    pub(crate) code: i32,
    /// One line of text.
    pub(crate) cause: String,
}

impl Failure {
    fn new(cause: &str) -> Failure {
        // The library's text can quote a name from the token.
        Failure {
            code: 0,
            cause: cause.chars().filter(|one| !one.is_control()).take(CAUSE_CHARS_MAX).collect(),
        }
    }
}

/// A name or credentials; null until a call has filled it.
struct Handle {
    raw: Raw,
    release: Release,
}

impl Handle {
    fn new(release: Release) -> Handle {
        Handle { raw: null_mut(), release }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: this value owns the handle, and the function for its kind accepts null.
        unsafe { (self.release)(&mut 0, &mut self.raw) };
    }
}

impl Library {
    /// Makes a call with a place for its minor status and its output. Only the library may fill the latter.
    fn call(&self, function: impl FnOnce(*mut u32, *mut Buffer) -> u32) -> Result<Vec<u8>, Failure> {
        let mut minor = 0;
        let mut output = Buffer::EMPTY;
        let major = function(&mut minor, &mut output);
        let output = self.take(output);
        if major == 0 {
            return Ok(output);
        }
        // Only the general failure needs the minor status to explain it.
        const FAILURE: u32 = 13 << 16;
        let cause = match major == FAILURE {
            true => self.describe(minor, MINOR),
            false if minor == 0 => self.describe(major, MAJOR),
            false => format!("{} ({})", self.describe(major, MAJOR), self.describe(minor, MINOR)),
        };
        Err(Failure { code: minor as i32, ..Failure::new(&cause) })
    }

    fn describe(&self, status: u32, kind: c_int) -> String {
        let mut text = Buffer::EMPTY;
        // SAFETY: all pointers are valid for the call.
        unsafe { (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text) };
        String::from_utf8_lossy(&self.take(text)).into_owned()
    }

    /// Copies and releases a buffer that is empty or that the library has filled.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated and written that many bytes, and nothing uses them after the
        // release.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    /// The credentials for all keys in a keytab. A service name would make the library look the host up in
    /// DNS.
    pub(crate) fn credentials(&'static self, locations: &[(&CStr, CString)]) -> Result<Credentials, Failure> {
        let elements = Vec::from_iter(locations.iter().map(|(key, value)| [key.as_ptr(), value.as_ptr()]));
        let store = KeyValues { count: elements.len() as u32, elements: elements.as_ptr() };
        let mut handle = Handle::new(self.gss_release_cred);
        // SAFETY: the store and its strings outlive the call, which copies them.
        self.call(|minor, _| unsafe {
            (self.gss_acquire_cred_from)(
                minor,
                null(),
                u32::MAX,
                null(),
                ACCEPT_ONLY,
                &store,
                &mut handle.raw,
                null(),
                null(),
            )
        })?;
        Ok(Credentials { library: self, handle })
    }

    pub(crate) fn default_realm(&self) -> Option<String> {
        let mut context = null_mut();
        let mut realm = null_mut();
        // SAFETY: each pointer is used only after the call that fills it has succeeded, and is then freed
        // once.
        unsafe {
            if (self.krb5_init_context)(&mut context) != 0 {
                return None;
            }
            let found = ((self.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
                let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.krb5_free_default_realm)(context, realm);
                text
            });
            (self.krb5_free_context)(context);
            found
        }
    }
}

pub(crate) struct Credentials {
    library: &'static Library,
    handle: Handle,
}

impl Credentials {
    /// Accepts a client's token, and returns the context and the token for the client. Kerberos needs one
    /// step, so a request for another one is a failure.
    pub(crate) fn accept(&self, token: &[u8]) -> Result<(Context, Vec<u8>), Failure> {
        let library = self.library;
        let mut context = Context { library, raw: null_mut() };
        let mut flags = 0;
        // SAFETY: the credentials are valid, and the library only reads the token during the call.
        let response = library.call(|minor, output| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut context.raw,
                self.handle.raw,
                &Buffer::of(token),
                null(),
                null(),
                null(),
                output,
                &mut flags,
                null(),
                null(),
            )
        })?;
        match flags & ANONYMOUS_FLAG {
            0 => Ok((context, response)),
            _ => Err(Failure::new("the ticket is anonymous")),
        }
    }
}

/// An established security context.
pub(crate) struct Context {
    library: &'static Library,
    raw: Raw,
}

// SAFETY: the library allows any thread to use a context, one at a time, and this type is not `Sync`.
unsafe impl Send for Context {}

impl Context {
    /// The client's principal and the service's.
    pub(crate) fn principals(&self) -> Result<(String, String), Failure> {
        let library = self.library;
        let mut client = Handle::new(library.gss_release_name);
        let mut service = Handle::new(library.gss_release_name);
        // SAFETY: the context is established, and the handles take over the names.
        library.call(|minor, _| unsafe {
            (library.gss_inquire_context)(
                minor,
                self.raw,
                &mut client.raw,
                &mut service.raw,
                null(),
                null(),
                null(),
                null(),
                null(),
            )
        })?;
        let display = |name: Handle| {
            // SAFETY: the name is valid or null, for which the call fails.
            let text = library.call(|minor, output| unsafe {
                (library.gss_display_name)(minor, name.raw, output, null())
            })?;
            String::from_utf8(text).map_err(|_| Failure::new("a principal is not UTF-8"))
        };
        Ok((display(client)?, display(service)?))
    }

    /// Wraps a message for the peer, without confidentiality.
    pub(crate) fn wrap_message(&mut self, message: &[u8]) -> Result<Vec<u8>, Failure> {
        // SAFETY: the context is established, and the library only reads the message during the call.
        self.library.call(|minor, output| unsafe {
            (self.library.gss_wrap)(minor, self.raw, 0, 0, &Buffer::of(message), null(), output)
        })
    }

    pub(crate) fn unwrap_token(&mut self, token: &[u8]) -> Result<Vec<u8>, Failure> {
        // The library rotates and rewrites a token in place.
        let mut copy = token.to_vec();
        let input = Buffer { length: copy.len(), value: copy.as_mut_ptr() };
        // SAFETY: the context is established, and the copy outlives the call.
        self.library.call(|minor, output| unsafe {
            (self.library.gss_unwrap)(minor, self.raw, &input, output, null(), null())
        })
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: this value owns the context, and the function fails for null.
        unsafe { (self.library.gss_delete_sec_context)(&mut 0, &mut self.raw, null()) };
    }
}
