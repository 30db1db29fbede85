//! DescribeMirrorLoss: what a failover would lose now, or has lost, of the partitions that this
//! broker leads. Not here: those of other brokers; the tool asks each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_metadata::Membership;
use tarn_security::acl::{Operation, Resource};
use tarn_wire::Str;
use tarn_wire::messages::describe_mirror_loss_response::FailoverFinding;
use tarn_wire::messages::{DescribeMirrorLossRequest, DescribeMirrorLossResponse};

use super::known::{Known, merge};
use super::table::{self, Row};
use super::{Led, led, load, log_of, missing, rounds, take_progress};
use crate::access::need;
use crate::error::MirrorError;
use crate::findings::{Finding, FindingKind, MISSING_STATE};
use crate::history::topics::unavailable;
use crate::lifecycle::Tools;
use crate::revision::Caller;
use crate::service::MirrorService;
use crate::service::own::OwnRequest;
use crate::state::MirrorState;
use crate::stop_point;
use crate::transition::PartitionRecord;

/// Longest wait for the source that a caller can ask for.
const SOURCE_WAIT_MS_MAX: i32 = 10_000;
/// Stored ends and groups are waited for as long as the source, and at least this long.
const PEERS_WAIT_MIN: Duration = Duration::from_millis(300);

impl OwnRequest for DescribeMirrorLossRequest {
    async fn serve(
        self,
        service: &MirrorService,
        caller: &Caller,
    ) -> Result<DescribeMirrorLossResponse, MirrorError> {
        let (tools, mirror) = (&service.tools, &self.mirror_name);
        need(
            &caller.rights,
            Operation::Describe,
            Resource::mirror(mirror),
        )?;
        let image = tools.metadata.image();
        if image.mirror(mirror).is_none_or(|config| config.is_empty()) {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let names: BTreeSet<_> = self.topics.iter().collect();
        let is_chosen = |it: &Membership| {
            it.mirror == *mirror && (names.is_empty() || names.contains(&it.topic))
        };
        let wait = Duration::from_millis(self.source_wait_ms.clamp(0, SOURCE_WAIT_MS_MAX) as u64);
        let table = async {
            match self.findings_only {
                true => DescribeMirrorLossResponse::default(),
                false => service.loss_table(mirror, &is_chosen, wait).await,
            }
        };
        let unjoined = missing::topics(tools, &service.refresher, mirror, wait);
        let (mut answer, unjoined) = tokio::join!(table, unjoined);
        table::hide_groups(&mut answer, &caller.rights);
        answer.findings = findings(service, caller, mirror, &unjoined);
        Ok(answer)
    }
}

/// Covers all topics of the mirror; the tool selects.
fn findings(
    service: &MirrorService,
    caller: &Caller,
    mirror: &Str,
    unjoined: &[Str],
) -> Vec<FailoverFinding> {
    let notices = service.notices(mirror).into_iter();
    let mut all: Vec<_> = notices
        .filter_map(|it| Finding::of_notice(&it.kind, &it.item, &it.text))
        .collect();
    let explained = all.iter().filter(|it| it.kind == FindingKind::Join);
    let explained: BTreeSet<Str> = explained.filter_map(|it| it.topic.clone()).collect();
    let new = unjoined.iter().filter(|it| !explained.contains(*it));
    all.extend(new.map(|topic| Finding::unjoined(topic, "it has not been discovered yet")));
    let image = service.tools.metadata.image();
    all.extend(service.access_findings(&caller.rights, image.members_of(mirror).map(|it| it.0)));
    all.into_iter().map(Into::into).collect()
}

impl MirrorService {
    async fn loss_table(
        &self,
        mirror: &Str,
        is_chosen: &(dyn Fn(&Membership) -> bool + Sync),
        wait: Duration,
    ) -> DescribeMirrorLossResponse {
        let (tools, image) = (&self.tools, self.tools.metadata.image());
        let led = led(tools, &image, is_chosen);
        let (fresh, loaded) = tokio::join!(
            rounds::ask_source(tools, &self.refresher, &led, wait),
            tokio::time::timeout(wait.max(PEERS_WAIT_MIN), load(tools, &led)),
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
            let (row, known) = row(tools, it, records.get(&it.partition.key()), fresh);
            rows.extend(missing::with_rows(&image, &it.partition, &known, row));
        }
        // The final sync of a failover uses the same connections, and must not wait behind this.
        if !wait.is_zero()
            || rows.iter().all(|(_, row)| {
                row.state == MirrorState::Stopped.name() || row.state == MISSING_STATE
            })
        {
            table::add_groups(tools, &mut rows, wait.max(PEERS_WAIT_MIN)).await;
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
        let mut answer = table::table(&rows, counts.collect(), (tools.clock)());
        if let Err(error) = fresh {
            answer
                .notes
                .push(format!("The source did not answer: {error}").into());
        }
        if let Err(error) = loaded.unwrap_or_else(|_| Err(unavailable("no answer in time"))) {
            answer
                .notes
                .push(format!("Stored source ends cannot be read now: {error}").into());
        }
        answer
    }
}

fn row(
    tools: &Tools,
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
    take_progress(tools, partition);
    let log = log_of(tools, partition);
    let local_end = log.as_ref().zip(record).map_or(-1, |(log, record)| {
        let mirrored = match state {
            Stopped => record.last_mirror_offset,
            // An earlier leader may have appended markers.
            Stopping if tools.data.progress(partition).is_none() => None,
            _ => stop_point::decide(record, None, log.log_end_offset()).last_mirror_offset,
        };
        mirrored.unwrap_or(-1)
    });
    let open = log
        .filter(|_| state != Stopped)
        .map(|log| log.open_transactions().len() as i32);
    let mut known = tools.losses.known(partition);
    if let Some(fresh) = fresh {
        merge(&mut known, fresh, (tools.clock)());
    }
    if led.has_failed_over(&known) {
        // What is kept of a failover does not follow the source any more.
        return (table::failover_row(&known, state), known);
    }
    tools.losses.learn(partition, &known);
    let row = Row {
        open_transactions: open.unwrap_or(-1),
        ..table::row(&known, state, local_end)
    };
    (row, known)
}
