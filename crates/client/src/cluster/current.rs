//! Finds a broker with current metadata. All leaders of a cluster that has a [`LeaderView`] are
//! resolved here.

use std::time::Duration;

use tarn_wire::messages::MetadataResponse;
use tokio::task::JoinSet;

use super::{
    BrokerNode, Cluster, METADATA_VERSIONS, MetadataTopics, brokers_of, metadata_request, node_peer,
};
use crate::leaders::{LeaderView, Poll, Tick};
use crate::{ClientError, Handle, Peer, Result};

/// The maximum number of brokers in a poll.
const POLL_BROKERS_MAX: usize = 1_000;
/// The round trips that a poll allows for a connection, its login and the request.
const POLL_ROUND_TRIPS: u32 = 10;

/// When all brokers are polled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Confirm {
    /// If the response contradicts the view, or lists other brokers.
    InDoubt,
    Always,
}

impl Confirm {
    /// How long a silent broker is waited for, besides the round trips.
    fn wait(self) -> Duration {
        match self {
            Confirm::InDoubt => Duration::from_secs(1),
            Confirm::Always => Duration::from_secs(2),
        }
    }
}

impl Cluster {
    /// The same cluster through new connections, with a view of its leaders.
    pub fn with_leader_view(&self) -> Cluster {
        let mut options = self.options().clone();
        options.leaders.get_or_insert_default();
        let cluster = Cluster::new(options);
        *cluster.inner.view.lock() = self.view();
        cluster
    }

    /// As [`Cluster::metadata`], after a poll of all brokers if the cluster has a view. That also
    /// finds a deposed leader whose successor is not known yet.
    ///
    /// # Errors
    /// [`ClientError::Outdated`] if no current broker responds, or any other [`ClientError`].
    pub async fn confirmed_metadata(&self, topics: &MetadataTopics) -> Result<MetadataResponse> {
        Ok(self.resolve(topics, Confirm::Always).await?.1)
    }

    pub(super) fn trusts(&self, peer: &Peer) -> bool {
        let view = self.options().leaders.as_ref();
        view.is_none_or(|view| view.trusts(peer.node))
    }

    /// A current broker and its metadata. Boxed, so that callers do not compile it again.
    pub(super) fn resolve<'a>(
        &'a self,
        topics: &'a MetadataTopics,
        confirm: Confirm,
    ) -> tarn_types::BoxFuture<'a, Result<(Handle, MetadataResponse)>> {
        Box::pin(async move {
            let (handle, response) = match &self.options().leaders {
                Some(view) => self.current_metadata(view, topics, confirm).await?,
                None => self.any_metadata(topics).await?,
            };
            self.learn(&response);
            Ok((handle, response))
        })
    }

    async fn current_metadata(
        &self,
        view: &LeaderView,
        topics: &MetadataTopics,
        confirm: Confirm,
    ) -> Result<(Handle, MetadataResponse)> {
        let sent = view.tick();
        let (mut handle, mut response) = self.any_metadata(topics).await?;
        let is_starting = response.brokers.is_empty();
        let is_doubted = view.doubts(&response, sent);
        let needs_poll = is_doubted
            || confirm == Confirm::Always
            || view.has_other_brokers(&response)
            || !self.trusts(handle.peer());
        if !is_starting && view.is_single_broker(&response) {
            view.settle_alone(&response, sent);
        } else if !is_starting && needs_poll {
            let current = self.find_current(view, &response, sent, confirm).await?;
            if let Some(current) = current.filter(|_| is_doubted || !self.trusts(handle.peer())) {
                handle = self.connect(&current).await?;
                let request = metadata_request(topics);
                response = handle.call_within(&request, METADATA_VERSIONS).await?;
                self.check_metadata(&handle, &response)?;
            }
        }
        view.apply(&mut response, matches!(topics, MetadataTopics::Names(_)));
        Ok((handle, response))
    }

    /// Polls the brokers about `response`. `None` if none responds and nothing contradicts it.
    async fn find_current(
        &self,
        view: &LeaderView,
        response: &MetadataResponse,
        sent: Tick,
        confirm: Confirm,
    ) -> Result<Option<Peer>> {
        let mut brokers = brokers_of(response);
        if view.doubts(response, sent) {
            for (id, broker) in self.view().brokers {
                brokers.entry(id).or_insert(broker);
            }
        }
        let topics = MetadataTopics::Names(view.poll_topics(response, sent));
        let poll = self
            .poll(brokers.values().collect(), &topics, confirm)
            .await;
        if let Some(node) = view.settle(&poll, sent).first() {
            return Ok(Some(node_peer(&brokers[node])));
        }
        if poll.is_empty() && !view.is_behind(response, sent) {
            return Ok(None);
        }
        let silent = brokers.into_keys().filter(|node| !poll.contains_key(node));
        Err(ClientError::Outdated {
            silent: silent.map(|node| node.0).collect(),
        })
    }

    async fn poll(
        &self,
        brokers: Vec<&BrokerNode>,
        topics: &MetadataTopics,
        confirm: Confirm,
    ) -> Poll {
        let wait = confirm.wait() + self.round_trip_min().unwrap_or_default() * POLL_ROUND_TRIPS;
        let mut requests = JoinSet::new();
        for broker in brokers.into_iter().take(POLL_BROKERS_MAX) {
            let cluster = self.clone();
            let peer = node_peer(broker);
            let request = metadata_request(topics);
            let ask = async move {
                let handle = cluster.connect(&peer).await.ok()?;
                let response = handle.call_within(&request, METADATA_VERSIONS).await.ok()?;
                cluster.check_metadata(&handle, &response).ok()?;
                let is_starting = response.brokers.is_empty();
                (!is_starting).then_some((peer.node?, response))
            };
            requests.spawn(tokio::time::timeout(wait, ask));
        }
        let mut poll = Poll::new();
        while let Some(outcome) = requests.join_next().await {
            if let Ok(Ok(Some((node, response)))) = outcome {
                poll.insert(node, response);
            }
        }
        poll
    }
}
