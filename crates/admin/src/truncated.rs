//! The records that brokers saved before they truncated a log. The protocol calls one such set a
//! cut. It stays on the broker that made it, so all brokers are asked.

mod preview;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Serialize;
use tarn_types::NodeId;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;
use tarn_wire::{Str, Uuid, decode_exact, messages as m};

pub use self::preview::{PlannedTruncation, TruncationPreview};
use crate::client::Admin;
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::format::as_text;
use crate::topics::Topics;

/// IDs in one delete request.
const DELETED_AT_ONCE: usize = 1_000;

/// The saved records of one truncation of one partition.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Truncation {
    /// Derived from the content, so that copies on several brokers share it.
    pub id: String,
    /// The mirror that truncated the log.
    pub mirror: String,
    /// The topic.
    pub topic: String,
    /// The topic ID.
    #[serde(serialize_with = "as_text")]
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
    /// The first truncated offset.
    pub first_offset: i64,
    /// The log end offset before the truncation.
    pub end_offset: i64,
    /// The number of records.
    pub records: i64,
    /// Records of aborted transactions.
    pub aborted_records: i64,
    /// Records of transactions that were still open.
    pub open_records: i64,
    /// Control records.
    pub markers: i64,
    /// The size of the batches.
    pub bytes: i64,
    /// The brokers that have a copy.
    pub brokers: Vec<i32>,
    /// When the log was truncated, in epoch ms.
    pub time_ms: i64,
    /// Why it was truncated.
    pub reason: String,
    /// Whether the records are from the source, saved by [`Admin::salvage`].
    pub salvaged: bool,
    /// What the next salvage needs to know of them.
    #[serde(skip)]
    pub(crate) salvage: Bytes,
    /// The brokers that report these records in a notice until they are exported.
    #[serde(skip)]
    awaiting_export: Vec<NodeId>,
}

impl From<ListedCut> for Truncation {
    fn from(cut: ListedCut) -> Truncation {
        Truncation {
            id: cut.cut_id.into(),
            mirror: cut.mirror_name.into(),
            topic: cut.topic_name.into(),
            topic_id: cut.topic_id,
            partition: cut.partition_index,
            first_offset: cut.first_offset,
            end_offset: cut.end_offset,
            records: cut.record_count,
            aborted_records: cut.aborted_count,
            open_records: cut.open_count,
            markers: cut.marker_count,
            bytes: cut.size_bytes,
            brokers: Vec::new(),
            time_ms: cut.cut_at_ms,
            reason: cut.reason.into(),
            salvaged: !cut.salvage.is_empty(),
            salvage: cut.salvage,
            awaiting_export: Vec::new(),
        }
    }
}

impl Truncation {
    /// The metadata offset of the failover that has lost these records, if they are salvaged.
    fn failover(&self) -> Option<i64> {
        let details: m::MirrorSalvageValue = decode_exact(self.salvage.clone(), 0).ok()?;
        Some(details.change_offset)
    }
}

/// What is known of the latest failover of a topic.
#[derive(Default)]
struct LatestFailover {
    /// The highest among its salvaged files.
    change_offset: Option<i64>,
    /// Set while the topic is failed over.
    time_ms: Option<i64>,
}

/// A list of truncations.
#[derive(Debug, Serialize)]
pub struct Truncations {
    /// Sorted by topic and partition. The salvaged ones come first, by offset; the others by time.
    pub truncations: Vec<Truncation>,
    /// What could not be listed, exported or deleted.
    #[serde(skip)]
    pub problems: Vec<String>,
}

impl Truncations {
    /// Fails if a part of the listing, or of a later export or delete, has failed.
    pub fn outcome(&self) -> Result<(), AdminError> {
        AdminError::unless_empty(self.problems.clone())
    }
}

impl Admin {
    /// The truncations of one mirror or of all, limited to `ids` unless that is empty.
    pub async fn truncations(
        &self,
        mirror: Option<&str>,
        topics: &Topics,
        ids: &[String],
    ) -> Result<Truncations, AdminError> {
        let mut problems = Vec::new();
        let mut truncations = gather(self, mirror, &mut problems).await?;
        let names = truncations.iter().map(|it| it.topic.as_str()).collect();
        let selection = self.select_recorded(topics, names).await?;
        // Saved records outlive their mirror and topic, so only a complete list proves a typo.
        if problems.is_empty() {
            if mirror.is_some() && truncations.is_empty() {
                self.list(mirror).await?;
            }
            selection.check()?;
        }
        selection.warn(&self.events);
        truncations.retain(|it| selection.topics.contains(&it.topic));
        if !ids.is_empty() {
            let mut ids = BTreeSet::from_iter(ids);
            truncations.retain(|it| ids.remove(&it.id));
            problems.extend(ids.iter().map(|id| format!("Truncation '{id}' not found")));
        }
        Ok(Truncations {
            truncations,
            problems,
        })
    }

