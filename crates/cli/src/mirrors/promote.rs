//! `--promote`: the planned switch (docs/recovery.md §6).
//!
//! Whatever ends the phases before the commit point (`promote/approach.rs`), the tool then sends an
//! abort, whose answer says on which side of that point the cluster is. From there it either leaves
//! everything as before, or only goes forward. Not here: any state; the brokers keep it.

mod approach;
mod quiet;
mod readiness;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use tarn_client::{ClientError, Cluster, MetadataTopics};
use tarn_mirror::findings::Finding;
use tarn_mirror::promotion::{ABORT, LIFT};
use tarn_wire::{ErrorCode, Outcome, ProtocolRevision, Request, Str, Uuid, messages as m};

use self::quiet::Ends;
use super::destination::{Destination, Implementation};
use super::options::Options;
use super::phases::{Interrupts, Phases, chosen, is_removed, patiently};
use super::progress::Progress;
use super::{PartitionRow, failure, table, verbs, verify};
use crate::CliError;

const DEADLINE_DEFAULT: Duration = Duration::from_secs(300);
const QUIET_PERIOD_DEFAULT: Duration = Duration::from_secs(5);
const LEASE_DEFAULT: Duration = Duration::from_secs(30);
/// How long the abort, and each phase after the commit point, is tried.
const STEP_LIMIT: Duration = Duration::from_secs(120);
const NO_ANSWER: &str = "the cluster has not answered yet";

/// Why a step has not succeeded.
#[derive(Debug, thiserror::Error)]
pub(super) enum Setback {
    /// It may next time.
    #[error("{0}")]
    Passing(String),
    /// It is refused.
    #[error("{0}")]
    Final(String),
}

/// Asks any broker, and tells a refusal from a fault that passes.
pub(super) async fn call<R: Request<Response: Outcome>>(
    cluster: &Cluster,
    request: &R,
) -> Result<R::Response, Setback> {
    classify(cluster.call_any(request).await)
}

fn classify<T: Outcome>(answer: Result<T, ClientError>) -> Result<T, Setback> {
    let answer = answer.map_err(|e| Setback::Passing(e.to_string()))?;
    let (code, text) = answer.error();
    let text = failure::topic_text(ProtocolRevision::April2026, code, text);
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(answer),
        code if code.is_retriable() => Err(Setback::Passing(text)),
        _ => Err(Setback::Final(text)),
    }
}

/// One run of the command.
struct Promotion<'a> {
    options: &'a Options,
    destination: &'a Destination,
    /// Connections of its own for lease and abort, which must not wait behind a slow answer.
    control: Cluster,
    mirror: &'a str,
    id: Uuid,
    topics: BTreeSet<String>,
    quiet_period: Duration,
    lease: Duration,
    phases: Phases,
    /// What the phase under way waits for.
    waits_for: Mutex<String>,
    /// The findings that have been printed.
    reported: Mutex<BTreeSet<Finding>>,
}

pub(super) async fn run(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    if destination.implementation != Implementation::Tarn {
        return Err(CliError::failed(
            "Only a Tarn knows --promote: use --remove",
        ));
    }
    let deadline = options
        .own
        .duration("deadline")?
        .unwrap_or(DEADLINE_DEFAULT);
    let mut promotion = Promotion {
        options,
        destination,
        control: Cluster::new(destination.cluster.options().clone()),
        mirror,
        id: Uuid::random(),
        topics: BTreeSet::new(),
        quiet_period: options
            .own
            .duration("quiet-period")?
            .unwrap_or(QUIET_PERIOD_DEFAULT),
        lease: options.own.duration("lease")?.unwrap_or(LEASE_DEFAULT),
        phases: Phases::new(options),
        waits_for: Mutex::new(NO_ANSWER.into()),
        reported: Mutex::default(),
    };
    if options.own.has("lift-fence") {
        return promotion.lift().await;
    }
    if deadline <= promotion.quiet_period {
        return Err(CliError::failed(
            "--deadline must be longer than --quiet-period",
        ));
    }
    // So that it knows the other brokers when the bootstrap broker dies.
    promotion
        .control
        .metadata(&MetadataTopics::None)
        .await
        .map_err(CliError::failed)?;
    let mut rows = chosen(options, destination, mirror).await?;
    let was_committed = rows.iter().all(is_removed);
    rows.retain(|row| was_committed || !is_removed(row));
    promotion.topics = rows.into_iter().map(|row| row.topic).collect();
    let mut interrupts = Interrupts::new()?;
    if !was_committed {
        promotion.commit_or_abort(deadline, &mut interrupts).await?;
    }
    let (count, when) = (
        promotion.topics.len(),
        if was_committed { " before" } else { "" },
    );
    let text = format!("{count} topic(s) removed from mirror {mirror}{when}");
    promotion
        .phases
        .done("commit", &text, json!({"topics": promotion.topics}));
    promotion.go_forward(&mut interrupts).await
}

