//! What a failover would lose now, or has lost, of the partitions that this broker leads. The tool
//! asks each broker.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_metadata::{DesiredState, Membership};
use tarn_mirror_control::commands::consistent;
use tarn_mirror_control::error::unavailable;
use tarn_mirror_model::findings::MISSING_STATE;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::stop_point;
use tarn_mirror_model::transition::PartitionRecord;
use tarn_mirror_source::seam::{Reachability, SourceError};
use tarn_security::acl::Rights;
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorLossResponse;

use super::known::{Known, merge};
use super::table::{self, Row};
use super::{Led, Losses, led, load, log_of, missing, rounds, take_progress};

/// Stored ends and groups are waited for as long as the source, and at least this long.
const PEERS_WAIT_MIN: Duration = Duration::from_millis(300);

const MINORITY_NOTE: &str = "Most source brokers do not respond. They may have elected new \
                             leaders, and accepted records that this report does not count";

impl Losses {
    /// The included topics that have not joined the mirror; see [`missing::topics`].
    pub(crate) async fn unjoined_topics(&self, mirror: &str, wait: Duration) -> Vec<Str> {
        missing::topics(self, mirror, wait).await
    }

    /// The loss table of the chosen topics. Waits for the source for at most `wait`.
    pub(crate) async fn table(
        &self,
        mirror: &Str,
        is_chosen: &(dyn Fn(&Membership) -> bool + Sync),
        rights: &Rights,
        wait: Duration,
    ) -> DescribeMirrorLossResponse {
        let (losses, image) = (self, self.broker.image());
        let led = led(losses, &image, is_chosen);
        let ((), fresh, loaded) = tokio::join!(
            self.source_health.probe(mirror, wait),
            fresh_ends(losses, &led, wait),
            tokio::time::timeout(wait.max(PEERS_WAIT_MIN), load(losses, &led)),
        );
        let statuses = self.life.statuses(mirror).into_iter();
        let records: BTreeMap<_, _> = statuses
            .filter_map(|it| Some((it.partition.key(), it.record?)))
            .collect();
        let mut rows = Vec::new();
        for it in &led {
            let fresh = fresh
                .as_ref()
                .ok()
                .and_then(|fresh| fresh.get(&it.partition));
            let (row, known) = row(losses, it, records.get(&it.partition.key()), fresh);
            rows.extend(missing::with_rows(&image, &it.partition, &known, row));
        }
        // The final sync of a failover uses the same connections, and must not wait behind this.
        let mut skipped = None;
        if !wait.is_zero()
            || rows.iter().all(|(_, row)| {
                row.state == MirrorState::Stopped.name() || row.state == MISSING_STATE
            })
        {
            let found = table::add_groups(losses, &mut rows, wait.max(PEERS_WAIT_MIN)).await;
            skipped = found.and_then(|found| table::skipped_note(losses, &rows, &found, rights));
        }
        let members = image
            .members_of(mirror)
            .filter(|(_, member)| is_chosen(member));
        let counts = members.map(|(name, member)| {
            let topic = image.topic_by_id(&member.topic_id);
            (
                name.clone(),
                topic.map_or(0, |topic| topic.partition_count()),
            )
        });
        let mut answer = table::table(&rows, counts.collect(), losses.broker.now_ms());
        answer.notes.extend(skipped);
        answer.notes.extend(minority_note(losses, mirror));
        if let Err(error) = fresh {
            let source = losses.refresher.source(mirror);
            let reachability = source.map_or(Reachability::Untried, |source| source.reachability());
            let note = reachability.failure_rule().loss_note;
            answer.notes.push(format!("{note}: {error}").into());
        }
        if let Err(error) = loaded.unwrap_or_else(|_| Err(unavailable("the request timed out"))) {
            answer
                .notes
                .push(format!("Cannot read the stored source end offsets: {error}").into());
        }
        answer
    }
}

fn minority_note(losses: &Losses, mirror: &str) -> Option<Str> {
    let source = losses.refresher.source(mirror)?;
    let is_partly_up = source.is_minority() && source.reachability() == Reachability::Reachable;
    is_partly_up.then(|| Str::from_static(MINORITY_NOTE))
}

/// The source's ends. One that is dated after a failover makes its loss exact, so it keeps the
/// previous date unless its leader is confirmed. It can then only raise the lower bound.
async fn fresh_ends(
    losses: &Losses,
    led: &[Led],
    wait: Duration,
) -> Result<BTreeMap<MirrorPartition, Known>, SourceError> {
    let is_removed = |led: &&Led| led.member.desired == DesiredState::Stopped;
    let removed = Vec::from_iter(led.iter().filter(is_removed).cloned());
    if removed.is_empty() || rounds::confirm_leaders(losses, &removed, wait / 2).await {
        return rounds::ask_source(losses, led, wait).await;
    }
    let mut ends = rounds::ask_source(losses, led, wait / 2).await?;
    for Led { partition, .. } in &removed {
        if let Some(end) = ends.get_mut(partition) {
            end.source_end_at_ms = losses.known(partition).source_end_at_ms;
        }
    }
    Ok(ends)
}

fn row(
    losses: &Losses,
    led: &Led,
    record: Option<&PartitionRecord>,
    fresh: Option<&Known>,
) -> (Row, Known) {
    use MirrorState::{Stopped, Stopping, Unknown};
    let partition = &led.partition;
    let state = match led.member.stopped {
        true => Stopped,
        false => record.map_or(Unknown, |record| record.state),
    };
    // In this order: the source's end is not newer than the log's, and a failover that has
    // appended its markers by then has left its note.
    take_progress(losses, partition);
    let log = log_of(losses, partition);
    let local_end = log.as_ref().zip(record).map_or(-1, |(log, record)| {
        let mirrored = match state {
            Stopped => record.last_mirror_offset,
            // An earlier leader may have appended markers.
            Stopping if losses.data.progress(partition).is_none() => None,
            _ => stop_point::decide(record, None, log.log_end_offset()).last_mirror_offset,
        };
        mirrored.unwrap_or(-1)
    });
    let open = log
        .filter(|_| state != Stopped)
        .map(|log| log.open_transactions().len() as i32);
    let mut known = losses.known(partition);
    if let Some(fresh) = fresh {
        merge(&mut known, fresh, losses.broker.now_ms());
    }
    if led.has_failed_over(&known) {
        // What is kept of a failover does not follow the source any more.
        let image = losses.broker.image();
        let point = consistent::point(&image, partition.key());
        let row = Row {
            offset_gap: led.member.offset_gap,
            spanning_transactions: super::spanning::describe(&known),
            prepared_transactions: point.map_or(0, |it| it.prepared.len() as i32),
            ..table::failover_row(&known, state)
        };
        return (row, known);
    }
    losses.learn(partition, &known);
    let row = Row {
        open_transactions: open.unwrap_or(-1),
        ..table::row(&known, state, local_end)
    };
    (row, known)
}
