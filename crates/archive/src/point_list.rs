//! Lists the points of a mirror. A year has 526 pages of them, but their names sort by time, and a
//! listing can start after any name. So one point is found by bisection, and all in parallel.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::bucket::{Bucket, LISTED_MAX};
use crate::error::ArchiveError;
use crate::point;
use crate::retry::retrying;

const PARALLEL_LISTINGS: i64 = 32;
/// How long a page is retried once the first one has shown that the bucket works.
const RETRY_LIMIT: Duration = Duration::from_secs(15);

/// Consecutive points, in ascending order.
struct Page {
    times: Vec<i64>,
    /// The last of them, if more may follow.
    more_after: Option<i64>,
}

impl Page {
    fn span_ms(&self) -> i64 {
        let ends = self.times.first().zip(self.times.last());
        ends.map_or(0, |(first, last)| last - first)
    }
}

pub(crate) struct PointList<'a> {
    pub bucket: &'a Bucket,
    pub folder: String,
}

impl PointList<'_> {
    async fn page_after(&self, time_ms: i64) -> Result<Page, ArchiveError> {
        let after = point::file_name(time_ms);
        let request = || self.bucket.list_after(&self.folder, &after);
        let listing = match time_ms {
            0 => request().await?,
            _ => retrying(RETRY_LIMIT, request).await?,
        };
        let names = listing.names.iter();
        let mut times = Vec::from_iter(names.filter_map(|name| point::parse_file_name(name)));
        times.retain(|listed_ms| *listed_ms > time_ms);
        times.sort_unstable();
        Ok(Page {
            more_after: times.last().copied().filter(|_| !listing.is_complete),
            times,
        })
    }

    /// At least the points in `range`.
    async fn within(&self, range: RangeInclusive<i64>) -> Result<Vec<i64>, ArchiveError> {
        let mut times = Vec::new();
        let mut after_ms = range.start() - 1;
        while times.len() < LISTED_MAX {
            let page = self.page_after(after_ms).await?;
            times.extend(page.times);
            match page.more_after {
                Some(next_ms) if next_ms < *range.end() => after_ms = next_ms,
                _ => return Ok(times),
            }
        }
        Err(self.bucket.too_many_objects(&self.folder))
    }

    pub(crate) async fn all(&self) -> Result<BTreeSet<i64>, ArchiveError> {
        let first = self.page_after(0).await?;
        let mut times = BTreeSet::from_iter(first.times.iter().copied());
        let Some(start_ms) = first.more_after else {
            return Ok(times);
        };
        let rest_ms = (tarn_types::now_ms() - start_ms).max(0);
        let count = (rest_ms / first.span_ms().max(1)).clamp(1, PARALLEL_LISTINGS);
        let boundary = |index| match index < count {
            true => start_ms + rest_ms / count * index,
            false => i64::MAX,
        };
        let listings = (0..count).map(|index| self.within(boundary(index)..=boundary(index + 1)));
        times.extend(try_join_all(Vec::from_iter(listings)).await?.concat());
        Ok(times)
    }

    pub(crate) async fn near(
        &self,
        time_ms: i64,
        span: Duration,
    ) -> Result<BTreeSet<i64>, ArchiveError> {
        let first = self.page_after(0).await?;
        let mut times = BTreeSet::from_iter(first.times.iter().copied());
        let is_too_early = times.first().is_some_and(|first_ms| *first_ms > time_ms);
        let time_ms = if is_too_early { i64::MAX } else { time_ms };
        let Some(mut found_ms) = first.more_after.filter(|last_ms| *last_ms < time_ms) else {
            return Ok(times);
        };
        // No better point is expected after this time.
        let mut limit_ms = time_ms.min(tarn_types::now_ms());
        let mut page_ms = first.span_ms();
        let mut probe_ms = found_ms.max(limit_ms - page_ms / 2);
        loop {
            let page = self.page_after(probe_ms).await?;
            match page.times.iter().rfind(|listed_ms| **listed_ms <= time_ms) {
                Some(&better_ms) if page.more_after == Some(better_ms) => {
                    found_ms = better_ms;
                    page_ms = page.span_ms();
                }
                Some(&best_ms) => {
                    found_ms = best_ms;
                    break;
                }
                None if probe_ms == found_ms => break,
                None => limit_ms = probe_ms,
            }
            probe_ms = match limit_ms - found_ms {
                left_ms if left_ms <= page_ms => found_ms,
                left_ms => found_ms + left_ms / 2,
            };
        }
        let span_ms = span.as_millis() as i64;
        times.extend(self.within(found_ms - span_ms..=found_ms).await?);
        Ok(times)
    }
}
