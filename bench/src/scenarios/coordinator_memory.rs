//! C4: the memory of a broker with many groups and transactional ids. It sends the requests itself,
//! because the admin client looks up a coordinator for each one and takes several times as long.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use kafka_protocol::ResponseError::{
    CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, OffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;
use tarn_tests::raw::RawClient;

use super::broker::{Broker, PARTITIONS};
use crate::goals::measure;
use crate::process::Usage;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const GROUPS: u64 = 10_000;
const TRANSACTIONAL_IDS: u64 = 100_000;
const CONNECTIONS: usize = 50;
const GROUP_KEY_TYPE: i8 = 0;
const TRANSACTION_KEY_TYPE: i8 = 1;
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
const RETRY_LIMIT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

/// The scenario.
#[derive(Debug)]
pub struct CoordinatorMemory;

impl Scenario for CoordinatorMemory {
    fn name(&self) -> &'static str {
        "coordinator-memory"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["C4"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        "Resident memory of a fresh broker with its defaults, after the harness has created 10,000 \
         groups with one offset and no members, and 100,000 transactional ids."
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Self))
    }
}

impl Rounds for CoordinatorMemory {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let broker = Broker::start(ctx, side, &[])?;
        broker.cluster.create_topic("ledger", PARTITIONS, &[])?;
        let (groups, ids) = (ctx.scaled(GROUPS, 10), ctx.scaled(TRANSACTIONAL_IDS, 10));
        populate(broker.bootstrap(), "ledger", groups, ids)?;
        let mebibytes = Usage::of(&[broker.pid()]).rss_bytes as f64 / f64::from(1 << 20);
        Ok(vec![Sample::new("C4", "", measure::MIB, mebibytes)])
    }
}

/// Commits one offset of `topic` for each group, and initializes each transactional id.
fn populate(bootstrap: &str, topic: &'static str, groups: u64, ids: u64) -> Result<()> {
    let address = bootstrap.parse()?;
    // These create the internal topics.
    let mut client = RawClient::connect_to(address)?;
    for key_type in [GROUP_KEY_TYPE, TRANSACTION_KEY_TYPE] {
        let request = FindCoordinatorRequest::default()
            .with_key("any".into())
            .with_key_type(key_type);
        retry(|| Ok(client.call(3, &request)?.error_code))?;
    }
    let fill = |first: u64| {
        let mut client = RawClient::connect_to(address)?;
        for group in (first..groups).step_by(CONNECTIONS) {
            retry(|| commit_offset(&mut client, topic, group))?;
        }
        for id in (first..ids).step_by(CONNECTIONS) {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(Some(StrBytes::from(format!("id-{id}")).into()))
                .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
            retry(|| Ok(client.call(4, &request)?.error_code))?;
        }
        anyhow::Ok(())
    };
    thread::scope(|scope| {
        let spawn = |first| scope.spawn(move || fill(first));
        let threads: Vec<_> = (0..CONNECTIONS as u64).map(spawn).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)
    })
}

/// Returns the error code.
fn commit_offset(client: &mut RawClient, topic: &'static str, group: u64) -> Result<i16> {
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(StrBytes::from(topic).into())
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let request = OffsetCommitRequest::default()
        .with_group_id(StrBytes::from(format!("group-{group}")).into())
        .with_topics(vec![offsets]);
    let response = client.call(8, &request)?;
    let partition = response.topics.first().and_then(|it| it.partitions.first());
    let error_code = partition.map(|partition| partition.error_code);
    error_code.ok_or_else(|| anyhow!("the OffsetCommit response has no partition"))
}

/// Repeats a request, which returns its error code, while its coordinator is not ready.
fn retry(mut request: impl FnMut() -> Result<i16>) -> Result<()> {
    let not_ready = [
        CoordinatorLoadInProgress,
        CoordinatorNotAvailable,
        NotCoordinator,
    ];
    let deadline = Instant::now() + RETRY_LIMIT;
    loop {
        let code = request()?;
        if code == 0 {
            return Ok(());
        }
        ensure!(
            not_ready.iter().any(|error| error.code() == code) && Instant::now() < deadline,
            "creating groups and transactional ids failed with error {code}"
        );
        thread::sleep(RETRY_BACKOFF);
    }
}
