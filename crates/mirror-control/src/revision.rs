//! Which revision of the mirror APIs a peer speaks (docs/development/mirror-protocol.md §3). The
//! same key and version carry different bodies, so a revision is proven by strict decoding and
//! remembered: for the connection here, and for the caller in `callers`. Not here: what a body
//! proves (`service::requests`).

mod callers;

use tarn_wire::ProtocolRevision;

pub use self::callers::{Caller, CallerRevisions};

/// How the clients of this product name themselves in ApiVersions.
const OWN_SOFTWARE_NAME: &str = "tarn";

/// How Java clients name themselves in ApiVersions; the prototypes' tools and brokers are some of
/// them.
pub const JAVA_SOFTWARE_NAME: &str = "apache-kafka-java";

/// Whether a Java client of this version may mean other requests by the keys from 94 on, or by
/// CreateTopics 8. Kafka 4.4.0 is the first release that assigns one of them.
fn reassigns_mirror_keys(version: &str) -> bool {
    let mut numbers = version.split('.').map_while(|it| it.parse::<u32>().ok());
    version != "4.4.0-SNAPSHOT" && (numbers.next(), numbers.next()) >= (Some(4), Some(4))
}

/// Setting `mirror.wire.dialect`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RevisionSetting {
    /// Every revision, told apart by its bodies.
    #[default]
    Auto,
    /// Only this one.
    Only(ProtocolRevision),
}

impl RevisionSetting {
    /// The value of [`RevisionSetting::Auto`].
    const AUTO: &str = "auto";

    /// The values of the setting.
    pub const VALUES: &[&str] = &[
        RevisionSetting::AUTO,
        ProtocolRevision::April2026.config_value(),
        ProtocolRevision::July2026.config_value(),
    ];

    /// Parses the config value.
    pub fn parse(text: &str) -> Option<RevisionSetting> {
        match text {
            RevisionSetting::AUTO => Some(RevisionSetting::Auto),
            value => ProtocolRevision::from_config_value(value).map(RevisionSetting::Only),
        }
    }
}

/// What one connection has shown so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionRevision {
    configured: RevisionSetting,
    proven: Option<ProtocolRevision>,
    sent_mirror_key: bool,
    own_product: bool,
    may_be_prototype: bool,
}

impl ConnectionRevision {
    /// A fresh connection under this setting.
    pub fn new(configured: RevisionSetting) -> ConnectionRevision {
        ConnectionRevision {
            configured,
            ..ConnectionRevision::default()
        }
    }

    /// `mirror.wire.dialect`.
    pub fn configured(&self) -> RevisionSetting {
        self.configured
    }

    /// What this connection has proven.
    pub fn proven(&self) -> Option<ProtocolRevision> {
        self.proven
    }

    /// A request proved a revision. The first proof stays.
    pub fn prove(&mut self, revision: ProtocolRevision) {
        self.proven.get_or_insert(revision);
    }

    /// Any key ≥ 94 arrived: this peer knows the prototype's error numbers (134 for read-only).
    pub fn note_mirror_key(&mut self) {
        self.sent_mirror_key = true;
    }

    /// Whether error 134 may be sent instead of 44 (docs/development/mirror-protocol.md §6).
    pub fn knows_read_only_error(&self) -> bool {
        self.sent_mirror_key
    }

    /// The software at the other end named itself (ApiVersions 3 and up).
    pub fn note_software(&mut self, name: &str, version: &str) {
        self.own_product = name == OWN_SOFTWARE_NAME;
        let is_forced = self.configured != RevisionSetting::Auto;
        self.may_be_prototype =
            name == JAVA_SOFTWARE_NAME && (is_forced || !reassigns_mirror_keys(version));
    }

    /// Whether the other end may need the mirror keys announced: it is of this product, it is a
    /// Java client older than Kafka 4.4 (a prototype cannot be told from a stock one before it
    /// sends such a key, and sends none that is not announced), or it has sent one.
    pub fn may_speak_mirror(&self) -> bool {
        self.own_product || self.may_be_prototype || self.sent_mirror_key
    }

    /// Whether the other end is a client of this product.
    pub fn is_own_product(&self) -> bool {
        self.own_product
    }
}
