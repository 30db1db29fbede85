//! What a failover means for applications that store their position outside a consumer group.

use tarn_mirror_model::config::applications::{SCHEMA_TOPICS, flink_subtask};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::words::count;

use crate::action::TopicChange;
use crate::consistent::{ApplicationEffects, Consistency, some_of};
use crate::format::utc_ms;
use crate::loss::Loss;

/// Whether a report precedes its failover, so that the options can still be changed.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    Preview,
    Result,
}

impl ApplicationEffects {
    fn warnings(&self, is_consistent: bool) -> Vec<String> {
        let checkpoint = self.safe_checkpoint_ms.map(|time_ms| {
            format!(
                "Restore each job of mirror.transactions.two.phase.ids from its newest checkpoint \
                 that completed before {}. An older one repeats output, and a newer one may fail \
                 or lose output",
                utc_ms(time_ms)
            )
        });
        let prepared = (!self.prepared_ids.is_empty()).then(|| {
            format!(
                "The transactions of these ids stay open until their job is restored or they time \
                 out, and read_committed consumers wait for them: {}",
                some_of(&self.prepared_ids)
            )
        });
        let aborted = (!self.aborted_ids.is_empty()).then(|| {
            let has_flink = (self.aborted_ids.iter()).any(|id| flink_subtask(id).is_some());
            let advice = match has_flink && checkpoint.is_none() {
                true => {
                    ". A Flink job fails if its checkpoint has one of them; restore the \
                     checkpoint before it"
                }
                false => "",
            };
            let ids = some_of(&self.aborted_ids);
            format!("The failover aborts the transactions of these ids: {ids}{advice}")
        });
        let offsets = self.offsets_ahead.iter().map(|topic| {
            let option = match is_consistent {
                true => "",
                false => ". A failover with --consistent moves the topic back instead",
            };
            format!(
                "Topic {topic} may have source offsets whose output is lost, so connectors can \
                 skip input. Stop each source connector and rewind it with PATCH or DELETE \
                 /connectors/NAME/offsets{option}"
            )
        });
        let transactions = [checkpoint, prepared, aborted].into_iter().flatten();
        transactions.chain(offsets).collect()
    }
}

/// A registry can have written to its topic after the source's last response, whatever the lag.
fn schema_warning(loss: &Loss, topic: &str) -> Option<String> {
    let mut rows = loss
        .partitions()
        .filter(|row| row.topic == topic)
        .peekable();
    rows.peek()?;
    let verb = match rows.find(|row| row.lost != Some(0) || !row.exact)?.lost {
        Some(1..) => "loses",
        _ => "may lose",
    };
    Some(format!(
        "Topic {topic} {verb} records. The registry can then give out a schema ID again, and \
         copied records resolve to the wrong schema. Move its next ID ahead before anything \
         registers a schema"
    ))
}

/// The offsets that are skipped. A partition that has failed over knows what was decided.
fn offset_gap(loss: &Loss, change: &TopicChange) -> i32 {
    let failed_over = loss
        .partitions()
        .filter(|it| it.failed_over_at_ms.is_some());
    let decided = failed_over.map(|row| row.offset_gap).min();
    let planned = change.offset_gap.or(loss.default_offset_gap);
    decided.or(planned).unwrap_or(0)
}

fn reuse_warning(loss: &Loss, gap: i32, stage: Stage) -> Option<String> {
    let consequence = "New records can reuse the offsets of lost ones. Flink, Spark and other \
                       applications that store offsets outside Kafka then skip them";
    let most_lost = loss.partitions().filter_map(|row| row.lost).max();
    if gap > 0 {
        let lost = most_lost.filter(|lost| *lost > i64::from(gap))?;
        let lost = count(lost, "offset");
        return Some(format!(
            "A partition loses {lost}, which is more than the offset gap. {consequence}"
        ));
    }
    let advice = match stage {
        Stage::Preview => {
            "To prevent that, add --offset-gap 1000000 now; it cannot be added after the failover"
        }
        Stage::Result => "Rewind stored offsets that are above LOCAL-END",
    };
    // An application can have read records that the source never reported to the mirror.
    let may_lose = loss
        .partitions()
        .any(|row| row.lost != Some(0) || !row.exact);
    may_lose.then(|| format!("{consequence}. {advice}"))
}

/// Adds the notes and warnings about these applications to the report of a failover.
pub(crate) fn explain(
    loss: &mut Loss,
    change: &TopicChange,
    point: Option<&Consistency>,
    stage: Stage,
) {
    let effects = point.and_then(|it| it.applications.as_ref());
    let applied = point.filter(|_| change.consistent && change.offset_gap.is_none());
    let consumer_gap = applied.map_or(0, |it| it.consumer_gap);
    let gap = offset_gap(loss, change).max(consumer_gap);
    let mut warnings = effects.map_or(Vec::new(), |it| it.warnings(change.consistent));
    warnings.extend(
        SCHEMA_TOPICS
            .iter()
            .filter_map(|it| schema_warning(loss, it)),
    );
    loss.offset_gap = gap;
    // A gap for running consumers covers only the truncated offsets, and not the other lost ones.
    let decided_gap = if consumer_gap > 0 { 0 } else { gap };
    loss.reuse_warning = reuse_warning(loss, decided_gap, stage);
    warnings.extend(loss.reuse_warning.clone());
    if let Some(requested) = change.offset_gap.filter(|requested| *requested != gap) {
        warnings.push(format!(
            "Topics have failed over with an offset gap of {gap}, not {requested}"
        ));
    }
    if gap > 0 {
        let skipped = count(gap, "offset");
        let note =
            format!("Each partition skips {skipped} after the end of the copy. They are not lost.");
        loss.notes.insert(note);
    }
    let finding = |text| Finding::warning(FindingKind::Application, text);
    loss.findings.extend(warnings.into_iter().map(finding));
}
