//! The name under which a caller has rights. Not here: how it is proven, and which rights it has.

use std::fmt;
use std::sync::{Arc, LazyLock};

const USER: &str = "User:";

/// A caller as ACLs and `super.users` name it: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    /// The user with this name.
    pub fn user(name: &str) -> Principal {
        Principal(format!("{USER}{name}").into())
    }

    /// `User:ANONYMOUS`: whoever has shown neither a certificate nor a login.
    pub fn anonymous() -> &'static Principal {
        static ANONYMOUS: LazyLock<Principal> = LazyLock::new(|| Principal::user("ANONYMOUS"));
        &ANONYMOUS
    }

    /// Type and name: `User:alice`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
