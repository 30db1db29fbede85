//! The archive of a mirror: what it has, and purges. `restore.rs` creates topics from it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde::Serialize;
use tarn_metadata::archive::RETENTION_CONFIG;
use tarn_mirror_model::accepted::Acceptances;
use tarn_mirror_model::archive::{ArchiveAction, UNDO_TOPIC_PREFIX};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_wire::Str;
use tarn_wire::messages::mirror_archive_response::ArchiveTopic;
use tarn_wire::messages::{MirrorArchiveRequest, MirrorArchiveResponse};

use crate::client::Admin;
use crate::drill::DrillTopic;
use crate::error::AdminError;
use crate::format::known;
use crate::retry::POLL;
use crate::topics::Topics;

/// What a mirror can be restored to. All times are in epoch ms.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Archive {
    /// The mirror.
    pub mirror: String,
    /// The archive's name in the bucket, if it is another cluster's.
    pub from: Option<String>,
    /// `mirror.archive.retention.ms`; 0 if no points are being taken.
    pub retention_ms: i64,
    /// The times of the restore points, ascending.
    pub points_ms: Vec<i64>,
    /// The topics. A name that was created again has one entry for each id.
    pub topics: Vec<ArchivedTopic>,
    /// The disk space on each broker.
    pub brokers: Vec<BrokerUsage>,
    /// `None` without `archive.url`.
    pub bucket: Option<BucketUsage>,
    /// What could not be read.
    pub warnings: Vec<String>,
}

/// A topic in an archive.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchivedTopic {
    /// Its name.
    pub topic: String,
    /// Its id.
    pub topic_id: String,
    /// Its number of partitions.
    pub partitions: i32,
    /// The first point to which it can be restored; `None` if there is none.
    pub first_ms: Option<i64>,
    /// The last one.
    pub last_ms: Option<i64>,
    /// When it was last purged.
    pub purged_ms: Option<i64>,
}

/// An archive on one broker.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerUsage {
    /// The broker.
    pub broker: i32,
    /// The disk space.
    pub bytes: i64,
    /// To stay within its bounds, the broker has discarded what was removed up to this time.
    pub discarded_ms: Option<i64>,
}

/// An archive in the bucket.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketUsage {
    /// `archive.url`.
    pub url: String,
    /// The size of the objects; `None` for another cluster's archive.
    pub bytes: Option<i64>,
    /// The newest point that can be restored from the bucket alone.
    pub newest_point_ms: Option<i64>,
}

impl ArchivedTopic {
    fn new(it: &ArchiveTopic, points_ms: &[i64]) -> ArchivedTopic {
        let end_ms = known(it.gone_ms).unwrap_or(i64::MAX);
        let times = it.first_ms.max(it.purged_ms + 1)..end_ms;
        let mut points = points_ms.iter().copied().filter(|ms| times.contains(ms));
        let first_ms = points.next();
        ArchivedTopic {
            topic: it.topic_name.to_string(),
            topic_id: it.topic_id.to_string(),
            partitions: it.partitions,
            first_ms,
            last_ms: points.next_back().or(first_ms),
            purged_ms: Some(it.purged_ms).filter(|ms| *ms > 0),
        }
    }
}

impl Archive {
    fn new(mirror: &str, it: MirrorArchiveResponse) -> Archive {
        let from = Some(it.archive_id.to_string()).filter(|it| !it.is_empty());
        let bucket = (!it.bucket_url.is_empty()).then(|| BucketUsage {
            url: it.bucket_url.to_string(),
            bytes: from.is_none().then_some(it.bucket_bytes),
            newest_point_ms: known(it.bucket_point_ms),
        });
        let brokers = it.brokers.iter().map(|it| BrokerUsage {
            broker: it.broker_id,
            bytes: it.bytes,
            discarded_ms: Some(it.discarded_ms).filter(|ms| *ms > 0),
        });
        let topics = it.topics.iter();
        Archive {
            mirror: mirror.into(),
            from,
            retention_ms: it.retention_ms,
            topics: Vec::from_iter(topics.map(|topic| ArchivedTopic::new(topic, &it.point_times))),
            brokers: brokers.collect(),
            bucket,
            warnings: it.warnings.iter().map(Str::to_string).collect(),
            points_ms: it.point_times,
        }
    }
}

/// A request for one action on the archive of a mirror.
pub fn request(mirror: &str, action: ArchiveAction) -> MirrorArchiveRequest {
    MirrorArchiveRequest {
        mirror_name: mirror.into(),
        action: action as i8,
        ..Default::default()
    }
}

impl Admin {
    /// Whether a mirror has an archive. The default depends on the broker's release, so the broker
    /// is asked for it.
    pub async fn has_archive(&self, mirror: &str) -> Result<bool, AdminError> {
        let rows = self.config_rows(mirror).await?;
        let row = rows.iter().find(|row| row.key == RETENTION_CONFIG);
        let window_ms = row.and_then(|row| row.value.as_ref()?.trim().parse::<i64>().ok());
        Ok(window_ms.is_some_and(|ms| ms > 0))
    }

    /// The archive of a mirror, which may have been deleted or belong to another cluster. `from`
    /// chooses among those of other clusters, whose topics are those of the point at `time_ms`.
    /// Unless that is `i64::MAX`, the result may have only the points near it.
    pub async fn archive(
        &self,
        mirror: &str,
        from: Option<&str>,
        time_ms: i64,
    ) -> Result<Archive, AdminError> {
        let request = MirrorArchiveRequest {
            archive_id: from.unwrap_or_default().into(),
            time_ms,
            is_brief: time_ms != i64::MAX,
            ..request(mirror, ArchiveAction::Describe)
        };
        Ok(Archive::new(mirror, self.call_own(&request).await?))
    }

