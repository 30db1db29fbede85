//! Data plane: one source cluster, its connections and the questions asked of it.
//!
//! Implements [`Source`] for the control plane and gives the fetchers and the preparation what they
//! ask of a source: leaders, log bounds, epoch ends, a batch to compare. It keeps brokers and
//! connections (in `tarn_client`) and whether the source can be reached; it keeps no topics. What a
//! source says is not trusted: names are checked, partitions must be contiguous, an absence is
//! asked for twice.

mod acl_changes;
mod acls;
mod comparisons;
mod content;
mod ends;
mod epoch_ends;
mod group_configs;
mod groups;
mod inventory;
pub(crate) mod lookup;
mod offsets;
mod pools;
mod quotas;
mod reader;
mod topics;
mod trace;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{
    ClientError, Cluster, ClusterOptions, ConnectionOptions, HostPort, LeaderView, MetadataTopics,
    Versions, text_cut,
};
use tarn_fetch::{ConnectionPool, NoOffset, SharedRate};
use tarn_metadata::QuotaKey;
use tarn_metadata::acl::Acl;
use tarn_mirror_model::config::comparison::EffectiveConfigs;
use tarn_mirror_model::config::{ConnectionSettings, SourceSettings};
use tarn_types::{BoxFuture, LeaderEpoch, NodeId, now_ms};
use tarn_wire::messages::trace_mirror_topics_response::MirrorPath;
use tarn_wire::messages::{MetadataResponse, TraceMirrorTopicsRequest};
use tarn_wire::{ErrorCode, Str, Uuid};

use self::comparisons::Comparisons;
use self::lookup::Lookups;
use crate::claims::OFFSET_END_MAX;
use crate::seam::groups::{GroupConfigQuery, GroupQuery, SourceGroupConfigs, SourceGroups};
use crate::seam::{
    PartitionAssignment, Reachability, ReverseMirror, ScramMechanisms, Source, SourceAcls,
    SourceCluster, SourceError, SourceMirror, SourceTopic, SourceTopicConfigs, SourceTransaction,
    TopicAnswer,
};
pub(crate) use content::{Finding, Subject, batch_from, compare_all};
pub(crate) use epoch_ends::{EpochQuestion, ends_of_epochs};
pub(crate) use offsets::LeaderOf;
pub use offsets::list_bounds;
pub(crate) use pools::FetcherError;
pub use reader::PARALLEL_BYTES_MIN;
pub(crate) use reader::SourceReader;
pub(crate) use topics::source_topic;

/// First pause after a connection attempt that failed.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
/// Longest pause between connection attempts, so that a source that comes back is found at once.
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);

const MINORITY: &str = "most source brokers do not respond, so the others may be outdated";

/// Why nothing comes: a quota of the source.
pub fn throttled(throttle_ms: i32) -> String {
    format!("the source is throttling this mirror: a quota delays responses by {throttle_ms} ms")
}

/// Why a source's answer holds no value for a partition that it was asked about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoValue {
    /// The source's error for it.
    Refused(ErrorCode),
    /// The answer leaves the partition out, and why as far as it is known. It says nothing about
    /// the topic: it is not taken for deleted.
    LeftOut(String),
}

impl From<NoOffset> for NoValue {
    fn from(why: NoOffset) -> NoValue {
        match why {
            NoOffset::Refused(code) => NoValue::Refused(code),
            NoOffset::LeftOut { throttle_ms } => NoValue::left_out(throttle_ms),
        }
    }
}

impl NoValue {
    /// Of an answer that leaves a partition out. A broker whose quota is used up answers Fetch
    /// without any partition.
    pub fn left_out(throttle_ms: i32) -> NoValue {
        NoValue::LeftOut(if throttle_ms > 0 {
            throttled(throttle_ms)
        } else {
            "the source's response omits the partition".to_owned()
        })
    }

    /// For describe: what was asked, and of which partition.
    pub fn text(&self, what: &str, partition: impl std::fmt::Display) -> String {
        match self {
            NoValue::Refused(code) => {
                let code = code.name();
                format!("the source rejected {what} for {partition}: {code}")
            }
            NoValue::LeftOut(why) => format!("{what} for {partition} is pending: {why}"),
        }
    }
}

/// Whether a source can be reached, as last seen by anybody who talked to it. One broker that is
/// away makes no source unreachable: that is said when none of its addresses can be talked to.
#[derive(Debug)]
pub(crate) struct Reach(Mutex<ReachState>);

