//! A safe interface to the GSS-API of MIT Kerberos, which is loaded at its first use. A system
//! without Kerberos therefore needs no library.
//!
//! Calls may read files or wait for a KDC, as their documentation says, and cannot be cancelled.

#![expect(unsafe_code, reason = "calls a C library")]

mod ffi;
mod keytab;

use std::ffi::{CStr, CString, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ffi::{Buffer, Functions, KeyValue, KeyValueSet, Oid, OidSet, OwnedBuffer, Release, functions};
use keytab::Keytab;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The library is missing or is not MIT's.
    #[error(
        "Kerberos needs the library of MIT Kerberos; install the package libgssapi-krb5-2 \
         (Debian, Ubuntu) or krb5-libs (Red Hat): {0}"
    )]
    NoLibrary(String),
    /// The library's own description of a failure.
    #[error("{0}")]
    Failed(String),
}

/// Loads the library, unless it is loaded already.
pub fn load() -> Result<(), Error> {
    functions().map(drop)
}

/// An object of the library, which is released when this is dropped.
struct Handle {
    pointer: *mut c_void,
    release: Release,
}

// SAFETY: the library's objects are not tied to a thread. A handle is not `Sync`, so only one
// thread uses it at a time.
unsafe impl Send for Handle {}

impl Handle {
    fn empty(release: Release) -> Handle {
        let pointer = null_mut();
        Handle { pointer, release }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.pointer.is_null() {
            // SAFETY: the library returned the pointer, and `release` is the function for its type.
            unsafe { (self.release)(&mut 0, &mut self.pointer) };
        }
    }
}

/// The name of a client or a service.
pub struct Name(Handle);

impl Name {
    /// A principal, such as `alice@EXAMPLE.COM`. Without a realm, it is in the default realm.
    pub fn principal(text: &str) -> Result<Name, Error> {
        Name::import(text, ffi::PRINCIPAL_NAME)
    }

    /// `SERVICE@HOST`. The library may look the host up in DNS when the name is used.
    pub fn service(text: &str) -> Result<Name, Error> {
        Name::import(text, ffi::SERVICE_NAME)
    }

    fn import(text: &str, kind: &'static [u8]) -> Result<Name, Error> {
        let library = functions()?;
        let text = c_string(text)?;
        let (text, kind) = (Buffer::of(text.as_bytes()), Oid::of(kind));
        let mut name = Handle::empty(library.gss_release_name);
        // SAFETY: the inputs outlive the call, and the library copies them.
        library.check(|minor| unsafe {
            (library.gss_import_name)(minor, &text, &kind, &mut name.pointer)
        })?;
        Ok(Name(name))
    }

    /// The name with its realm. Reads `krb5.conf`.
    pub fn full(&self) -> Result<String, Error> {
        let library = functions()?;
        let mut full = Handle::empty(library.gss_release_name);
        let kerberos = Oid::of(ffi::KERBEROS);
        // SAFETY: `self` is a valid name.
        library.check(|minor| unsafe {
            (library.gss_canonicalize_name)(minor, self.0.pointer, &kerberos, &mut full.pointer)
        })?;
        Name(full).text()
    }

    fn text(&self) -> Result<String, Error> {
        let library = functions()?;
        let mut text = OwnedBuffer::new(library);
        // SAFETY: the library rejects a null name, and the name's type is an optional output.
        library.check(|minor| unsafe {
            (library.gss_display_name)(minor, self.0.pointer, text.output(), null_mut())
        })?;
        String::from_utf8(text.to_vec()).map_err(|_| Error::Failed("a name is not UTF-8".into()))
    }
}

fn c_string(text: &str) -> Result<CString, Error> {
    CString::new(text).map_err(|_| Error::Failed("a name contains a NUL character".into()))
}

/// A ticket cache in memory, which is destroyed when this is dropped.
pub struct MemoryCache(String);

impl MemoryCache {
    /// An empty cache. No other cache of the process may have the same `id`.
    pub fn new(id: &str) -> MemoryCache {
        MemoryCache(format!("MEMORY:{id}"))
    }
}

