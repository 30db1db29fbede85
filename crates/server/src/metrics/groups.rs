//! Metrics of the groups that this broker coordinates.

use std::sync::atomic::Ordering::Relaxed;

use tarn_group::{GroupStats, TypeStats};
use tarn_metadata::GroupType;

use super::scrape::{Metric, Scrape, counter, gauge, labels};

#[rustfmt::skip]
const GROUPS: &[Metric<TypeStats>] = &[
    gauge("tarn_groups", |it| it.groups.load(Relaxed).into(),
        "Number of groups that this broker coordinates, including empty ones."),
    gauge("tarn_group_members", |it| it.members.load(Relaxed).into(),
        "Number of members of these groups."),
    counter("tarn_group_assignments_total", |it| it.assignments.load(Relaxed).into(),
        "Target assignments that the coordinator stored. Always 0 for classic groups."),
];

pub(super) fn collect(scrape: &mut Scrape, stats: &GroupStats) {
    let row = |it: GroupType| (labels([("type", it.name())]), stats.of(it));
    scrape.add(GROUPS, GroupType::ALL.map(row));
}
