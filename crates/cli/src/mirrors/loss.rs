//! What `--remove` would lose, or has lost: asks every broker for the partitions that it leads.
//! The table goes to standard error, because scripts read the lines of standard output.
//!
//! Not here: the table itself ([`report`]).

pub(super) mod report;

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror::findings::Finding;
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorLossRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use self::report::Loss;
use super::destination::{Destination, call_own_on};
use super::findings;
use super::options::Options;
use crate::CliError;

/// How long a preview lets the brokers wait for the source.
const SOURCE_WAIT_MS: i32 = 2_000;
/// How long a preview waits for the brokers.
const PREVIEW_WAIT: Duration = Duration::from_secs(10);
/// How much longer the table may make a failover command.
const AFTER_FAILOVER_WAIT: Duration = Duration::from_millis(500);
/// The same for a command that has waited for the failover anyway.
const AFTER_WAITING_WAIT: Duration = Duration::from_secs(2);
/// How long a failover waits for the findings that it would erase.
const QUICK_WAIT: Duration = Duration::from_millis(300);
/// Pauses between questions while partitions are still fetched. Few: they cost the brokers time.
const PAUSES_MS: [u64; 4] = [10, 30, 60, 120];

fn request(mirror: &str, topics: &[String], source_wait_ms: i32) -> DescribeMirrorLossRequest {
    DescribeMirrorLossRequest {
        mirror_name: mirror.into(),
        topics: topics.iter().map(Str::from).collect(),
        source_wait_ms,
        ..Default::default()
    }
}

/// Adds to `loss` what the brokers say `until` then; gives why some say nothing.
async fn gather(
    destination: &Destination,
    request: &DescribeMirrorLossRequest,
    until: Instant,
    loss: &mut Loss,
) -> Vec<String> {
    let Ok(Ok(brokers)) = timeout_at(until, destination.brokers()).await else {
        return vec!["The cluster did not name its brokers".into()];
    };
    let mut asked = JoinSet::new();
    for broker in brokers {
        let (cluster, request) = (destination.cluster.clone(), request.clone());
        let answer = async move {
            let handle = cluster.broker(broker).await.map_err(CliError::failed)?;
            call_own_on(&handle, &request).await
        };
        asked.spawn(async move { (broker, timeout_at(until, answer).await) });
    }
    let mut problems = Vec::new();
    for (broker, answer) in asked.join_all().await {
        match answer {
            Ok(Ok(answer)) => loss.add(answer),
            Ok(Err(error)) => problems.push(format!("Broker {broker} did not tell: {error}")),
            Err(_) => problems.push(format!("Broker {broker} did not answer in time")),
        }
    }
    problems
}

/// The findings that one broker has at hand about the topics of the command. Never fails.
pub(super) async fn quick_findings(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> BTreeSet<Finding> {
    let mut request = request(mirror, &[], 0);
    request.findings_only = true;
    match tokio::time::timeout(QUICK_WAIT, destination.call_own(&request)).await {
        Ok(Ok(response)) => findings::selected(response.findings, &options.topics),
        _ => BTreeSet::new(),
    }
}

/// The current table of these topics, with a generous wait for the source.
pub(super) async fn current(destination: &Destination, mirror: &str, topics: &[String]) -> Loss {
    let request = request(mirror, topics, PREVIEW_WAIT.as_millis() as i32);
    let (until, mut loss) = (Instant::now() + 2 * PREVIEW_WAIT, Loss::default());
    let problems = gather(destination, &request, until, &mut loss).await;
    loss.notes.extend(problems);
    loss
}

/// `--remove --dry-run` for the topics that it matched.
pub(super) async fn preview(
    options: &Options,
    destination: &Destination,
    mirror: &str,
    topics: &[String],
) -> Result<(), CliError> {
    let mut loss = Loss::default();
    let mut is_whole = true;
    if !topics.is_empty() {
        let (request, until) = (
            request(mirror, topics, SOURCE_WAIT_MS),
            Instant::now() + PREVIEW_WAIT,
        );
        let problems = gather(destination, &request, until, &mut loss).await;
        is_whole = loss.has_all_leaders() && (problems.is_empty() || !loss.is_empty());
        loss.notes.extend(problems);
    }
    loss.findings = findings::selected(loss.findings, &options.topics);
    if options.json {
        println!("{:#}", loss.json());
    } else {
        topics.iter().for_each(|topic| println!("{topic}"));
        eprint!("{}", loss.text());
    }
    is_whole.then_some(()).ok_or(CliError::Partly)
}

/// Prints what the failover of these topics has lost. Never asks the source, and never fails.
pub(super) async fn after_failover(
    options: &Options,
    destination: &Destination,
    mirror: &str,
    topics: &[String],
    known: BTreeSet<Finding>,
) {
    let wait = if options.wait.is_some() {
        AFTER_WAITING_WAIT
    } else {
        AFTER_FAILOVER_WAIT
    };
    let (request, until) = (request(mirror, topics, 0), Instant::now() + wait);
    let mut loss = Loss::default();
    let mut problems = gather(destination, &request, until, &mut loss).await;
    for pause in PAUSES_MS.map(Duration::from_millis) {
        if loss.has_failed_over() || !problems.is_empty() || Instant::now() + 2 * pause >= until {
            break;
        }
        sleep(pause).await;
        problems = gather(destination, &request, until, &mut loss).await;
    }
    let is_final = loss.has_failed_over() && (problems.is_empty() || !loss.is_empty());
    loss.notes.extend(problems);
    loss.findings = findings::selected(loss.findings.into_iter().chain(known), &options.topics);
    eprint!("{}", loss.text());
    if !is_final {
        eprintln!("The final table of this failover will be in --history --mirror {mirror}");
    }
}