#[derive(Debug)]
struct ReachState {
    shown: Reachability,
    /// The first failure, of any broker, since somebody answered; epoch ms.
    failing_since_ms: Option<i64>,
}

impl Reach {
    pub(crate) fn new() -> Arc<Reach> {
        Arc::new(Reach(Mutex::new(ReachState {
            shown: Reachability::Untried,
            failing_since_ms: None,
        })))
    }

    /// A broker of the source answered.
    pub(crate) fn answered(&self) {
        let mut state = self.0.lock();
        state.shown = Reachability::Reachable;
        state.failing_since_ms = None;
    }

    /// One broker could not be talked to; others may.
    pub(crate) fn broker_failed(&self, now_ms: i64) {
        self.0.lock().failing_since_ms.get_or_insert(now_ms);
    }

    /// No address of the source could be talked to.
    pub(crate) fn failed(&self, error: &ClientError, now_ms: i64) {
        let mut state = self.0.lock();
        let since_ms = *state.failing_since_ms.get_or_insert(now_ms);
        state.shown = Reachability::Unreachable {
            since_ms,
            reason: Str::from(text_cut(&error.to_string())),
            fault: error.fault(),
        };
    }

    /// Whether the last exchange failed.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self.0.lock().shown, Reachability::Unreachable { .. })
    }

    pub(crate) fn get(&self) -> Reachability {
        self.0.lock().shown.clone()
    }
}

/// The source of one mirror, or of one preflight.
#[derive(Debug)]
pub struct SourceClient {
    cluster: Result<Cluster, String>,
    leaders: LeaderView,
    expected_cluster_id: Option<Str>,
    reach: Arc<Reach>,
    lookups: Lookups,
    pools: Mutex<BTreeMap<NodeId, ConnectionPool>>,
    /// The pool of each broker has a rate on this link.
    link: SharedRate,
    pub(crate) comparisons: Comparisons,
    /// Topics that a listing of all topics lacked, and when.
    unlisted: Mutex<BTreeMap<Str, tokio::time::Instant>>,
}

impl SourceClient {
    /// A source behind these settings. Connects when first asked; an address that is none is told
    /// then.
    pub fn new(settings: &SourceSettings, leaders: LeaderView) -> SourceClient {
        SourceClient {
            cluster: cluster_of(settings, leaders.clone()),
            leaders,
            expected_cluster_id: settings.cluster_id.clone(),
            reach: Reach::new(),
            lookups: Lookups::default(),
            pools: Mutex::default(),
            link: SharedRate::default(),
            comparisons: Comparisons::new(),
            unlisted: Mutex::default(),
        }
    }

    /// Look-ups of last mirror epochs that wait for their question.
    pub fn lookups(&self) -> &Lookups {
        &self.lookups
    }

    pub(crate) fn reach(&self) -> &Arc<Reach> {
        &self.reach
    }

    /// The connections to the source, or why its settings cannot be used.
    pub fn cluster(&self) -> Result<&Cluster, SourceError> {
        self.cluster
            .as_ref()
            .map_err(|e| SourceError::Unreachable(e.clone()))
    }

    /// What is known about the source's leaders.
    pub fn leaders(&self) -> &LeaderView {
        &self.leaders
    }

    /// Notes an epoch that the source is known to have reached.
    pub(crate) fn remember(&self, assignment: &PartitionAssignment, epoch: LeaderEpoch) {
        let name = &assignment.partition;
        let id = assignment.source_topic_id.unwrap_or(Uuid::ZERO);
        self.leaders
            .remember(&name.topic, id, name.partition, epoch);
    }

    /// As [`SourceClient::cluster`], to read state that has no epoch to show its age.
    pub(crate) fn confirmed_cluster(&self) -> Result<&Cluster, SourceError> {
        if self.leaders.is_unconfirmed() {
            return Err(SourceError::Other(MINORITY.to_owned()));
        }
        self.cluster()
    }

    /// The current leader epoch to send in a request. A leader would reject a stale one for as long
    /// as a reassignment lasts.
    pub(crate) fn fencing_epoch(&self, from_metadata: LeaderEpoch) -> LeaderEpoch {
        match &self.cluster {
            Ok(cluster) if cluster.has_stale_epochs() => LeaderEpoch::NONE,
            _ => from_metadata,
        }
    }

