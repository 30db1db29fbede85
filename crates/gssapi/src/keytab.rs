//! Copies the keys of one service from one keytab to another.

use std::ffi::{CStr, c_void};
use std::ptr::null_mut;

use crate::Error;
use crate::ffi::{Functions, KeytabEntry, functions};

/// `KRB5_KT_END`.
const NO_MORE_ENTRIES: i32 = -1_765_328_202;

/// An open keytab. One in memory is erased when its last user closes it.
pub(crate) struct Keytab {
    library: &'static Functions,
    context: *mut c_void,
    handle: *mut c_void,
}

/// Whether `principal` has the form `SERVICE/HOST@REALM`.
fn is_of_service(principal: &str, service: &str) -> bool {
    principal
        .split_once('/')
        .is_some_and(|(first, rest)| first == service && !rest.contains('/'))
}

impl Keytab {
    pub(crate) fn open(name: &CStr) -> Result<Keytab, Error> {
        let library = functions()?;
        let mut keytab = Keytab {
            library,
            context: null_mut(),
            handle: null_mut(),
        };
        // SAFETY: the context is used only once it exists, and `drop` releases what was created.
        unsafe {
            let code = (library.krb5_init_context)(&mut keytab.context);
            keytab.check(code)?;
            let code = (library.krb5_kt_resolve)(keytab.context, name.as_ptr(), &mut keytab.handle);
            keytab.check(code)?;
        }
        Ok(keytab)
    }

    fn check(&self, code: i32) -> Result<(), Error> {
        if code == 0 {
            return Ok(());
        }
        // SAFETY: the context may be null. The message is never null, and is released once.
        unsafe {
            let message = (self.library.krb5_get_error_message)(self.context, code);
            let text = CStr::from_ptr(message).to_string_lossy().into_owned();
            (self.library.krb5_free_error_message)(self.context, message);
            Err(Error::Failed(text))
        }
    }

    /// Adds its keys for `service` on any host to `target`. Returns whether it has any.
    pub(crate) fn copy_service(&self, service: &str, target: &Keytab) -> Result<bool, Error> {
        let Keytab {
            library,
            context,
            handle,
        } = *self;
        let mut cursor = null_mut();
        let mut has_keys = false;
        let mut code = 0;
        // SAFETY: the cursor, an entry and a name are used only after the call that creates them
        // has succeeded, and are released once. The target copies the entry.
        unsafe {
            self.check((library.krb5_kt_start_seq_get)(
                context,
                handle,
                &mut cursor,
            ))?;
            while code == 0 {
                let mut entry = KeytabEntry::default();
                code = (library.krb5_kt_next_entry)(context, handle, &mut entry, &mut cursor);
                if code != 0 {
                    break;
                }
                let mut name = null_mut();
                code = (library.krb5_unparse_name)(context, entry.principal, &mut name);
                if code == 0 {
                    if is_of_service(&CStr::from_ptr(name).to_string_lossy(), service) {
                        has_keys = true;
                        code = (library.krb5_kt_add_entry)(context, target.handle, &mut entry);
                    }
                    (library.krb5_free_unparsed_name)(context, name);
                }
                (library.krb5_free_keytab_entry_contents)(context, &mut entry);
            }
            (library.krb5_kt_end_seq_get)(context, handle, &mut cursor);
        }
        if code != NO_MORE_ENTRIES {
            self.check(code)?;
        }
        Ok(has_keys)
    }
}

impl Drop for Keytab {
    fn drop(&mut self) {
        // SAFETY: the library returned each pointer that is not null.
        unsafe {
            if !self.handle.is_null() {
                (self.library.krb5_kt_close)(self.context, self.handle);
            }
            if !self.context.is_null() {
                (self.library.krb5_free_context)(self.context);
            }
        }
    }
}
