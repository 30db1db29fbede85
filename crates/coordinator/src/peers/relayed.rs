//! The messages that brokers exchange through the controller: a type, the id of the request, and
//! the fields of that type.

use bytes::{Buf, BufMut, Bytes};
use tarn_wire::ApiKey;

use super::PeerRequest;
use super::fence::STAMP_BYTES;

const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
const FAILURE: u8 = 2;

pub(super) enum Relayed {
    Request {
        request: PeerRequest,
        stamp: Bytes,
    },
    /// The body of the response, or why there is none.
    Response(Result<Bytes, String>),
}

/// Whether brokers send this API to each other. The recipient runs a relayed request with its own
/// permissions, so no other API is accepted.
pub(super) fn is_between_brokers(key: ApiKey) -> bool {
    let share_state = ApiKey::INITIALIZE_SHARE_GROUP_STATE..=ApiKey::READ_SHARE_GROUP_STATE_SUMMARY;
    let others = [
        ApiKey::LIST_OFFSETS,
        ApiKey::ADD_PARTITIONS_TO_TXN,
        ApiKey::WRITE_TXN_MARKERS,
    ];
    let is_mirror = key
        .api()
        .is_some_and(|api| api.flags.mirror && !api.flags.forwarded);
    is_mirror || share_state.contains(&key) || others.contains(&key)
}

impl Relayed {
    pub(super) fn encode(&self, id: u128) -> Bytes {
        let (kind, body) = match self {
            Relayed::Request { request, .. } => (REQUEST, request.body.as_ref()),
            Relayed::Response(Ok(body)) => (RESPONSE, body.as_ref()),
            Relayed::Response(Err(reason)) => (FAILURE, reason.as_bytes()),
        };
        let mut payload = vec![kind];
        payload.put_u128(id);
        if let Relayed::Request { request, stamp } = self {
            payload.put_i16(request.key.0);
            payload.put_i16(request.version);
            payload.put_u8(request.flexible.into());
            payload.put_slice(stamp);
        }
        payload.put_slice(body);
        payload.into()
    }

    /// The id and the message; `None` if it is malformed.
    pub(super) fn decode(mut payload: Bytes) -> Option<(u128, Relayed)> {
        let kind = payload.try_get_u8().ok()?;
        let id = payload.try_get_u128().ok()?;
        let message = match kind {
            REQUEST => {
                let key = ApiKey(payload.try_get_i16().ok()?);
                let version = payload.try_get_i16().ok()?;
                let flexible = payload.try_get_u8().ok()? != 0;
                let stamp =
                    (payload.len() >= STAMP_BYTES).then(|| payload.split_to(STAMP_BYTES))?;
                let request = PeerRequest {
                    key,
                    version,
                    flexible,
                    body: payload,
                };
                Relayed::Request { request, stamp }
            }
            RESPONSE => Relayed::Response(Ok(payload)),
            FAILURE => Relayed::Response(Err(String::from_utf8_lossy(&payload).into_owned())),
            _ => return None,
        };
        Some((id, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_short_ones_are_rejected() {
        let body = Bytes::from_static(b"x");
        let request = PeerRequest {
            key: ApiKey::WRITE_TXN_MARKERS,
            version: 2,
            flexible: true,
            body: body.clone(),
        };
        let stamp = Bytes::from(vec![7; STAMP_BYTES]);
        for message in [
            Relayed::Request { request, stamp },
            Relayed::Response(Ok(body)),
            Relayed::Response(Err("x".into())),
        ] {
            let payload = message.encode(9);
            let (id, decoded) = Relayed::decode(payload.clone()).unwrap();
            assert_eq!(decoded.encode(id), payload);
            for length in 0..payload.len() - 1 {
                assert!(Relayed::decode(payload.slice(..length)).is_none());
            }
        }
    }

    #[test]
    fn the_apis_of_clients_are_not_relayed() {
        for key in [
            ApiKey::PRODUCE,
            ApiKey::FETCH,
            ApiKey::CREATE_ACLS,
            ApiKey::DELETE_MIRROR,
        ] {
            assert!(!is_between_brokers(key), "{key}");
        }
    }
}
