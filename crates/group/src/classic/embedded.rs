//! The consumer protocol that classic members embed in their metadata and assignments.

use std::collections::BTreeSet;

use bytes::Bytes;
use tarn_wire::messages::ConsumerProtocolSubscription;
use tarn_wire::{Message, Reader, Str};

use super::ClassicGroup;

/// The protocol type of consumers.
pub(crate) const CONSUMER_PROTOCOL: &str = "consumer";

/// Decodes a subscription or an assignment, and returns the version that it was read with.
pub(crate) fn decode_embedded<M: Message>(bytes: &Bytes) -> Option<(i16, M)> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16().ok()?.min(M::VERSIONS.max);
    Some((version, M::decode(&mut reader, version).ok()?))
}

impl ClassicGroup {
    pub(crate) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type()
            .is_some_and(|name| *name == CONSUMER_PROTOCOL)
    }

    /// `None` if the members are not consumers or a subscription is malformed.
    pub(crate) fn subscribed_topics(&self) -> Option<BTreeSet<Str>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for (_, metadata) in self.members.values().flat_map(|member| &member.protocols) {
            let (_, subscription) = decode_embedded::<ConsumerProtocolSubscription>(metadata)?;
            topics.extend(subscription.topics.iter().map(Str::detach));
        }
        Some(topics)
    }
}
