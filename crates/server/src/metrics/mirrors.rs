//! The names of the metrics of mirrors. Not here: their figures (`MirrorService::metrics`).

use std::cmp::Reverse;

use tarn_mirror::service::MirrorService;
use tarn_mirror::service::check::{CheckStatus, LastCheck};
use tarn_mirror::service::metrics::{Lag, MirrorMetrics, MirroringMetrics};
use tarn_mirror::verify::Verification;
use tarn_mirror::{ArchiveMetrics, GroupSyncStats};

use super::scrape::{Metric, Scrape, Value, counter, gauge, histogram, labels, seconds};

#[rustfmt::skip]
const STATES: &[Metric<usize>] = &[
    gauge("tarn_mirror_partitions", |count| (*count).into(),
        "Number of mirror partitions in each state, without those of excluded topics."),
];

#[rustfmt::skip]
const LAGS: &[Metric<Lag>] = &[
    gauge("tarn_mirror_lag_records", |lag| or_nan(lag.records),
        "Total lag behind the source, in offsets."),
    gauge("tarn_mirror_max_lag_records", |lag| or_nan(lag.records_max),
        "Largest lag of any partition, in offsets."),
    gauge("tarn_mirror_lag_bytes", |lag| or_nan(lag.bytes), "Estimated total lag, in bytes."),
    gauge("tarn_mirror_lag_seconds", |lag| or_nan(lag.ms.map(seconds)),
        "Age of the oldest record not yet mirrored, which is the current RPO. 0 if caught up."),
];

#[rustfmt::skip]
const TOPICS: &[Metric<Lag>] = &[
    gauge("tarn_mirror_topic_lag_records", |lag| or_nan(lag.records),
        "Lag of a topic, in offsets."),
    gauge("tarn_mirror_topic_lag_bytes", |lag| or_nan(lag.bytes),
        "Estimated lag of a topic, in bytes."),
    gauge("tarn_mirror_topic_lag_seconds", |lag| or_nan(lag.ms.map(seconds)),
        "Age of the topic's oldest record not yet mirrored."),
];

#[rustfmt::skip]
const OMITTED: &[Metric<usize>] = &[
    gauge("tarn_mirror_topics_omitted", |count| (*count).into(),
        "Topics without lag series because of metrics.max.topics."),
];

#[rustfmt::skip]
const MIRRORS: &[Metric<MirrorMetrics>] = &[
    gauge("tarn_mirror_lag_unknown_partitions", |m| m.lag_unknown.into(),
        "MIRRORING partitions whose source end offset is unknown."),
    gauge("tarn_mirror_throttled_partitions", |m| m.throttled.into(),
        "Lagging partitions that are held back by a throttle on the destination."),
    gauge("tarn_mirror_missing_topics", |m| m.missing_topics.into(),
        "Topics that were added but do not exist on the destination yet. Same on every broker."),
    gauge("tarn_mirror_split_brain_partitions", |m| m.split_brain.into(),
        "Failed-over partitions whose source log grew in the last 10 minutes."),
    gauge("tarn_mirror_source_reachable", |m| m.source_reachable.into(),
        "0 if no source broker is reachable. Absent while there is nothing to mirror."),
    gauge("tarn_mirror_last_fetch_age_seconds", |m| m.last_fetch_age_ms.map(seconds).into(),
        "Longest time since any partition's last successful Fetch response."),
    counter("tarn_mirror_fetch_responses_total", |m| m.fetch.responses.get().into(),
        "Fetch responses received from the source, including empty ones."),
    counter("tarn_mirror_fetch_errors_total", |m| m.fetch.errors.get().into(),
        "Times that a fetcher failed to connect or lost its connection."),
    counter("tarn_mirror_copied_bytes_total", |m| m.fetch.bytes.get().into(),
        "Bytes of record batches mirrored from the source."),
    counter("tarn_mirror_discarded_bytes_total", |m| m.fetch.discarded_bytes.get().into(),
        "Bytes that extra connections received twice or as partial batches."),
    counter("tarn_mirror_skipped_offsets_total", |m| m.fetch.skipped.offsets.get().into(),
        "Offsets that the source deleted before they were mirrored."),
    gauge("tarn_mirror_last_skip_timestamp_seconds",
        |m| m.fetch.skipped.last_ms().map(seconds).into(), "Time when offsets were last skipped."),
    counter("tarn_mirror_truncated_offsets_total", |m| m.fetch.truncated.offsets.get().into(),
        "Offsets truncated on the destination by a failback or an unclean election at the source."),
    gauge("tarn_mirror_last_truncation_timestamp_seconds",
        |m| m.fetch.truncated.last_ms().map(seconds).into(), "Time of the last truncation."),
    counter("tarn_mirror_full_copies_total", |m| m.fetch.full_copies.get().into(),
        "Truncations that emptied a partition, so that it is mirrored again in full."),
    histogram("tarn_mirror_refresh_duration_seconds", |m| (&m.refresh.durations).into(),
        "Duration of each refresh of topics, configs and ACLs."),
    counter("tarn_mirror_topic_metadata_refresh_errors_total",
        |m| m.refresh.metadata_errors.get().into(),
        "Refreshes that failed to get source metadata for some or all topics."),
    counter("tarn_mirror_topic_config_sync_errors_total", |m| m.refresh.config_errors.get().into(),
        "Refreshes that failed to sync a topic's configs."),
    counter("tarn_mirror_acl_sync_errors_total", |m| m.refresh.acl_errors.get().into(),
        "Refreshes that failed to sync an ACL."),
    gauge("tarn_mirror_tls_certificate_expiry_timestamp_seconds",
        |m| m.certificate_expires_at_secs.into(),
        "Expiry time of the client certificate on the newest source connection."),
];