    /// Notes how an exchange with whichever broker could be had ended and turns its error into
    /// ours.
    pub fn note<T>(&self, outcome: Result<T, ClientError>) -> Result<T, SourceError> {
        if let Err(e) = &outcome
            && e.is_connectivity()
        {
            self.reach.failed(e, now_ms());
        }
        self.note_answer(outcome)
    }

    /// As [`SourceClient::note`], of an exchange with one certain broker: others may be there
    /// although this one is not.
    pub(crate) fn note_broker<T>(&self, outcome: Result<T, ClientError>) -> Result<T, SourceError> {
        if let Err(e) = &outcome
            && e.is_connectivity()
        {
            self.reach.broker_failed(now_ms());
        }
        self.note_answer(outcome)
    }

    fn note_answer<T>(&self, outcome: Result<T, ClientError>) -> Result<T, SourceError> {
        if outcome.is_ok() {
            self.reach.answered();
        }
        outcome.map_err(|e| source_error(&e))
    }

    /// Asks for metadata and refuses the answer of another cluster than the stored one.
    ///
    /// # Errors
    /// [`AskError::WrongCluster`] with the id that was found, or why there is no answer.
    pub(crate) async fn metadata(
        &self,
        topics: &MetadataTopics,
    ) -> Result<MetadataResponse, AskError> {
        self.note_metadata(self.cluster()?.metadata(topics).await)
    }

    /// As [`SourceClient::metadata`], after a poll of all brokers.
    pub(crate) async fn confirmed_metadata(
        &self,
        topics: &MetadataTopics,
    ) -> Result<MetadataResponse, AskError> {
        self.note_metadata(self.cluster()?.confirmed_metadata(topics).await)
    }

    fn note_metadata(
        &self,
        outcome: Result<MetadataResponse, ClientError>,
    ) -> Result<MetadataResponse, AskError> {
        if let Err(ClientError::WrongCluster { found, .. }) = &outcome {
            return Err(AskError::WrongCluster {
                found: found.clone(),
            });
        }
        Ok(self.note(outcome)?)
    }

    /// Compares an answered cluster id with the stored one; an absent id proves nothing.
    pub(crate) fn check_cluster_id(&self, found: Option<&str>) -> Result<(), AskError> {
        match (&self.expected_cluster_id, found) {
            (Some(expected), Some(found)) if !found.is_empty() && expected != found => {
                Err(AskError::WrongCluster {
                    found: Str::from(text_cut(found)),
                })
            }
            _ => Ok(()),
        }
    }
}

/// Why a question of the data plane has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    #[error(
        "the source has cluster id {found}, which is not the cluster that this mirror was created \
         for"
    )]
    /// The source has another cluster id than the stored one.
    WrongCluster {
        /// The id that it returned.
        found: Str,
    },
    /// Any other failure.
    #[error(transparent)]
    Source(#[from] SourceError),
}

impl From<AskError> for SourceError {
    fn from(e: AskError) -> Self {
        match e {
            AskError::WrongCluster { .. } => SourceError::Other(e.to_string()),
            AskError::Source(e) => e,
        }
    }
}

fn cluster_of(settings: &SourceSettings, leaders: LeaderView) -> Result<Cluster, String> {
    let ConnectionSettings {
        bootstrap_servers, ..
    } = &settings.connection;
    let bootstrap: Result<Vec<HostPort>, ClientError> =
        bootstrap_servers.iter().map(|s| s.parse()).collect();
    let bootstrap = bootstrap.map_err(|e| format!("bootstrap.servers: {e}"))?;
    if bootstrap.is_empty() {
        return Err("bootstrap.servers is empty".to_string());
    }
    let mut options = ClusterOptions::new(bootstrap);
    options.connection = connection_options(settings);
    options.credentials = settings.connection.credentials.clone();
    options.allowed_addresses = settings.connection.allowed_addresses.clone();
    options.reconnect_backoff = RECONNECT_BACKOFF;
    options.reconnect_backoff_max = RECONNECT_BACKOFF_MAX;
    options.idle_max = positive_ms(settings.connection.idle_ms_max);
    options.cluster_id = settings.cluster_id.clone();
    options.leaders = Some(leaders);
    Ok(Cluster::new(options))
}

