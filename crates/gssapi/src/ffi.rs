//! The C types and functions of RFC 2744 and of MIT Kerberos that this crate uses.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::null;
use std::sync::OnceLock;

use libloading::Library;

use crate::Error;

const LIBRARY: &str = "libgssapi_krb5.so.2";

/// The mechanism, 1.2.840.113554.1.2.2.
pub(crate) const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The name type 1.2.840.113554.1.2.2.1.
pub(crate) const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// The name type 1.2.840.113554.1.2.1.4.
pub(crate) const SERVICE_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

pub(crate) const INITIATE: c_int = 1;
pub(crate) const ACCEPT: c_int = 2;
pub(crate) const INDEFINITE: u32 = u32::MAX;
pub(crate) const MUTUAL: u32 = 2;
pub(crate) const INTEGRITY: u32 = 32;

const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
/// The major status whose cause only the minor status describes.
const FAILURE: u32 = 13 << 16;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

#[repr(C)]
pub(crate) struct Buffer<'a> {
    length: usize,
    value: *const u8,
    borrowed: PhantomData<&'a [u8]>,
}

impl Buffer<'_> {
    pub(crate) fn of(bytes: &[u8]) -> Buffer<'_> {
        Buffer {
            length: bytes.len(),
            value: if bytes.is_empty() {
                null()
            } else {
                bytes.as_ptr()
            },
            borrowed: PhantomData,
        }
    }
}

/// A buffer that the library allocates.
pub(crate) struct OwnedBuffer<'a> {
    library: &'a Functions,
    buffer: Buffer<'static>,
}

impl OwnedBuffer<'_> {
    pub(crate) fn new(library: &Functions) -> OwnedBuffer<'_> {
        let buffer = Buffer::of(&[]);
        OwnedBuffer { library, buffer }
    }

    pub(crate) fn output(&mut self) -> *mut Buffer<'static> {
        &mut self.buffer
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        if self.buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has set both fields, and the bytes live until `drop`.
        unsafe { std::slice::from_raw_parts(self.buffer.value, self.buffer.length) }.to_vec()
    }
}

impl Drop for OwnedBuffer<'_> {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty, or the library has allocated it.
        unsafe { (self.library.gss_release_buffer)(&mut 0, &mut self.buffer) };
    }
}

#[repr(C)]
pub(crate) struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    pub(crate) fn of(encoded: &'static [u8]) -> Oid {
        Oid {
            length: encoded.len() as u32,
            elements: encoded.as_ptr(),
        }
    }
}

#[repr(C)]
pub(crate) struct OidSet<'a> {
    count: usize,
    elements: &'a Oid,
}

impl OidSet<'_> {
    pub(crate) fn of(only: &Oid) -> OidSet<'_> {
        OidSet {
            count: 1,
            elements: only,
        }
    }
}

#[repr(C)]
pub(crate) struct KeyValue<'a> {
    key: *const c_char,
    value: *const c_char,
    borrowed: PhantomData<&'a CStr>,
}

impl<'a> KeyValue<'a> {
    pub(crate) fn of(key: &'a CStr, value: &'a CStr) -> KeyValue<'a> {
        KeyValue {
            key: key.as_ptr(),
            value: value.as_ptr(),
            borrowed: PhantomData,
        }
    }
}

#[repr(C)]
pub(crate) struct KeyValueSet<'a> {
    count: u32,
    elements: *const KeyValue<'a>,
}

impl<'a> KeyValueSet<'a> {
    pub(crate) fn of(pairs: &'a [KeyValue<'a>]) -> KeyValueSet<'a> {
        KeyValueSet {
            count: pairs.len() as u32,
            elements: pairs.as_ptr(),
        }
    }
}

/// `krb5_keytab_entry`.
#[repr(C)]
#[derive(Default)]
pub(crate) struct KeytabEntry {
    magic: i32,
    pub(crate) principal: Object,
    timestamp: i32,
    version: u32,
    key: KeyBlock,
}

/// `krb5_keyblock`.
#[repr(C)]
#[derive(Default)]
struct KeyBlock {
    magic: i32,
    encryption_type: i32,
    length: u32,
    contents: *mut u8,
}

/// A name, credential, context or cache.
type Object = *mut c_void;
/// An optional argument that this crate never passes.
type Unused = *const c_void;
/// An optional result that this crate never reads.
type Ignored = *mut c_void;
type Minor = *mut u32;
type Input<'a> = *const Buffer<'a>;
type Output = *mut Buffer<'static>;
pub(crate) type Release = unsafe extern "C" fn(Minor, *mut Object) -> u32;

