//! What a login may reach of this machine and its network. The keys of a mirror arrive by a
//! request, so only the broker's own file can allow that (CVE-2025-27817). Not here: references to
//! secrets.

use super::keys;
use super::oauth::retriever::TOKEN_URL;
use crate::{InvalidKey, Properties};

const ALLOWED_URLS: &str = "sasl.oauthbearer.allowed.urls";
pub(super) const AWS_ENVIRONMENT: &str = "sasl.aws.environment.credentials.enable";

/// What the broker's own file allows. By default: nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginRules {
    urls: Vec<String>,
    any_url: bool,
    pub(super) aws_environment: bool,
    /// The Kerberos tickets of the process's user may be used.
    pub(super) ticket_cache: bool,
    /// Nothing retries a login that fails.
    pub(super) is_tool: bool,
    /// No config of the broker allows anything.
    pub(super) is_console: bool,
}

impl LoginRules {
    /// By the keys of the broker's file.
    pub fn of(broker: &Properties) -> LoginRules {
        // A mirror could send the token of the node itself, a super user, to any host.
        let is_own = |url: &str| {
            broker
                .iter()
                .any(|(key, own)| key.ends_with(TOKEN_URL) && own.trim() == url)
        };
        let mut urls = keys::list(broker, ALLOWED_URLS);
        urls.retain(|url| !(url.starts_with("file:") && is_own(url)));
        LoginRules {
            urls,
            any_url: false,
            aws_environment: keys::flag(broker, AWS_ENVIRONMENT),
            ticket_cache: false,
            is_tool: false,
            is_console: false,
        }
    }

    /// For a user of the console, who reaches nothing of this machine.
    pub(crate) fn of_console() -> LoginRules {
        LoginRules {
            is_console: true,
            ..LoginRules::default()
        }
    }

    /// For a tool: it runs with the rights of the person who wrote its configuration.
    pub fn of_tool() -> LoginRules {
        LoginRules {
            is_tool: true,
            ..LoginRules::unrestricted()
        }
    }

    /// For configs that the owner of the process has written.
    pub fn unrestricted() -> LoginRules {
        LoginRules {
            urls: Vec::new(),
            any_url: true,
            aws_environment: true,
            ticket_cache: true,
            is_tool: false,
            is_console: false,
        }
    }

    /// URLs are compared as whole texts: a prefix could be left by `..` or `@`.
    pub(super) fn check_url(&self, key: &str, url: &str) -> Result<(), InvalidKey> {
        if self.any_url || self.urls.iter().any(|allowed| allowed == url) {
            return Ok(());
        }
        if self.is_console {
            let reason = "the console requests no tokens; use the command line";
            return Err(InvalidKey::new(key, reason));
        }
        let reason = format!(
            "the URL is not allowed; add it to {ALLOWED_URLS} in each broker's config file (a \
             node's own token file is never allowed)"
        );
        Err(InvalidKey::new(key, reason))
    }
}