#[rustfmt::skip]
const PROBLEMS: &[Metric<usize>] = &[
    gauge("tarn_mirror_problems", |count| (*count).into(),
        "Current problems by kind: refresh, topic, configs, join, quota, acl, group, repair \
         (compacted partitions that are waiting for repair), undo (topics whose undo has not \
         finished), failback (unfinished for over a day), and fence (not lifted after its \
         release, or of a deleted topic)."),
];

#[rustfmt::skip]
const GROUPS: &[Metric<GroupSyncStats>] = &[
    counter("tarn_mirror_group_syncs_total", |g| g.rounds.into(),
        "Consumer group offset sync rounds."),
    counter("tarn_mirror_consumer_group_offset_sync_errors_total", |g| g.failed_rounds.into(),
        "Group offset sync rounds that were incomplete."),
    gauge("tarn_mirror_group_sync_failing", |g| g.is_failing.into(),
        "1 if the last group offset sync was incomplete."),
    counter("tarn_mirror_group_offsets_written_total", |g| g.offsets_written.into(),
        "Group offsets written to the destination by the sync."),
    gauge("tarn_mirror_groups", |g| g.groups.into(), "Number of groups in the last sync."),
    gauge("tarn_mirror_skipped_groups", |g| g.skipped_groups.into(),
        "Groups that the last sync skipped. tarn mirror status --groups shows why."),
    gauge("tarn_mirror_group_offsets_held_back", |g| g.offsets_held_back.into(),
        "Group offsets that the last sync held below the source's committed offset."),
    gauge("tarn_mirror_last_group_sync_duration_seconds", |g| seconds(g.last_round_ms).into(),
        "Duration of the last group offset sync."),
    gauge("tarn_mirror_last_group_sync_timestamp_seconds",
        |g| g.last_complete_ms.map(seconds).into(), "End time of the last complete group offset \
            sync."),
];

#[rustfmt::skip]
const VERIFY: &[Metric<Verification>] = &[
    counter("tarn_mirror_verify_rounds_total", |v| v.rounds_total.into(),
        "Continuous verification rounds."),
    counter("tarn_mirror_verified_bytes_total", |v| v.bytes_total.into(),
        "Bytes that continuous verification found identical to the source."),
    gauge("tarn_mirror_verify_different_partitions", |v| v.different_partitions.into(),
        "Partitions that are known to differ from the source."),
    gauge("tarn_mirror_verify_incomplete_partitions", |v| v.incomplete_partitions.into(),
        "Partitions that the last verification round could not compare."),
    gauge("tarn_mirror_last_verified_timestamp_seconds", |v| v.last_equal_ms.map(seconds).into(),
        "End time of the last round whose samples or whole logs matched, without an error."),
];

#[rustfmt::skip]
const ARCHIVE: &[Metric<ArchiveMetrics>] = &[
    gauge("tarn_mirror_archive_local_bytes", |a| a.local_bytes.into(),
        "Disk space of the archive on this broker."),
    gauge("tarn_mirror_archive_bucket_bytes", |a| a.bucket_bytes.into(),
        "Size in the bucket of the partitions that this broker leads."),
    gauge("tarn_mirror_archive_oldest_point_timestamp_seconds",
        |a| a.oldest_point_ms.map(seconds).into(),
        "Time of the oldest restore point of which this broker has discarded nothing."),
    gauge("tarn_mirror_archive_newest_point_timestamp_seconds",
        |a| a.newest_point_ms.map(seconds).into(),
        "Time of the newest restore point. Absent while there is nothing to mirror."),
    gauge("tarn_mirror_archive_upload_lag_seconds",
        |a| a.upload_lag.map(|it| it.as_secs_f64()).into(),
        "Age of the oldest change that is not in the bucket yet."),
    gauge("tarn_mirror_archive_failing_uploads", |a| a.failing_uploads.into(),
        "Partitions whose last upload failed."),
    gauge("tarn_mirror_archive_discard_pending", |a| a.has_pending_discard.into(),
        "1 if a changed bound or clock will discard restore points when the grace period ends."),
    gauge("tarn_mirror_last_unusual_deletion_timestamp_seconds",
        |a| a.deletion_ms.map(seconds).into(),
        "Time when the source last deleted records that its retention would have kept."),
];