    /// The deletions that were accepted as intended.
    pub async fn acceptances(&self, mirror: &str) -> Result<Acceptances, AdminError> {
        let request = request(mirror, ArchiveAction::ListAccepted);
        let response = self.call_own(&request).await?;
        Ok(Acceptances::from_wire(&response.acceptances))
    }

    /// Resolves the topics to purge. Changes nothing.
    pub async fn plan_purge(
        &self,
        mirror: &str,
        topics: &Topics,
    ) -> Result<BTreeSet<String>, AdminError> {
        let archive = self.archive(mirror, None, i64::MAX).await?;
        if let Some(from) = archive.from {
            return Err(AdminError::Precondition(format!(
                "Mirror {mirror} is in the archive {from} of another cluster, which this one does \
                 not change"
            )));
        }
        let mut names = BTreeSet::from_iter(archive.topics.into_iter().map(|it| it.topic));
        match self.partitions_of(mirror, &Topics::All).await {
            Ok(rows) => names.extend(rows.into_iter().map(|it| it.topic)),
            Err(error) if error.is_retriable() => return Err(error),
            // It is deleted, or has no topics left.
            Err(_) => {}
        }
        topics.choose(names.iter().map(String::as_str), &self.events)
    }

    /// Says what else has records of `topics` that a purge does not erase, and how to erase them.
    pub async fn unpurged_copies(&self, mirror: &str, topics: &BTreeSet<String>) -> Vec<String> {
        let mut texts = BTreeSet::from_iter(self.staging_copies(topics).await);
        let listed = async {
            let saved = self.truncations(None, &Topics::All, &[]).await?;
            texts.extend(saved.problems);
            for file in saved.truncations {
                if topics.contains(&file.topic) && file.records > 0 {
                    texts.insert(format!(
                        "The brokers have saved records of {}. To erase them: {}",
                        file.topic,
                        Command::mirror(Subcommand::DeleteTruncated, &file.mirror)
                            .on_topics([&file.topic])
                    ));
                }
            }
            // A deleted mirror has neither copies nor drills.
            if !self.list(None).await?.iter().any(|it| it.mirror == mirror) {
                return Ok(());
            }
            for topic in &self.frozen_copies(mirror).await? & topics {
                let accept = Command::mirror(Subcommand::Accept, mirror).on_topics([&topic]);
                texts.insert(format!(
                    "Tarn's copy of {topic} does not follow the source, and keeps all its records. \
                     If the source has deleted the topic, run {accept}, and then purge again"
                ));
            }
            for DrillTopic { prefix, topic, .. } in self.drill(mirror, "").list().await? {
                let original = topic.strip_prefix(&prefix);
                if prefix != UNDO_TOPIC_PREFIX && original.is_some_and(|it| topics.contains(it)) {
                    texts.insert(format!(
                        "A drill has the copy {topic}. To erase it: {}",
                        Command::mirror(Subcommand::DeleteDrill, mirror)
                            .option("--prefix", &prefix)
                            .full_line()
                    ));
                }
            }
            Ok::<_, AdminError>(())
        };
        if let Err(error) = Box::pin(listed).await {
            texts.insert(format!("Tarn cannot tell what else has them: {error}"));
        }
        texts.into_iter().collect()
    }

    /// Accepts that the bucket has lost what it lacks now, and returns its URL.
    pub async fn replace_bucket(&self) -> Result<String, AdminError> {
        let request = request("", ArchiveAction::ReplaceBucket);
        Ok(self.call_own(&request).await?.bucket_url.to_string())
    }

    /// Erases what has been removed from `topics`, or only before a time, and waits for at most
    /// `limit` until every broker and the bucket have done so. Returns the time of the purge. A
    /// full purge then fails if there are [`Admin::unpurged_copies`].
    pub async fn purge(
        &self,
        mirror: &str,
        topics: &BTreeSet<String>,
        before_ms: Option<i64>,
        limit: Duration,
    ) -> Result<i64, AdminError> {
        let action = before_ms.map_or(ArchiveAction::Purge, |_| ArchiveAction::PurgeBefore);
        let mut request = request(mirror, action);
        request.time_ms = before_ms.map_or(0, |time_ms| time_ms - 1);
        request.topics = topics.iter().map(Str::from).collect();
        let (began, progress) = (Instant::now(), self.events.progress("purged"));
        loop {
            let response = self.call_own(&request).await?;
            request.time_ms = response.point_times.first().copied().unwrap_or_default();
            let Some(first) = response.pending.first() else {
                break;
            };
            if began.elapsed() >= limit {
                let pending = Vec::from_iter(response.pending.iter().map(Str::as_str));
                return Err(AdminError::NotReached(format!(
                    "The purge is recorded and continues, but is not complete:\n{}",
                    pending.join("\n")
                )));
            }
            progress.of(1).detail(first.as_str());
            tokio::time::sleep(POLL).await;
        }
        let left = match before_ms {
            Some(_) => Vec::new(),
            None => self.unpurged_copies(mirror, topics).await,
        };
        if left.is_empty() {
            return Ok(request.time_ms);
        }
        Err(AdminError::NotReached(format!(
            "The archive is purged, but the records may still be on Tarn:\n{}",
            left.join("\n")
        )))
    }
}
