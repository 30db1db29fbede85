//! The names that client quotas use (KIP-546), and the record that sets one.

use tarn_wire::Str;
use tarn_wire::messages::ClientQuotaRecord;
use tarn_wire::messages::client_quota_record::EntityData;

use crate::{QuotaKey, Record};

/// The entity type of a principal's name.
pub const USER: &str = "user";
/// The entity type of a client id.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of an address.
pub const IP: &str = "ip";
/// The longest name of an entity.
pub const ENTITY_NAME_BYTES_MAX: usize = 1024;
/// The broker config that makes copied quotas take effect.
pub const ENFORCE_COPIES: &str = "mirror.quotas.enforce";

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaType {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch responses per second.
    Fetch,
    /// Time spent on requests, in percent of one thread.
    Request,
    /// Partitions created or deleted per second.
    Mutation,
    /// New connections per second.
    Connection,
}

impl QuotaType {
    /// All types, in the order of their discriminants.
    pub const ALL: [Self; 5] = [
        Self::Produce,
        Self::Fetch,
        Self::Request,
        Self::Mutation,
        Self::Connection,
    ];

    /// The key in requests and records.
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// The types that an entity can have, given its parts in sorted order. Empty if the parts are
    /// not a valid combination.
    pub fn of_entity(entity: &[(Str, Option<Str>)]) -> &'static [Self] {
        match entity {
            [(only, _)] if *only == IP => &[Self::Connection],
            [(only, _)] if *only == USER || *only == CLIENT_ID => &Self::ALL[..4],
            [(first, _), (second, _)] if *first == CLIENT_ID && *second == USER => &Self::ALL[..4],
            _ => &[],
        }
    }

    /// The type of a quota, if its key is valid for its entity.
    pub fn of((entity, key): &QuotaKey) -> Option<Self> {
        let mut types = Self::of_entity(entity).iter().copied();
        types.find(|kind| *key == kind.key())
    }
}

/// Who set a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaOrigin {
    /// AlterClientQuotas on this cluster.
    Local,
    /// A mirror, which may no longer exist. Every quota of an earlier release is a copy.
    Copied,
}

/// The record that sets a quota, or removes it if `value` is `None`.
pub fn quota_record((entity, key): &QuotaKey, value: Option<f64>, origin: QuotaOrigin) -> Record {
    let part = |(entity_type, entity_name)| EntityData {
        entity_type,
        entity_name,
        ..Default::default()
    };
    Record::ClientQuota(ClientQuotaRecord {
        entity: entity.iter().cloned().map(part).collect(),
        key: key.clone(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        local: origin == QuotaOrigin::Local,
        ..Default::default()
    })
}

/// Such as `client-id=<default> user="alice" producer_byte_rate`; each valid quota has its own.
/// Mirrors store these names, so they must not change.
pub fn quota_name((entity, key): &QuotaKey) -> String {
    let part = |(kind, name): &(Str, Option<Str>)| match name {
        Some(name) => format!("{kind}=\"{}\" ", name.escape_default()),
        None => format!("{kind}=<default> "),
    };
    entity.iter().map(part).collect::<String>() + key.as_str()
}
