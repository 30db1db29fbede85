//! Finds the copies that begin later than their source after a quorum recovery.
//!
//! Only the metadata says that the start of a log is in the bucket. If a recovery has lost that,
//! the log begins with what is on its disk, and nothing but the source shows that records are
//! missing.

use tarn_controller::recovery::was_recovered;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::start::start_time_ms;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_source::seam::StartLimit;
use tarn_wire::Str;

use super::Describer;
use crate::commands::start;
use crate::replicas::led_by;

/// The start of a copy that only a deletion at the source can explain.
#[derive(Clone, Copy, Debug)]
pub struct DoubtfulStart(i64);

impl DoubtfulStart {
    /// `None` if the metadata is complete, or if it explains `log_start`.
    ///
    /// Guards C-11.
    pub fn of(image: &Image, partition: &MirrorPartition, log_start: i64) -> Option<Self> {
        let member = image.membership(&partition.topic)?;
        if !was_recovered(image) || member.desired == DesiredState::Stopped {
            return None;
        }
        // The leader closes a gap between a known tier and its disk from the bucket.
        let tier = image
            .archive(partition.key())
            .and_then(|archive| archive.tier_offsets());
        let offset = tier.map_or(log_start, |tier| tier.start.min(log_start));
        let may_be_start_position = start_time_ms(image, &partition.mirror).is_some()
            && match start::limit(image, partition) {
                StartLimit::Offset(limit) => offset <= limit,
                StartLimit::Unlimited | StartLimit::Pending => true,
            };
        (!may_be_start_position).then_some(DoubtfulStart(offset))
    }

    /// What the copy lacks, if the source's log begins earlier.
    pub fn shortfall(self, source_start: i64) -> Option<String> {
        (source_start < self.0).then(|| {
            format!(
                "the copy lacks the offsets {source_start} to {}, which the source has; the \
                 recovery of the quorum may have lost that they were tiered",
                self.0 - 1
            )
        })
    }
}

impl Describer {
    /// One notice for each such partition that this broker leads.
    pub(super) fn missing_starts(&self, image: &Image, mirror: &Str) -> Vec<Notice> {
        let mut notices = Vec::new();
        if !was_recovered(image) {
            return notices;
        }
        let members = image.members_of(mirror);
        for topic in members.filter_map(|(_, member)| image.topic_by_id(&member.topic_id)) {
            for index in led_by(topic, self.broker.id()) {
                let partition = MirrorPartition {
                    mirror: mirror.clone(),
                    topic: topic.name.clone(),
                    topic_id: topic.id,
                    partition: index,
                };
                if let Some(text) = self.shortfall(image, &partition) {
                    let subject = Subject::Partition(partition.topic, index);
                    notices.push(Notice::new(Cause::MissingStart, subject, text));
                }
            }
        }
        notices
    }

    fn shortfall(&self, image: &Image, partition: &MirrorPartition) -> Option<String> {
        let replicas = &self.broker.replicas;
        let replica = replicas.partition_by_id(&partition.topic_id, partition.partition);
        // The copy first, because its start follows that of the source.
        let start = DoubtfulStart::of(image, partition, replica.ok()?.log().log_start_offset())?;
        start.shortfall(self.data.progress(partition)?.source_log_start?)
    }
}