    /// Removes the salvaged files that precede the latest failover of their topic, and returns
    /// their number. Their records were replayed or given up at that time.
    pub async fn drop_earlier_failovers(
        &self,
        list: &mut Truncations,
    ) -> Result<usize, AdminError> {
        let mut latest = BTreeMap::<(String, String), LatestFailover>::new();
        for file in &list.truncations {
            let key = (file.mirror.clone(), file.topic.clone());
            let of_topic = latest.entry(key).or_default();
            of_topic.change_offset = of_topic.change_offset.max(file.failover());
        }
        for mirror in BTreeSet::from_iter(list.truncations.iter().map(|file| &file.mirror)) {
            // Saved records outlive their mirror.
            let mut rows = match self.describe(Some(mirror)).await {
                Err(AdminError::UnknownMirror(_)) => continue,
                described => described?.rows,
            };
            rows.retain(PartitionRow::is_removed);
            let mut topics = Vec::from_iter(rows.into_iter().map(|row| row.topic));
            topics.dedup();
            if topics.is_empty() {
                continue;
            }
            for row in self.current_loss(mirror, &topics).await.partitions() {
                if let Some(of_topic) = latest.get_mut(&(mirror.clone(), row.topic.clone())) {
                    let time_ms = row.failed_over_at_ms.into_iter().chain(of_topic.time_ms);
                    of_topic.time_ms = time_ms.min();
                }
            }
        }
        let before = list.truncations.len();
        list.truncations.retain(|file| {
            let of_topic = &latest[&(file.mirror.clone(), file.topic.clone())];
            let is_latest = file.failover() == of_topic.change_offset;
            !file.salvaged || (is_latest && Some(file.time_ms) >= of_topic.time_ms)
        });
        Ok(before - list.truncations.len())
    }

    /// Ends the notice about the records in `exported`, which must have been exported completely. A
    /// failure is only a warning, because the caller may be allowed only to read.
    pub async fn record_export(&self, exported: &[Truncation]) {
        let mut by_broker: BTreeMap<NodeId, Vec<Str>> = BTreeMap::new();
        for truncation in exported {
            for broker in &truncation.awaiting_export {
                let ids = by_broker.entry(*broker).or_default();
                ids.push(truncation.id.as_str().into());
            }
        }
        for (broker, ids) in by_broker {
            for ids in ids.chunks(DELETED_AT_ONCE) {
                let request = m::DeleteMirrorCutsRequest {
                    exported_ids: ids.to_vec(),
                    ..Default::default()
                };
                if let Err(error) = self.call_own_at(broker, &request).await {
                    self.events.warn(format!(
                        "The export is complete, but the status will still report the records on \
                         broker {broker}, because it was not recorded there: {error}"
                    ));
                    break;
                }
            }
        }
    }

    /// Deletes the saved records from every broker that has them, and returns the deleted IDs.
    pub async fn delete_truncated(&self, list: &mut Truncations) -> BTreeSet<String> {
        let mut by_broker: BTreeMap<i32, Vec<Str>> = BTreeMap::new();
        for it in &list.truncations {
            for broker in &it.brokers {
                by_broker
                    .entry(*broker)
                    .or_default()
                    .push(it.id.as_str().into());
            }
        }
        let mut deleted = BTreeSet::new();
        for (broker, ids) in by_broker {
            for ids in ids.chunks(DELETED_AT_ONCE) {
                let request = m::DeleteMirrorCutsRequest {
                    cut_ids: ids.to_vec(),
                    ..Default::default()
                };
                match self.call_own_at(NodeId(broker), &request).await {
                    Ok(response) => {
                        deleted.extend(response.deleted_ids.into_iter().map(String::from))
                    }
                    Err(e) => list.problems.push(format!(
                        "Failed to delete truncated records on broker {broker}: {e}"
                    )),
                }
            }
        }
        deleted
    }
}

/// The truncations of all brokers, sorted.
async fn gather(
    admin: &Admin,
    mirror: Option<&str>,
    problems: &mut Vec<String>,
) -> Result<Vec<Truncation>, AdminError> {
    let missing = |broker, reason: &str| {
        format!("Truncated records of broker {broker} are missing: {reason}")
    };
    let alive = admin.brokers().await?;
    let (mut by_id, mut registered) = (BTreeMap::new(), BTreeSet::new());
    for &broker in &alive {
        let mut request = m::ListMirrorCutsRequest {
            mirror_name: mirror.unwrap_or_default().into(),
            ..Default::default()
        };
        loop {
            let page = match admin.call_own_at(broker, &request).await {
                Ok(page) => page,
                Err(error) if mirror.is_some() && error.is_denial() => return Err(error),
                Err(error) => {
                    problems.push(missing(broker, &error.to_string()));
                    break;
                }
            };
            problems.extend(
                page.problems
                    .iter()
                    .map(|it| format!("Broker {broker}: {it}")),
            );
            registered.extend(page.broker_ids.into_iter().map(NodeId));
            for cut in page.cuts {
                let needs_export = cut.needs_export;
                let entry = by_id.entry(cut.cut_id.clone());
                let truncation = entry.or_insert_with(|| Truncation::from(cut));
                truncation.brokers.push(broker.0);
                if needs_export {
                    truncation.awaiting_export.push(broker);
                }
            }
            if page.next_cursor <= request.cursor {
                break;
            }
            request.cursor = page.next_cursor;
        }
    }
    for broker in registered.iter().filter(|it| !alive.contains(it)) {
        problems.push(missing(*broker, "it is unreachable"));
    }
    let mut all = Vec::from_iter(by_id.into_values());
    all.sort_by_cached_key(|it| {
        let position = match it.salvaged {
            true => (it.first_offset, it.time_ms.saturating_neg()),
            false => (i64::MAX, it.time_ms),
        };
        (it.topic.clone(), it.partition, position)
    });
    Ok(all)
}