/// Declares `Functions`, whose fields have the names of their symbols.
macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        pub(crate) struct Functions {
            $(pub(crate) $name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _library: Library,
        }

        fn open() -> Result<Functions, libloading::Error> {
            // SAFETY: the library's initializers have no preconditions, each type is that of the
            // library's header, and `Functions` keeps the library loaded.
            unsafe {
                let library = Library::new(LIBRARY)?;
                Ok(Functions {
                    $($name: *library.get(stringify!($name))?,)*
                    _library: library,
                })
            }
        }
    };
}

functions! {
    gss_accept_sec_context(
        Minor, *mut Object, Object, Input<'_>, Unused, *mut Object, Ignored, Output, Ignored,
        Ignored, Ignored
    ) -> u32;
    gss_acquire_cred_from(
        Minor, Object, u32, *const OidSet<'_>, c_int, *const KeyValueSet<'_>, *mut Object, Ignored,
        Ignored
    ) -> u32;
    gss_canonicalize_name(Minor, Object, *const Oid, *mut Object) -> u32;
    gss_delete_sec_context(Minor, *mut Object, Ignored) -> u32;
    gss_display_name(Minor, Object, Output, Ignored) -> u32;
    gss_display_status(Minor, u32, c_int, Unused, *mut u32, Output) -> u32;
    gss_import_name(Minor, Input<'_>, *const Oid, *mut Object) -> u32;
    gss_init_sec_context(
        Minor, Object, *mut Object, Object, *const Oid, u32, u32, Unused, Input<'_>, Ignored,
        Output, Ignored, *mut u32
    ) -> u32;
    gss_release_buffer(Minor, Output) -> u32;
    gss_release_cred(Minor, *mut Object) -> u32;
    gss_release_name(Minor, *mut Object) -> u32;
    gss_unwrap(Minor, Object, Input<'_>, Output, Ignored, Ignored) -> u32;
    gss_wrap(Minor, Object, c_int, u32, Input<'_>, Ignored, Output) -> u32;
    krb5_cc_destroy(Object, Object) -> i32;
    krb5_cc_resolve(Object, *const c_char, *mut Object) -> i32;
    krb5_free_context(Object);
    krb5_free_error_message(Object, *const c_char);
    krb5_free_keytab_entry_contents(Object, *mut KeytabEntry) -> i32;
    krb5_free_unparsed_name(Object, *mut c_char);
    krb5_get_error_message(Object, i32) -> *const c_char;
    krb5_init_context(*mut Object) -> i32;
    krb5_kt_add_entry(Object, Object, *mut KeytabEntry) -> i32;
    krb5_kt_close(Object, Object) -> i32;
    krb5_kt_end_seq_get(Object, Object, *mut Object) -> i32;
    krb5_kt_next_entry(Object, Object, *mut KeytabEntry, *mut Object) -> i32;
    krb5_kt_resolve(Object, *const c_char, *mut Object) -> i32;
    krb5_kt_start_seq_get(Object, Object, *mut Object) -> i32;
    krb5_unparse_name(Object, Object, *mut *mut c_char) -> i32;
}

/// A failure is not remembered, so the package can be installed while the process runs.
pub(crate) fn functions() -> Result<&'static Functions, Error> {
    static LOADED: OnceLock<Functions> = OnceLock::new();
    if let Some(loaded) = LOADED.get() {
        return Ok(loaded);
    }
    let opened = open().map_err(|error| {
        let cause = std::error::Error::source(&error).unwrap_or(&error);
        Error::NoLibrary(cause.to_string())
    })?;
    Ok(LOADED.get_or_init(|| opened))
}

impl Functions {
    /// Makes a call that returns a major status. `false` if the call needs another token.
    pub(crate) fn check(&self, call: impl FnOnce(Minor) -> u32) -> Result<bool, Error> {
        let mut minor = 0;
        let major = call(&mut minor);
        if major == COMPLETE || major == CONTINUE_NEEDED {
            return Ok(major == COMPLETE);
        }
        // The details of the minor status are stored for the calling thread.
        let cause = (minor != 0).then(|| self.describe(minor, MINOR_STATUS));
        let kind = (major != FAILURE || minor == 0).then(|| self.describe(major, MAJOR_STATUS));
        let texts = Vec::from_iter(kind.into_iter().chain(cause));
        Err(Error::Failed(texts.join(": ")))
    }

    fn describe(&self, status: u32, kind: c_int) -> String {
        let mut text = OwnedBuffer::new(self);
        // SAFETY: the mechanism is optional. If the call fails, the text stays empty.
        unsafe { (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, text.output()) };
        String::from_utf8_lossy(&text.to_vec()).into_owned()
    }
}