/// Options of every connection to the source.
fn connection_options(settings: &SourceSettings) -> ConnectionOptions {
    let connection = &settings.connection;
    ConnectionOptions {
        client_id: settings.client_id(""),
        connect_timeout: Duration::from_millis(connection.connect_timeout_ms.unsigned_abs()),
        request_timeout: Duration::from_millis(connection.request_timeout_ms.unsigned_abs().into()),
        receive_buffer_bytes: u32::try_from(connection.receive_buffer_bytes)
            .ok()
            .filter(|&b| b > 0),
        ..ConnectionOptions::default()
    }
}

fn positive_ms(ms: i64) -> Option<Duration> {
    u64::try_from(ms)
        .ok()
        .filter(|&ms| ms > 0)
        .map(Duration::from_millis)
}

/// The one mapping of client errors to errors of a source.
pub fn source_error(e: &ClientError) -> SourceError {
    let text = text_cut(&e.to_string()).to_string();
    match e {
        ClientError::Unsupported {
            api,
            wanted,
            offered,
            ..
        } => SourceError::Unsupported(format!("{api} {wanted} (it supports {offered})")),
        ClientError::Refused { code, .. } if is_denial(*code) => SourceError::Denied(text),
        e if e.is_connectivity() => SourceError::Unreachable(text),
        _ => SourceError::Other(text),
    }
}

/// Whether the source rejected a request for lack of permissions.
pub fn is_denial(code: ErrorCode) -> bool {
    [
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ]
    .contains(&code)
}

impl Source for SourceClient {
    fn cluster(&self) -> BoxFuture<'_, Result<SourceCluster, SourceError>> {
        Box::pin(topics::cluster(self))
    }

    fn certificate_expires_at_secs(&self) -> Option<u64> {
        let options = self.cluster.as_ref().ok()?.options();
        options.credentials.as_ref()?.expires_at_secs()
    }

    fn wrong_advertised_address(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async {
            let cluster = self.cluster.as_ref().ok()?;
            let error = cluster.misadvertised_broker().await?;
            Some(error.to_string())
        })
    }

    fn all_topics(&self) -> BoxFuture<'_, Result<Vec<SourceTopic>, SourceError>> {
        Box::pin(topics::all(self))
    }

    fn topics(&self, names: Vec<Str>) -> BoxFuture<'_, Result<Vec<TopicAnswer>, SourceError>> {
        Box::pin(topics::named(self, names))
    }

    fn topic_configs(
        &self,
        names: Vec<Str>,
    ) -> BoxFuture<'_, Result<Vec<SourceTopicConfigs>, SourceError>> {
        Box::pin(topics::configs(self, names))
    }

    fn quotas(&self) -> BoxFuture<'_, Result<BTreeMap<QuotaKey, f64>, SourceError>> {
        Box::pin(quotas::all(self))
    }

    fn groups(&self, query: GroupQuery) -> BoxFuture<'_, SourceGroups> {
        Box::pin(groups::all(self, query))
    }

    fn group_configs(
        &self,
        query: GroupConfigQuery,
    ) -> BoxFuture<'_, Result<SourceGroupConfigs, SourceError>> {
        Box::pin(group_configs::all(self, query))
    }

    fn create_acls(&self, acls: Vec<Acl>) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(acl_changes::create(self, acls))
    }

    fn delete_acls(&self, acls: Vec<Acl>) -> BoxFuture<'_, Result<bool, SourceError>> {
        Box::pin(acl_changes::delete(self, acls))
    }

    fn stable_ends(
        &self,
        topics: Vec<(Str, Option<Uuid>)>,
    ) -> BoxFuture<
        '_,
        Result<Vec<(tarn_client::PartitionKey, tarn_client::PartitionEnd)>, SourceError>,
    > {
        Box::pin(ends::stable(self, topics))
    }

    fn acls(&self) -> BoxFuture<'_, Result<SourceAcls, SourceError>> {
        Box::pin(acls::all(self))
    }

    fn broker_ids(&self) -> BoxFuture<'_, Result<BTreeSet<NodeId>, SourceError>> {
        Box::pin(inventory::broker_ids(self))
    }

    fn broker_addresses(&self) -> BoxFuture<'_, Result<Vec<HostPort>, SourceError>> {
        Box::pin(inventory::broker_addresses(self))
    }

    fn broker_configs(&self) -> BoxFuture<'_, Result<EffectiveConfigs, SourceError>> {
        Box::pin(inventory::broker_configs(self))
    }

    fn may_alter(&self) -> BoxFuture<'_, Result<Option<bool>, SourceError>> {
        Box::pin(inventory::may_alter(self))
    }

    fn scram_users(&self) -> BoxFuture<'_, Result<ScramMechanisms, SourceError>> {
        Box::pin(inventory::scram_users(self))
    }

    fn api_versions(&self) -> BoxFuture<'_, Result<Versions, SourceError>> {
        Box::pin(inventory::api_versions(self))
    }

    fn open_transactions(
        &self,
        topics: BTreeSet<Str>,
    ) -> BoxFuture<'_, Result<Vec<SourceTransaction>, SourceError>> {
        Box::pin(transactions::open(self, topics))
    }

    fn abort_transaction(&self, open: SourceTransaction) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(transactions::abort(self, open))
    }

    fn groups_with_members(
        &self,
        groups: BTreeSet<Str>,
    ) -> BoxFuture<'_, Result<BTreeSet<Str>, SourceError>> {
        Box::pin(inventory::groups_with_members(self, groups))
    }

    fn transactional_ids(&self) -> BoxFuture<'_, Result<BTreeSet<Str>, SourceError>> {
        Box::pin(inventory::transactional_ids(self))
    }

    fn trace(
        &self,
        request: TraceMirrorTopicsRequest,
    ) -> BoxFuture<'_, Result<Vec<MirrorPath>, SourceError>> {
        Box::pin(trace::ask_source(self, request))
    }

    fn mirrors_from(
        &self,
        cluster_id: Str,
    ) -> BoxFuture<'_, Result<Vec<SourceMirror>, SourceError>> {
        Box::pin(lookup::mirrors_from(self, cluster_id))
    }

    fn reverse_mirror<'a>(
        &'a self,
        cluster_id: &'a Str,
        topic: &'a SourceTopic,
    ) -> BoxFuture<'a, Result<ReverseMirror, SourceError>> {
        Box::pin(lookup::reverse_mirror(self, cluster_id, topic))
    }

    fn partition_ends(
        &self,
        topics: Vec<(Str, Option<tarn_wire::Uuid>)>,
        wait: Duration,
    ) -> BoxFuture<'_, Result<tarn_client::PartitionEnds, SourceError>> {
        Box::pin(ends::of_topics(self, topics, wait))
    }

    fn with_only_markers(
        &self,
        leader: tarn_types::NodeId,
        ranges: ends::Ranges,
    ) -> BoxFuture<'_, Result<Vec<tarn_client::PartitionKey>, SourceError>> {
        Box::pin(ends::with_only_markers(self, leader, ranges))
    }

    fn reachability(&self) -> Reachability {
        self.reach.get()
    }

    fn is_minority(&self) -> bool {
        self.leaders.is_minority()
    }
}

