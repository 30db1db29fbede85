//! Remembers the latest requests that this broker has rejected because of their version.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_types::NodeId;
use tarn_wire::ApiKey;

const REPORTED_MS: i64 = 3_600_000;
const REQUESTS_MAX: usize = 5;
const CLIENT_ID_BYTES_MAX: usize = 64;

struct Rejection {
    request: String,
    time_ms: i64,
}

/// The latest rejections, newest first, each with another API, version or client id.
#[derive(Default)]
pub struct RejectedRequests(Mutex<VecDeque<Rejection>>);

impl RejectedRequests {
    /// Remembers a rejection.
    pub fn record(&self, key: ApiKey, version: i16, client_id: &str, time_ms: i64) {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        let request = format!("{} v{version} of client {client_id:?}", key.name());
        let mut latest = self.0.lock();
        latest.retain(|earlier| earlier.request != request);
        latest.push_front(Rejection { request, time_ms });
        latest.truncate(REQUESTS_MAX);
    }

    pub(crate) fn notice(&self, broker: NodeId, now_ms: i64) -> Option<Notice> {
        let mut latest = self.0.lock();
        latest.retain(|rejection| now_ms - rejection.time_ms < REPORTED_MS);
        if latest.is_empty() {
            return None;
        }
        let requests = Vec::from_iter(latest.iter().map(|rejection| rejection.request.as_str()));
        let text = format!(
            "unsupported request versions in the last hour, most recently {}",
            requests.join(", ")
        );
        Some(Notice::new(
            Cause::RejectedRequests,
            Subject::Broker(broker),
            text,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_are_distinct_bounded_and_expire() {
        let rejected = RejectedRequests::default();
        for version in (0..100).chain([98, 98]) {
            rejected.record(ApiKey::FETCH, version, &"é".repeat(500), 0);
        }
        let text = rejected.notice(NodeId(1), REPORTED_MS - 1).unwrap().text;
        assert_eq!(text.matches("Fetch v").count(), REQUESTS_MAX);
        assert_eq!(text.matches("Fetch v98").count(), 1);
        assert!(text.len() < 1_024);
        assert_eq!(rejected.notice(NodeId(1), REPORTED_MS), None);
    }
}