impl Promotion<'_> {
    fn topic_names(&self) -> Vec<Str> {
        self.topics.iter().map(Str::from).collect()
    }

    async fn send(
        &self,
        cluster: &Cluster,
        action: i8,
    ) -> Result<m::PromoteMirrorTopicsResponse, Setback> {
        call(cluster, &self.request(action)).await
    }

    fn request(&self, action: i8) -> m::PromoteMirrorTopicsRequest {
        m::PromoteMirrorTopicsRequest {
            mirror_name: self.mirror.into(),
            action,
            promotion_id: self.id,
            topics: self.topic_names(),
            lease_ms: self.lease.as_millis().try_into().unwrap_or(i32::MAX),
            ..Default::default()
        }
    }

    async fn source_ends(&self) -> Result<Ends, Setback> {
        let request = m::ListSourceEndsRequest {
            mirror_name: self.mirror.into(),
            topics: self.topic_names(),
            ..Default::default()
        };
        Ok(Ends::new(
            &call(&self.destination.cluster, &request).await?.partitions,
        ))
    }

    async fn rows(&self) -> Result<Vec<PartitionRow>, CliError> {
        let mut rows = self.destination.describe(Some(self.mirror)).await?.rows;
        rows.retain(|row| self.topics.contains(&row.topic));
        Ok(rows)
    }

    /// `Ok`: the topics are removed.
    async fn commit_or_abort(
        &self,
        deadline: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<(), CliError> {
        let error = tokio::select! {
            biased;
            () = interrupts.next() => CliError::TimedOut("Not promoted: interrupted".into()),
            () = tokio::time::sleep(deadline) => {
                let (span, why) = (table::span(deadline.as_millis() as i64), self.waits_for.lock());
                CliError::TimedOut(format!("Not promoted within {span}: {why}"))
            }
            done = self.approach() => match done {
                Ok(()) => return Ok(()),
                Err(why) => CliError::Failed(format!("Not promoted: {why}")),
            },
        };
        let abort = patiently(STEP_LIMIT, async || {
            match self.send(&self.control, ABORT).await {
                Err(Setback::Passing(why)) => Err(CliError::Failed(why)),
                answered => Ok(answered),
            }
        });
        let answered = interrupts.or(abort).await.map_err(|why| {
            CliError::Failed(format!(
                "The cluster did not confirm the abort: {why}. Either all topics are promoted or \
                 none is, which --describe shows. If none is, the brokers lift the fences when \
                 the lease has run out."
            ))
        })?;
        let answer = answered.map_err(CliError::failed)?;
        if answer.committed {
            return Ok(());
        }
        let text = match &answer.fence_message {
            None => "this run removed no topic and leaves no fence".to_owned(),
            Some(why) => format!("this run removed no topic; {}", still_fenced(why)),
        };
        self.phases.done(
            "abort",
            &text,
            json!({"fenced": answer.fence_message.is_some()}),
        );
        Err(match answer.fence_message {
            None => error,
            Some(_) => CliError::failed(error),
        })
    }

    async fn go_forward(&self, interrupts: &mut Interrupts) -> Result<(), CliError> {
        let interrupted_twice = async {
            interrupts.next().await;
            eprintln!("The switch is committed and goes on. Interrupt again to stop watching it.");
            interrupts.next().await;
        };
        let finished = tokio::select! {
            finished = self.finish() => finished,
            () = interrupted_twice => Err(CliError::failed("interrupted")),
        };
        finished.map_err(|error| match error {
            CliError::Differs(_) => error,
            _ => CliError::Failed(format!(
                "The switch is committed, but not checked: {error}. Run the command again."
            )),
        })
    }

    /// The phases after the commit point.
    async fn finish(&self) -> Result<(), CliError> {
        // Producers that come back get the time to show it.
        let watched = tokio::time::sleep(self.quiet_period);
        let progress = Progress::new("partitions STOPPED");
        let count = patiently(STEP_LIMIT, async || {
            let rows = self.rows().await?;
            let left: Vec<_> = rows.iter().filter(|row| row.state != "STOPPED").collect();
            progress
                .of(rows.len() as u64)
                .set((rows.len() - left.len()) as u64);
            left.first().map_or(Ok(rows.len()), |it| {
                Err(CliError::Failed(format!(
                    "{}-{} is {}",
                    it.topic, it.partition, it.state
                )))
            })
        })
        .await?;
        drop(progress);
        let text = format!("{count} partition(s) take writes here");
        self.phases
            .done("writable", &text, json!({"partitions": count}));
        verbs::remove_stored_patterns(self.destination, self.mirror, self.options).await;
        watched.await;
        patiently(STEP_LIMIT, async || self.check_tails().await).await
    }

    async fn check_tails(&self) -> Result<(), CliError> {
        let topics: Vec<String> = self.topics.iter().cloned().collect();
        let verified = verify::tails(self.destination, self.mirror, &topics).await?;
        verified.outcome()?;
        let copied = verified.partitions.iter();
        let copied: BTreeMap<_, _> = copied
            .map(|it| ((it.topic.to_string(), it.partition_index), it.end_offset))
            .collect();
        let mut late = Vec::new();
        for (key, (end, _)) in self.source_ends().await.map_err(CliError::failed)?.0 {
            // Of a partition that the source has got since, nothing is here.
            let from = copied.get(&key).copied().unwrap_or(0);
            if end > from {
                late.push((key.0, key.1, from, end - 1));
            }
        }
        let unchecked: i64 = verified
            .partitions
            .iter()
            .map(|it| it.unchecked_records)
            .sum();
        let text = match late.len() {
            0 if unchecked > 0 => format!(
                "no difference in the tails, but {unchecked} compacted record(s) could not be \
                 compared; the source has no newer records"
            ),
            0 => "the tails are equal, and the source has nothing behind them".to_owned(),
            count => format!("{count} partition(s) have records at the source that are not here"),
        };
        let ranges = late.iter().map(|(topic, partition, first, last)| {
            json!({"topic": topic, "partition": partition, "first": first, "last": last})
        });
        let figures = json!({"tails": verified.json(), "late": ranges.collect::<Vec<_>>()});
        self.phases.done("verify", &text, figures);
        if late.is_empty() {
            return Ok(());
        }
        let rows = late.into_iter().map(|(topic, partition, first, last)| {
            [
                topic,
                partition.to_string(),
                first.to_string(),
                last.to_string(),
            ]
        });
        Err(CliError::Differs(format!(
            "{}These offsets are only at the source. Stop their producers, and produce the records \
             here again.",
            table::table(["TOPIC", "PARTITION", "FIRST", "LAST"], rows)
        )))
    }

    async fn lift(mut self) -> Result<(), CliError> {
        if !self.options.topics.is_empty() {
            let rows = chosen(self.options, self.destination, self.mirror).await?;
            self.topics = rows.into_iter().map(|row| row.topic).collect();
        }
        let answer = self
            .send(&self.control, LIFT)
            .await
            .map_err(CliError::failed)?;
        if let Some(why) = answer.fence_message {
            return Err(CliError::Failed(still_fenced(&why)));
        }
        let text = format!(
            "mirror {} has no fence on these topics any more",
            self.mirror
        );
        self.phases.done("lift", &text, json!({}));
        Ok(())
    }
}

fn still_fenced(why: &str) -> String {
    format!("the source may still be fenced, and the brokers keep trying to lift that: {why}")
}
