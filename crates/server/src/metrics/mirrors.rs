//! The names of the metrics of mirrors. Not here: their figures (`MirrorService::metrics`).

use std::cmp::Reverse;

use tarn_mirror::GroupSyncStats;
use tarn_mirror::service::MirrorService;
use tarn_mirror::service::metrics::{Lag, MirrorMetrics, MirroringMetrics};
use tarn_mirror::verify::Verification;

use super::scrape::{Metric, Scrape, Value, counter, gauge, histogram, labels, seconds};

#[rustfmt::skip]
const STATES: &[Metric<usize>] = &[
    gauge("tarn_mirror_partitions", |count| (*count).into(), "Partitions in each state."),
];

#[rustfmt::skip]
const LAGS: &[Metric<Lag>] = &[
    gauge("tarn_mirror_lag_records", |lag| or_nan(lag.records),
        "Offsets that the source has and this broker lacks."),
    gauge("tarn_mirror_max_lag_records", |lag| or_nan(lag.records_max),
        "Offsets that the partition lacks which lacks most."),
    gauge("tarn_mirror_lag_bytes", |lag| or_nan(lag.bytes), "Bytes that are missing, estimated."),
    gauge("tarn_mirror_lag_seconds", |lag| or_nan(lag.ms.map(seconds)),
        "Age of the oldest record that is missing; 0 when none is."),
];

#[rustfmt::skip]
const TOPICS: &[Metric<Lag>] = &[
    gauge("tarn_mirror_topic_lag_records", |lag| or_nan(lag.records),
        "Offsets of a topic that are missing."),
    gauge("tarn_mirror_topic_lag_bytes", |lag| or_nan(lag.bytes),
        "Bytes of a topic that are missing, estimated."),
    gauge("tarn_mirror_topic_lag_seconds", |lag| or_nan(lag.ms.map(seconds)),
        "Age of the oldest record of a topic that is missing."),
];

#[rustfmt::skip]
const OMITTED: &[Metric<usize>] = &[
    gauge("tarn_mirror_topics_omitted", |count| (*count).into(),
        "Topics without series of their lag, because of metrics.max.topics."),
];

#[rustfmt::skip]
const MIRRORS: &[Metric<MirrorMetrics>] = &[
    gauge("tarn_mirror_lag_unknown_partitions", |m| m.lag_unknown.into(),
        "Partitions that are MIRRORING and whose end the source does not tell."),
    gauge("tarn_mirror_throttled_partitions", |m| m.throttled.into(),
        "Partitions that are behind and wait for a throttle of this cluster."),
    gauge("tarn_mirror_missing_topics", |m| m.missing_topics.into(),
        "Topics that were added and do not exist here yet; the same on every broker."),
    gauge("tarn_mirror_split_brain_partitions", |m| m.split_brain.into(),
        "Partitions that have failed over and whose log at the source grew in the last 10 min."),
    gauge("tarn_mirror_source_reachable", |m| m.source_reachable.into(),
        "0 when no broker of the source can be talked to. Absent while nothing is to be copied."),
    gauge("tarn_mirror_last_fetch_age_seconds", |m| m.last_fetch_age_ms.map(seconds).into(),
        "Longest time since a partition had a good Fetch response."),
    counter("tarn_mirror_fetch_responses_total", |m| m.fetch.responses.get().into(),
        "Fetch responses of the source, empty ones included."),
    counter("tarn_mirror_fetch_errors_total", |m| m.fetch.errors.get().into(),
        "Times that a fetcher lost its connection or got none."),
    counter("tarn_mirror_copied_bytes_total", |m| m.fetch.bytes.get().into(),
        "Bytes of batches that were copied from the source."),
    counter("tarn_mirror_skipped_offsets_total", |m| m.fetch.skipped.offsets.get().into(),
        "Offsets that the source had deleted before they were copied."),
    gauge("tarn_mirror_last_skip_timestamp_seconds",
        |m| m.fetch.skipped.last_ms().map(seconds).into(), "When offsets were last skipped."),
    counter("tarn_mirror_truncated_offsets_total", |m| m.fetch.truncated.offsets.get().into(),
        "Offsets that were cut here: by a failback, or after an unclean election at the source."),
    gauge("tarn_mirror_last_truncation_timestamp_seconds",
        |m| m.fetch.truncated.last_ms().map(seconds).into(), "When offsets were last cut."),
    counter("tarn_mirror_full_copies_total", |m| m.fetch.full_copies.get().into(),
        "Cuts that left nothing of a partition, so that all of it is copied again."),
    histogram("tarn_mirror_refresh_duration_seconds", |m| (&m.refresh.durations).into(),
        "Time of each refresh of topics, configs and ACLs."),
    counter("tarn_mirror_topic_metadata_refresh_errors_total",
        |m| m.refresh.metadata_errors.get().into(),
        "Refreshes that could not ask the source, or not about every topic."),
    counter("tarn_mirror_topic_config_sync_errors_total", |m| m.refresh.config_errors.get().into(),
        "Refreshes in which the configs of a topic did not follow the source."),
    counter("tarn_mirror_acl_sync_errors_total", |m| m.refresh.acl_errors.get().into(),
        "Refreshes in which an ACL did not follow the source."),
    gauge("tarn_mirror_tls_certificate_expiry_timestamp_seconds",
        |m| m.certificate_expires_at_secs.into(),
        "When the client certificate of the newest connection to the source expires."),
];

