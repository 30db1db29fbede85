//! Chooses the restore point for a time.

use std::sync::Arc;

use tarn_archive::point::{Point, Standing};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_model::words::point_time;
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::MirrorArchiveRequest as Request;

use super::Archive;
use super::catalog::{Catalog, FALLBACK_MS_MAX, LoadedPoint, rejected};

/// A time may be this far ahead of the broker's clock, and a point this far before the time
/// without a warning.
const TIME_TOLERANCE_MS: i64 = 120_000;
/// How many points are tried. An election spoils only those that are taken during it.
const CANDIDATES_MAX: usize = 30;

/// How well a point serves a restore, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    LacksTopic,
    Inexact,
    Exact,
}

/// The point of a restore.
pub(super) struct Choice {
    pub catalog: Catalog,
    pub loaded: Arc<LoadedPoint>,
    pub warnings: Vec<String>,
}

fn fitness(point: &Point, request: &Request) -> Fitness {
    let of_topic = |name: &Str| match point.topic(name) {
        None => Fitness::LacksTopic,
        // An earlier point would lack the last records before a deletion.
        Some(_) if request.since_ms != 0 => Fitness::Exact,
        Some(topic) if topic.awaited_repair() => Fitness::Inexact,
        // Only points from before its failover can be consistent.
        Some(topic) if topic.standing() == Some(Standing::Writable) => Fitness::Exact,
        Some(it) if it.inconsistent_because.is_some() => Fitness::Inexact,
        Some(_) if point.groups_missing_because.is_some() => Fitness::Inexact,
        Some(_) => Fitness::Exact,
    };
    request
        .topics
        .iter()
        .map(of_topic)
        .min()
        .unwrap_or(Fitness::Exact)
}

pub(super) fn available(catalog: &Catalog, mirror: &str) -> String {
    let (first, last) = (catalog.complete_times().next(), catalog.times.last());
    let notes = String::from_iter(catalog.warnings.iter().map(|it| format!(". {it}")));
    match first.zip(last) {
        Some((first, last)) => format!(
            "the available range is {} to {}{notes}",
            point_time(first),
            point_time(*last)
        ),
        None => format!(
            "mirror {mirror} has no complete restore points; they are taken unless \
             mirror.archive.retention.ms is 0{notes}"
        ),
    }
}

impl Archive {
    /// The point for the times of a plan. With a start and without an end, it ends now.
    pub(super) async fn choose(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
    ) -> Result<Choice, MirrorError> {
        let mut request = request.clone();
        if request.since_ms != 0 && request.time_ms == i64::MAX {
            let fresh_ms = self.fresh_point(&request).await?;
            request.time_ms = fresh_ms.unwrap_or(self.broker.now_ms());
        }
        let catalog = self.catalog(rights, &request).await?;
        let (mut loaded, warning) = self.choose_point(&catalog, &request).await?;
        let mut warnings = Vec::from_iter(warning);
        if request.since_ms != 0 {
            let (extended, warning) = self
                .choose_start(rights, &request, &catalog, &loaded)
                .await?;
            loaded = extended;
            warnings.extend(warning);
        }
        Ok(Choice {
            catalog,
            loaded,
            warnings,
        })
    }

    /// The mirrored topics that a selection from the point of `choice` has missed. A tool selects
    /// from the point of `skipped_ms` if the plan has passed over that one.
    pub(super) async fn omitted_topics(
        self: &Arc<Self>,
        rights: &Rights,
        choice: &Choice,
        skipped_ms: Option<i64>,
    ) -> Result<Vec<Str>, MirrorError> {
        let chosen = &choice.loaded;
        let selected_from = match skipped_ms {
            Some(time_ms) => {
                let foreign = chosen.foreign.clone();
                self.load_point(&chosen.mirror, time_ms, foreign).await?
            }
            None => chosen.clone(),
        };
        let mut names = selected_from.point.omitted_topics.clone();
        names.retain(|name| rights.may(Describe, Resource::topic(name)));
        Ok(names.into_iter().map(Str::from).collect())
    }

    /// The newest point that is not after the requested time, or a slightly earlier one that serves
    /// the topics better. The text is a warning.
    pub(super) async fn choose_point(
        self: &Arc<Self>,
        catalog: &Catalog,
        request: &Request,
    ) -> Result<(Arc<LoadedPoint>, Option<String>), MirrorError> {
        let (mirror, now_ms) = (&request.mirror_name, self.broker.now_ms());
        let mut times = catalog.times.range(..=request.time_ms).rev().copied();
        let is_future = request.time_ms > now_ms + TIME_TOLERANCE_MS;
        let Some(newest_ms) = times.next().filter(|_| !is_future) else {
            let (time, range) = (point_time(request.time_ms), available(catalog, mirror));
            return Err(rejected(format!(
                "there is no restore point for {time}; {range}"
            )));
        };
        let load = |time_ms| self.load_point(mirror, time_ms, catalog.foreign.clone());
        let rank = |it: &LoadedPoint| fitness(&it.point, request);
        let mut best = load(newest_ms).await?;
        let newest = rank(&best);
        let is_near = |ms: &i64| newest_ms != request.time_ms && newest_ms - ms <= FALLBACK_MS_MAX;
        for time_ms in times.take(CANDIDATES_MAX).take_while(is_near) {
            if rank(&best) == Fitness::Exact {
                break;
            }
            if let Some(better) = load(time_ms).await.ok().filter(|it| rank(it) > rank(&best)) {
                best = better;
            }
        }
        let (chosen, is_old) = (
            point_time(best.time_ms),
            request.time_ms.min(now_ms) - newest_ms > TIME_TOLERANCE_MS,
        );
        let warning = match newest {
            _ if best.time_ms == newest_ms => {
                is_old.then(|| format!("The last point before that time is that of {chosen}"))
            }
            Fitness::LacksTopic => Some(format!(
                "The point of {chosen} is used, because later ones lack a topic"
            )),
            _ => Some(format!(
                "The point of {chosen} is used, because later ones may have incomplete \
                 transactions, await a repair or lack groups. To use the last one anyway: --to {}",
                jiff::Timestamp::from_millisecond(newest_ms).unwrap_or_default()
            )),
        };
        Ok((best, warning))
    }
}

#[cfg(test)]
mod tests {
    use tarn_archive::point::{PointPartition, PointTopic};

    use super::*;

    #[test]
    fn a_point_of_a_log_that_awaits_a_repair_is_inexact() {
        let request = Request {
            topics: vec!["t".into()],
            ..Default::default()
        };
        for (compacted_to, expected) in [(5, Fitness::Exact), (i64::MAX, Fitness::Inexact)] {
            let topic = PointTopic {
                name: "t".into(),
                partitions: vec![PointPartition {
                    compacted_to,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let point = Point {
                topics: vec![topic],
                ..Default::default()
            };
            assert_eq!(fitness(&point, &request), expected);
        }
    }
}
