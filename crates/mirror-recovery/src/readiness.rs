//! What an operator must know before a failover: the notices of every feature, the findings that
//! follow from them, and the loss.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Membership;
use tarn_mirror_consistency::consistent::ConsistentPoints;
use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_control::access::need;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::lifecycle::LifeCycle;
use tarn_mirror_control::refresh::Refresher;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_control::standby;
use tarn_mirror_control::store::StateStore;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::promotion::fence;
use tarn_mirror_model::task::{Task, blocking};
use tarn_mirror_restore::archive::Archive;
use tarn_security::acl::Operation::{Alter, Describe};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::describe_mirror_loss_response::FailoverFinding;
use tarn_wire::messages::{DescribeMirrorLossRequest, DescribeMirrorLossResponse};

use crate::configs::{ConfigComparer, is_active};
use crate::history::hide_groups;
use crate::loss::Losses;
use crate::outlook;
use crate::rejected_requests::RejectedRequests;
use crate::repair::Repairs;
use crate::verify::Verifier;

/// Longest wait for the source that a caller can ask for.
const SOURCE_WAIT_MS_MAX: i32 = 10_000;
/// How long the report of a failover waits for the disk, which must not delay it.
const DISK_WAIT_MIN: Duration = Duration::from_millis(200);
/// A task that fails for less than this is not reported; a leader election causes such failures.
const TASK_FAILURE_MIN: Duration = Duration::from_secs(60);

/// The finding of a notice that the preview and the report of a failover list.
pub(crate) fn failover_finding(notice: &Notice) -> Option<Finding> {
    notice.cause.rule().failover?;
    notice.finding()
}

/// Collects the notices and findings of this broker.
pub struct Readiness {
    /// This broker.
    pub broker: Arc<Broker>,
    pub(crate) store: StateStore,
    pub(crate) life: Arc<LifeCycle>,
    pub(crate) refresher: Arc<Refresher>,
    /// Reports the problems of the refresh.
    pub describer: Arc<Describer>,
    /// Reports the loss, and writes at the source after a failover.
    pub losses: Arc<Losses>,
    /// Reports groups that cannot run on this cluster.
    pub groups: Arc<GroupSync>,
    /// Reports groups that wait for their output.
    pub points: Arc<ConsistentPoints>,
    /// Reports pending repairs.
    pub repairs: Arc<Repairs>,
    /// Reports differences from the source.
    pub verifier: Arc<Verifier>,
    /// Reports unusual deletions and failing uploads.
    pub(crate) archive: Arc<Archive>,
    /// Reports config differences.
    pub(crate) configs: ConfigComparer,
    /// Reports clients whose request versions are rejected.
    pub rejected: RejectedRequests,
}