#[rustfmt::skip]
const CHECK: &[Metric<LastCheck>] = &[
    gauge("tarn_mirror_ready", |c| c.items.iter().all(|it| it.1 <= CheckStatus::Warn).into(),
        "1 if no item of the last readiness check failed or was unknown."),
    gauge("tarn_mirror_last_check_timestamp_seconds", |c| seconds(c.at_ms).into(),
        "Time of the last readiness check."),
];

#[rustfmt::skip]
const CHECK_ITEMS: &[Metric<bool>] = &[
    gauge("tarn_mirror_check_status", |is_current| (*is_current).into(),
        "1 for the status of each item in the last readiness check: pass, warn, fail or unknown."),
];

#[rustfmt::skip]
const BROKER: &[Metric<MirroringMetrics>] = &[
    counter("tarn_mirror_epoch_bumps_total", |all| all.epoch_bumps.into(),
        "Leader epoch bump requests that the controller accepted."),
    counter("tarn_mirror_dropped_events_total", |all| all.dropped_events.into(),
        "Events dropped from the mirror history because its queue was full."),
    counter("tarn_mirror_withheld_topic_creations_total", |all| all.withheld_creations.into(),
        "Automatic topic creations that were withheld because a mirror reserves the name."),
    gauge("tarn_mirror_kept_cuts", |all| all.kept_cuts.into(),
        "Saved truncations on this broker. tarn mirror truncated list shows them."),
    gauge("tarn_mirror_kept_cut_bytes", |all| all.kept_cut_bytes.into(),
        "Size of the saved truncated records on this broker."),
];

#[rustfmt::skip]
const TASKS: &[Metric<usize>] = &[
    gauge("tarn_mirror_tasks", |count| (*count).into(),
        "Background tasks of mirroring in each state: active, idle or failing."),
];

/// An unknown lag is not left out: a sum over brokers would then take it for 0.
fn or_nan(known: Option<impl Into<Value>>) -> Value {
    known.map_or(Value::Number(f64::NAN), Into::into)
}

fn collect_checks(scrape: &mut Scrape, mirrors: &[MirrorMetrics]) {
    let checks = || {
        mirrors
            .iter()
            .filter_map(|m| Some((&m.name, m.check.as_ref()?)))
    };
    scrape.add(
        CHECK,
        checks().map(|(name, c)| (labels([("mirror", name)]), c)),
    );
    let items = checks().flat_map(|(name, c)| c.items.iter().map(move |item| (name, item)));
    let statuses = items.flat_map(|(name, (item, current))| {
        CheckStatus::ALL.map(|status| {
            let pairs = [
                ("mirror", &**name),
                ("item", item),
                ("status", status.name()),
            ];
            (labels(pairs), status == *current)
        })
    });
    scrape.add(CHECK_ITEMS, statuses);
}

pub(super) fn collect(scrape: &mut Scrape, service: &MirrorService, topics_max: usize) {
    let mut all = service.metrics();
    for mirror in &mut all.mirrors {
        // Unknown lags come last: they have a count, and must not hide the largest known one.
        mirror.topics.sort_by_key(|(_, lag)| Reverse(lag.ms));
    }
    let mirrors = || all.mirrors.iter();
    let of = |m: &MirrorMetrics| labels([("mirror", &m.name)]);
    let with = |m: &MirrorMetrics, name, value: &str| labels([("mirror", &m.name), (name, value)]);
    let states = mirrors().flat_map(|m| {
        let states = m.states.iter();
        states.map(move |(state, count)| (with(m, "state", state.name()), count))
    });
    scrape.add(STATES, states);
    scrape.add(LAGS, mirrors().filter_map(|m| Some((of(m), m.lag?))));
    let topics = mirrors().flat_map(|m| {
        let topics = m.topics.iter().take(topics_max);
        topics.map(move |(topic, lag)| (with(m, "topic", topic), lag))
    });
    scrape.add(TOPICS, topics);
    let omitted = mirrors().map(|m| (of(m), m.topics.len().saturating_sub(topics_max)));
    scrape.add(OMITTED, omitted);
    scrape.add(MIRRORS, mirrors().map(|m| (of(m), m)));
    let problems = mirrors().flat_map(|m| {
        let problems = m.problems.iter();
        problems.map(move |(kind, count)| (with(m, "kind", kind), count))
    });
    scrape.add(PROBLEMS, problems);
    scrape.add(GROUPS, mirrors().filter_map(|m| Some((of(m), m.groups?))));
    scrape.add(ARCHIVE, mirrors().filter_map(|m| Some((of(m), m.archive?))));
    collect_checks(scrape, &all.mirrors);
    let verified = service.verifications().into_iter();
    scrape.add(
        VERIFY,
        verified.map(|(name, v)| (labels([("mirror", &name)]), v)),
    );
    let tasks = all
        .tasks
        .iter()
        .map(|((task, state), count)| (labels([("task", task), ("state", state.name())]), count));
    scrape.add(TASKS, tasks);
    scrape.add_one(BROKER, &all);
}