impl Drop for MemoryCache {
    fn drop(&mut self) {
        let (Ok(library), Ok(name)) = (functions(), c_string(&self.0)) else {
            return;
        };
        let (mut context, mut cache) = (null_mut(), null_mut());
        // SAFETY: each object is used only after the call that creates it has succeeded, and is
        // released once.
        unsafe {
            if (library.krb5_init_context)(&mut context) == 0 {
                if (library.krb5_cc_resolve)(context, name.as_ptr(), &mut cache) == 0 {
                    (library.krb5_cc_destroy)(context, cache);
                }
                (library.krb5_free_context)(context);
            }
        }
    }
}

/// The keys or tickets of one party.
pub struct Credential(Handle);

impl Credential {
    /// Of a service whose keys are in the file `keytab`. Fails if it has none for `name`.
    pub fn of_service(name: &Name, keytab: &str) -> Result<Credential, Error> {
        let store = [(c"keytab", &*format!("FILE:{keytab}"))];
        Credential::acquire(Some(name), ffi::ACCEPT, &store)
    }

    /// Of `service` on every host for which the file `keytab` has a key. The library can select
    /// these keys by a name without a host, but it then looks this machine up in DNS.
    pub fn of_service_on_any_host(service: &str, keytab: &str) -> Result<Credential, Error> {
        static COPIES: AtomicU64 = AtomicU64::new(0);
        let copy_name = format!("MEMORY:keys-{}", COPIES.fetch_add(1, Ordering::Relaxed));
        let copy = Keytab::open(&c_string(&copy_name)?)?;
        let file = Keytab::open(&c_string(&format!("FILE:{keytab}"))?)?;
        if !file.copy_service(service, &copy)? {
            let text = format!("the keytab {keytab} has no key of the service {service}");
            return Err(Error::Failed(text));
        }
        Credential::acquire(None, ffi::ACCEPT, &[(c"keytab", &copy_name)])
    }

    /// Of a client whose keys are in the file `keytab`. Asks the KDC for a ticket, and stores it in
    /// the empty `cache`.
    pub fn of_client(name: &Name, keytab: &str, cache: &MemoryCache) -> Result<Credential, Error> {
        let keytab = format!("FILE:{keytab}");
        let store = [(c"client_keytab", &*keytab), (c"ccache", &cache.0)];
        Credential::acquire(Some(name), ffi::INITIATE, &store)
    }

    /// Of a client whose tickets are in `cache`. Does not contact the KDC.
    pub fn of_cache(name: &Name, cache: &MemoryCache) -> Result<Credential, Error> {
        // Without a keytab, even an empty one, the library would use the system's default.
        let store = [(c"client_keytab", "MEMORY:empty"), (c"ccache", &cache.0)];
        Credential::acquire(Some(name), ffi::INITIATE, &store)
    }

    /// Of a user who has run `kinit`. Without `cache`, the tickets are in the default cache.
    pub fn of_user(name: Option<&Name>, cache: Option<&str>) -> Result<Credential, Error> {
        let store = cache.map(|cache| (c"ccache", cache));
        Credential::acquire(name, ffi::INITIATE, store.as_slice())
    }