/// An end of a source's log, unless no log of ours could end there.
pub(crate) fn believed_bound(offset: i64) -> Result<i64, NoValue> {
    if (0..=OFFSET_END_MAX).contains(&offset) {
        Ok(offset)
    } else {
        Err(NoValue::Refused(ErrorCode::OFFSET_NOT_AVAILABLE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One broker that is away does not make the source unreachable; when all are, it has been so
    /// since the first failure.
    #[test]
    fn a_source_is_unreachable_when_no_broker_of_it_can_be_reached() {
        let reach = Reach::new();
        reach.broker_failed(5);
        assert_eq!(reach.get(), Reachability::Untried);
        reach.answered();
        reach.broker_failed(10);
        assert_eq!(reach.get(), Reachability::Reachable);
        let error = ClientError::NoBroker(Vec::new());
        reach.failed(&error, 20);
        let expected = Reachability::Unreachable {
            since_ms: 10,
            reason: error.to_string().into(),
            fault: tarn_client::ConnectFault::NoResponse,
        };
        assert_eq!(reach.get(), expected);
        reach.answered();
        assert_eq!(reach.get(), Reachability::Reachable);
    }

    /// Whatever a source says is cut before it is kept.
    #[test]
    fn a_long_text_of_a_source_is_cut_at_the_door() {
        let error = ClientError::BadAddress("\u{20ac}".repeat(20_000));
        let reach = Reach::new();
        reach.failed(&error, 1);
        let Reachability::Unreachable { reason, .. } = reach.get() else {
            panic!("unreachable");
        };
        assert!(reason.len() <= 1024 && reason.len() > 1000);
        let error = source_error(&error);
        assert!(error.to_string().len() <= 1024);
    }
}