#[rustfmt::skip]
const PROBLEMS: &[Metric<usize>] = &[
    gauge("tarn_mirror_problems", |count| (*count).into(),
        "What the refresh cannot do now, by the kinds of --describe: refresh, topic, configs, \
         join, quota, acl. Kind repair counts compacted partitions that await repair."),
];

#[rustfmt::skip]
const GROUPS: &[Metric<GroupSyncStats>] = &[
    counter("tarn_mirror_group_syncs_total", |g| g.rounds.into(),
        "Rounds of the sync of group offsets."),
    counter("tarn_mirror_consumer_group_offset_sync_errors_total", |g| g.failed_rounds.into(),
        "Rounds of the group sync that were not complete."),
    gauge("tarn_mirror_group_sync_failing", |g| g.is_failing.into(),
        "1 when the last round was not complete."),
    counter("tarn_mirror_group_offsets_written_total", |g| g.offsets_written.into(),
        "Group offsets that the rounds wrote here."),
    gauge("tarn_mirror_groups", |g| g.groups.into(), "Groups of the last round."),
    gauge("tarn_mirror_skipped_groups", |g| g.skipped_groups.into(),
        "Groups that the last round skipped; --describe --groups says why."),
    gauge("tarn_mirror_group_offsets_held_back", |g| g.offsets_held_back.into(),
        "Group offsets that the last round left below those of the source."),
    gauge("tarn_mirror_last_group_sync_duration_seconds", |g| seconds(g.last_round_ms).into(),
        "Time that the last round took."),
    gauge("tarn_mirror_last_group_sync_timestamp_seconds",
        |g| g.last_complete_ms.map(seconds).into(), "When the last complete round ended."),
];

#[rustfmt::skip]
const VERIFY: &[Metric<Verification>] = &[
    counter("tarn_mirror_verify_rounds_total", |v| v.rounds_total.into(),
        "Rounds of continuous verification."),
    counter("tarn_mirror_verified_bytes_total", |v| v.bytes_total.into(),
        "Bytes that it found equal to the source."),
    gauge("tarn_mirror_verify_different_partitions", |v| v.different_partitions.into(),
        "Partitions that are known to differ from the source."),
    gauge("tarn_mirror_verify_incomplete_partitions", |v| v.incomplete_partitions.into(),
        "Partitions that the last round could not compare."),
    gauge("tarn_mirror_last_verified_timestamp_seconds", |v| v.last_equal_ms.map(seconds).into(),
        "When the last round ended that found every partition equal."),
];

#[rustfmt::skip]
const BROKER: &[Metric<MirroringMetrics>] = &[
    counter("tarn_mirror_epoch_bumps_total", |all| all.epoch_bumps.into(),
        "Requests for a higher leader epoch of a partition that the controller took."),
    counter("tarn_mirror_dropped_events_total", |all| all.dropped_events.into(),
        "Events that --history lacks because its queue was full."),
    gauge("tarn_mirror_kept_cuts", |all| all.kept_cuts.into(),
        "Cuts that are kept on this broker; --cut list shows them."),
    gauge("tarn_mirror_kept_cut_bytes", |all| all.kept_cut_bytes.into(), "Bytes of those cuts."),
];

/// An unknown lag is not left out: a sum over brokers would then take it for 0.
fn or_nan(known: Option<impl Into<Value>>) -> Value {
    known.map_or(Value::Number(f64::NAN), Into::into)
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
    let verified = service.verifications().into_iter();
    scrape.add(
        VERIFY,
        verified.map(|(name, v)| (labels([("mirror", &name)]), v)),
    );
    scrape.add_one(BROKER, &all);
}