    fn acquire(
        name: Option<&Name>,
        usage: c_int,
        store: &[(&CStr, &str)],
    ) -> Result<Credential, Error> {
        let library = functions()?;
        let values = store.iter().map(|(_, value)| c_string(value));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let pairs = store.iter().zip(&values);
        let pairs = Vec::from_iter(pairs.map(|((key, _), value)| KeyValue::of(key, value)));
        let store = KeyValueSet::of(&pairs);
        // Only Kerberos itself: no SPNEGO, and no plugin such as NTLM.
        let kerberos = Oid::of(ffi::KERBEROS);
        let mechanisms = OidSet::of(&kerberos);
        let mut credential = Handle::empty(library.gss_release_cred);
        // SAFETY: the inputs outlive the call. The name, the store and the last two outputs are
        // optional.
        library.check(|minor| unsafe {
            (library.gss_acquire_cred_from)(
                minor,
                name.map_or(null_mut(), |name| name.0.pointer),
                ffi::INDEFINITE,
                &mechanisms,
                usage,
                if pairs.is_empty() { null() } else { &store },
                &mut credential.pointer,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(Credential(credential))
    }

    /// Begins to authenticate to `service`, and returns the token for it. Asks the KDC unless a
    /// ticket for the service is cached.
    pub fn initiate(self, service: Name) -> Result<(Initiator, Vec<u8>), Error> {
        let mut initiator = Initiator {
            context: Context::empty()?,
            credential: self,
            service,
            lifetime_secs: 0,
        };
        let (_, token) = initiator.step(&[])?;
        Ok((initiator, token))
    }

    /// Verifies a client's token. Reads the keytab, and writes to the replay cache.
    pub fn accept(&self, token: &[u8]) -> Result<Accepted, Error> {
        let mut context = Context::empty()?;
        let library = context.library;
        let mut client = Handle::empty(library.gss_release_name);
        let (token, mut reply) = (Buffer::of(token), OwnedBuffer::new(library));
        // SAFETY: the inputs outlive the call. Channel bindings and the null outputs are optional.
        let is_complete = library.check(|minor| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut context.pointer,
                self.0.pointer,
                &token,
                null(),
                &mut client.pointer,
                null_mut(),
                reply.output(),
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        if !is_complete {
            return Err(Error::Failed("the token is not a Kerberos ticket".into()));
        }
        Ok(Accepted {
            context,
            client: Name(client).text()?,
            reply: reply.to_vec(),
        })
    }
}

/// A client's token that is valid.
pub struct Accepted {
    /// The session.
    pub context: Context,
    /// The client's principal.
    pub client: String,
    /// The token that proves the service's identity. Empty unless the client asked for it.
    pub reply: Vec<u8>,
}

/// A client that waits for the service's proof of its identity.
pub struct Initiator {
    context: Context,
    credential: Credential,
    service: Name,
    lifetime_secs: u32,
}

impl Initiator {
    /// How long its ticket remained valid when it was created.
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(self.lifetime_secs.into())
    }

    /// Verifies the service's token. Does not contact the KDC.
    pub fn finish(mut self, token: &[u8]) -> Result<Context, Error> {
        match self.step(token)? {
            (true, _) => Ok(self.context),
            (false, _) => Err(Error::Failed("the service's token is incomplete".into())),
        }
    }

    fn step(&mut self, token: &[u8]) -> Result<(bool, Vec<u8>), Error> {
        let library = self.context.library;
        let (token, mut next) = (Buffer::of(token), OwnedBuffer::new(library));
        let kerberos = Oid::of(ffi::KERBEROS);
        // SAFETY: the inputs outlive the call. Channel bindings and the null outputs are optional.
        let is_complete = library.check(|minor| unsafe {
            (library.gss_init_sec_context)(
                minor,
                self.credential.0.pointer,
                &mut self.context.pointer,
                self.service.0.pointer,
                &kerberos,
                ffi::MUTUAL | ffi::INTEGRITY,
                0,
                null(),
                &token,
                null_mut(),
                next.output(),
                null_mut(),
                &mut self.lifetime_secs,
            )
        })?;
        Ok((is_complete, next.to_vec()))
    }
}

/// The session between a client and a service. Its methods only compute.
pub struct Context {
    library: &'static Functions,
    pointer: *mut c_void,
}

// SAFETY: as for `Handle`.
unsafe impl Send for Context {}

impl Context {
    fn empty() -> Result<Context, Error> {
        let (library, pointer) = (functions()?, null_mut());
        Ok(Context { library, pointer })
    }

    /// Signs `message` for the other party.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let library = self.library;
        let (message, mut token) = (Buffer::of(message), OwnedBuffer::new(library));
        // SAFETY: the context is established, and the input outlives the call.
        library.check(|minor| unsafe {
            (library.gss_wrap)(
                minor,
                self.pointer,
                0,
                0,
                &message,
                null_mut(),
                token.output(),
            )
        })?;
        Ok(token.to_vec())
    }

    /// Verifies a token that the other party has signed, and returns its message.
    pub fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let library = self.library;
        let (token, mut message) = (Buffer::of(token), OwnedBuffer::new(library));
        // SAFETY: the context is established, and the input outlives the call.
        library.check(|minor| unsafe {
            let message = message.output();
            (library.gss_unwrap)(minor, self.pointer, &token, message, null_mut(), null_mut())
        })?;
        Ok(message.to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.pointer.is_null() {
            // SAFETY: the library returned the pointer, and the output token is optional.
            unsafe { (self.library.gss_delete_sec_context)(&mut 0, &mut self.pointer, null_mut()) };
        }
    }
}
