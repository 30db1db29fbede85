//! Reports requests that fail because of their version, in the log and in the status of mirrors.
//! Many clients retry these silently.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_wire::ApiKey;

use super::connection::ConnectionContext;
use crate::node::Node;

/// A client id is logged once in this time for each API and version, so that a client that retries
/// quickly does not hide the others.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of lines in a window.
const LINES_MAX: usize = 100;
const CLIENT_ID_BYTES_MAX: usize = 256;

struct Window {
    start: Instant,
    logged: BTreeSet<(ApiKey, i16, String)>,
}

#[cold]
pub(super) fn log(
    node: &Node,
    connection: &ConnectionContext,
    key: ApiKey,
    version: i16,
    client_id: &str,
    reason: &dyn Display,
) {
    let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
    // Applications use only Kafka's APIs.
    if let Some(mirror) = &node.mirror
        && (ApiKey::PRODUCE..=ApiKey::DELETE_SHARE_GROUP_OFFSETS).contains(&key)
    {
        mirror
            .service
            .record_rejected_request(key, version, client_id);
    }
    if is_due(key, version, client_id) {
        tracing::warn!(
            api = %key, version, client_id, peer = %connection.peer, %reason,
            "a client uses an unsupported request version"
        );
    }
}

fn is_due(key: ApiKey, version: i16, client_id: &str) -> bool {
    static CURRENT: Mutex<Option<Window>> = Mutex::new(None);
    let mut current = CURRENT.lock();
    current.take_if(|window| window.start.elapsed() >= WINDOW);
    let window = current.get_or_insert_with(|| Window {
        start: Instant::now(),
        logged: BTreeSet::new(),
    });
    window.logged.len() < LINES_MAX && window.logged.insert((key, version, client_id.to_owned()))
}
