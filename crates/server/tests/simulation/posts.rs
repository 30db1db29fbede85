//! What tasks of the simulated processes hand to the one loop that moves messages and time.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_coordinator::{PeerError, PeerRequest, PeerTransport};
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::ApiKey;
use tokio::sync::oneshot;

use crate::broker::Running;
use crate::history::Written;
use crate::replication::{Answer, Link};

/// How long another broker may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// A question of one broker to another, about mirrors.
pub(crate) struct Question {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) key: ApiKey,
    pub(crate) body: Bytes,
    pub(crate) reply: Reply,
}

pub(crate) type Reply = oneshot::Sender<Result<Bytes, String>>;

pub(crate) enum Post {
    /// A broker is registered, and its partitions are open.
    Running(NodeId, u64, Box<Running>),
    /// Its process cannot go on.
    Ended(NodeId, u64),
    /// A leader has answered the Fetch of a follower.
    Fetched(Link, Answer),
    /// What the last answer brought is on the follower's disk.
    Settled(Link),
    Asked(Question),
    /// A broker has answered another one.
    Answered(NodeId, NodeId, Result<Bytes, String>, Reply),
    /// All in-sync replicas have this batch.
    Acknowledged(Written),
}

impl Post {
    pub(crate) fn sender(&self) -> NodeId {
        match self {
            Post::Running(id, ..) | Post::Ended(id, _) | Post::Answered(id, ..) => *id,
            Post::Fetched(link, _) => link.leader,
            Post::Settled(link) => link.follower,
            Post::Asked(question) => question.from,
            Post::Acknowledged(written) => written.leader,
        }
    }
}

#[derive(Default)]
pub(crate) struct Posts(Mutex<Vec<Post>>);

impl Posts {
    pub(crate) fn send(&self, post: Post) {
        self.0.lock().push(post);
    }

    /// All that were sent since.
    pub(crate) fn take(&self) -> Vec<Post> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// The way from one broker to the others.
pub(crate) struct Links(pub(crate) std::sync::Arc<Posts>, pub(crate) NodeId);

impl PeerTransport for Links {
    fn send(
        &self,
        to: NodeId,
        PeerRequest { key, body, .. }: PeerRequest,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let (reply, answer) = oneshot::channel();
        let from = self.1;
        self.0.send(Post::Asked(Question {
            from,
            to,
            key,
            body,
            reply,
        }));
        Box::pin(async {
            let answer = tokio::time::timeout(ANSWER_MAX, answer).await;
            let answer = answer.map(|answer| answer.ok()).ok().flatten();
            answer.and_then(Result::ok).ok_or(PeerError::TimedOut)
        })
    }
}