impl Readiness {
    /// The notices of this broker about a mirror.
    pub fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let mut notices = self.losses.split_brain_notices(mirror);
        notices.extend(self.life.truncations.export_notices(mirror));
        notices.extend(self.describer.notices(mirror));
        notices.extend(self.losses.source_health.notices(mirror));
        notices.extend(self.groups.notices(mirror));
        notices.extend(self.points.notices(mirror));
        notices.extend(self.repairs.notices(mirror));
        notices.extend(self.losses.incomplete_notices(mirror));
        notices.extend(self.verifier.notices(mirror));
        notices.extend(self.archive.notices(mirror));
        notices.extend(self.refresher.fences(mirror));
        notices.extend(crate::failback::notices(&self.broker, mirror));
        notices.extend(crate::failback::new_topic_notices(&self.broker, mirror));
        notices.extend(standby::notices(
            &self.broker.settings,
            &self.broker.image(),
            mirror,
        ));
        notices.extend(self.rejected.notice(self.broker.id(), self.broker.now_ms()));
        let tasks = self.broker.tasks.running();
        notices.extend(tasks.iter().filter_map(|it| self.task_notice(it)));
        notices
    }

    /// Only for tasks that serve all mirrors: the others report through their own feature, and
    /// their errors may concern a mirror that the caller cannot describe.
    fn task_notice(&self, task: &Task) -> Option<Notice> {
        let failure = task.failure().filter(|_| task.mirror().is_none())?;
        let age = Some(failure.since.elapsed()).filter(|it| *it >= TASK_FAILURE_MIN)?;
        let name = format!("{} on broker {}", task.name(), self.broker.id());
        let text = format!("this background task is failing: {}", failure.reason);
        let notice = Notice::new(Cause::Task, Subject::Mirror(name.into()), text);
        Some(notice.since(self.broker.now_ms() - age.as_millis() as i64))
    }

    /// The loss of the partitions that this broker leads, and its findings.
    pub(crate) async fn describe_loss(
        &self,
        caller: &Caller,
        request: DescribeMirrorLossRequest,
    ) -> Result<DescribeMirrorLossResponse, MirrorError> {
        let mirror = &request.mirror_name;
        need(&caller.rights, Describe, Resource::mirror(mirror))?;
        if self
            .broker
            .image()
            .mirror(mirror)
            .is_none_or(|it| it.is_empty())
        {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let names: BTreeSet<_> = request.topics.iter().collect();
        let is_chosen = |it: &Membership| {
            it.mirror == *mirror && (names.is_empty() || names.contains(&it.topic))
        };
        let wait =
            Duration::from_millis(request.source_wait_ms.clamp(0, SOURCE_WAIT_MS_MAX) as u64);
        let table = async {
            match request.findings_only {
                true => DescribeMirrorLossResponse::default(),
                false => {
                    self.losses
                        .table(mirror, &is_chosen, &caller.rights, wait)
                        .await
                }
            }
        };
        let image = self.broker.image();
        let chosen = image
            .members_of(mirror)
            .filter(|(_, member)| is_chosen(member));
        let topics = BTreeSet::from_iter(chosen.map(|(topic, _)| topic.clone()));
        let of_logs = async {
            match request.findings_only {
                true => Vec::new(),
                false => self.log_findings(mirror, &topics, wait).await,
            }
        };
        let (mut response, unjoined, of_configs, of_logs) = tokio::join!(
            table,
            self.losses.unjoined_topics(mirror, wait),
            self.config_findings(&caller.rights, mirror, &topics, wait),
            of_logs,
        );
        if request.with_usage {
            self.losses.add_usage(mirror, &mut response).await;
        }
        hide_groups(&mut response, &caller.rights);
        response.default_offset_gap = self.broker.config(mirror).offset_gap();
        let is_preview = !wait.is_zero();
        response.findings = self.findings(&caller.rights, mirror, &unjoined, is_preview);
        let more = of_configs.into_iter().chain(of_logs);
        response.findings.extend(more.map(FailoverFinding::from));
        Ok(response)
    }

    /// Only the mirror's coordinator reports these, because it knows the source's last configs.
    async fn config_findings(
        &self,
        rights: &Rights,
        mirror: &Str,
        topics: &BTreeSet<Str>,
        wait: Duration,
    ) -> Vec<Finding> {
        let image = self.broker.image();
        let has_active = topics.iter().any(|topic| is_active(&image, topic));
        if !has_active || !self.store.is_name_coordinator(mirror) {
            return Vec::new();
        }
        if !wait.is_zero()
            && let Some(source) = self.refresher.source(mirror)
        {
            self.configs
                .read_source(mirror, &*source, topics, wait)
                .await;
        }
        let comparison = self.configs.compare(mirror, topics).await;
        comparison.findings(rights, &BTreeSet::new())
    }

    /// What a failover does to the logs that this broker leads. Only a preview has a `wait`.
    async fn log_findings(
        &self,
        mirror: &Str,
        topics: &BTreeSet<Str>,
        wait: Duration,
    ) -> Vec<Finding> {
        let (broker, life) = (self.broker.clone(), self.life.clone());
        let (mirror, topics) = (mirror.detach(), topics.clone());
        let read = blocking(move || {
            let mut findings = outlook::expiring_records(&broker, &mirror, &topics);
            if !wait.is_zero() {
                let lack = outlook::lack_of_room(&broker, &life.truncations, &mirror, &topics);
                findings.extend(lack.map(|text| Finding::warning(FindingKind::Other, text)));
            }
            findings
        });
        match tokio::time::timeout(wait.max(DISK_WAIT_MIN), read).await {
            Ok(findings) => findings,
            Err(_) if wait.is_zero() => Vec::new(),
            Err(_) => {
                let id = self.broker.id();
                let text = format!("Broker {id} could not determine what retention will delete");
                vec![Finding::warning(FindingKind::Retention, text)]
            }
        }
    }

    /// Covers all topics of the mirror; the tool selects.
    fn findings(
        &self,
        rights: &Rights,
        mirror: &Str,
        unjoined: &[Str],
        is_preview: bool,
    ) -> Vec<FailoverFinding> {
        let mut notices = self.notices(mirror);
        // Its remedy keeps offsets current for a failover, so it is of no use after one.
        notices.retain(|notice| is_preview || notice.cause != Cause::HeldGroups);
        let mut all = Vec::from_iter(notices.iter().filter_map(failover_finding));
        if is_preview && !rights.may(Alter, Resource::mirror(mirror)) {
            let text = format!(
                "You lack the ALTER permission on mirror {mirror}, so the cluster will reject a \
                 failover or a promote"
            );
            all.push(Finding::blocker(FindingKind::Permission, text));
        }
        let explained = all.iter().filter(|it| it.kind == FindingKind::Join);
        let explained: BTreeSet<Str> = explained.filter_map(|it| it.topic.clone()).collect();
        let new = unjoined.iter().filter(|it| !explained.contains(*it));
        all.extend(new.map(|topic| Finding::unjoined(topic, "it has not been discovered yet")));
        let image = self.broker.image();
        all.extend(self.access_findings(rights, image.members_of(mirror).map(|it| it.0)));
        all.into_iter().map(Into::into).collect()
    }

    /// Warnings about topics that applications will probably be unable to use.
    pub(crate) fn access_findings<'a>(
        &self,
        rights: &Rights,
        topics: impl Iterator<Item = &'a Str>,
    ) -> Vec<Finding> {
        if !self.broker.settings.has_authorizer || !rights.may(Describe, Resource::CLUSTER) {
            return Vec::new();
        }
        let image = self.broker.image();
        let finding = |topic: &Str| {
            let text = if image
                .acls()
                .covering(Resource::topic(topic).kind, topic)
                .next()
                .is_none()
            {
                format!(
                    "No ACL covers topic {topic} on the destination: only super users can use it, \
                     or everyone if allow.everyone.if.no.acl.found=true"
                )
            } else if fence::denies_all_writes(&image, topic) {
                format!("An ACL on the destination denies all writes to topic {topic}")
            } else {
                return None;
            };
            Some(Finding::warning(FindingKind::Access, text).about(topic))
        };
        topics.filter_map(finding).collect()
    }
}
