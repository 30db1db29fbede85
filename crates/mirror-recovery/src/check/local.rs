//! What each broker checks about itself, and reports to the mirror's coordinator.

use std::collections::BTreeSet;

use tarn_metadata::DesiredState;
use tarn_mirror_consistency::offsets::bounds::has_local_transactions;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::lifecycle::LifeCycle;
use tarn_mirror_model::config::check::CheckSettings;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::words::span;
use tarn_security::acl::Authorizer;
use tarn_types::NodeId;
use tarn_wire::ApiKey;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;

use super::facts::mirrored_topics;
use super::report::Item::{Certificates, Configs, ConsistentPoint, Disk};
use super::report::{Problem, Remedy};
use crate::outlook;

/// With less free space than this, a log directory cannot take the writes of a failover.
const FREE_BYTES_MIN: u64 = 256 << 20;

const ADD_SPACE: &str = "Add disk space, or lower the retention of topics.";
const OFFLINE: Problem<'_> = Disk.fail(
    "Offline log directories:",
    "Repair or replace the disk, and restart the broker.",
    Remedy::RepairDisk,
);
const FULL: Problem<'_> = Disk.fail("Full log directories:", ADD_SPACE, Remedy::FreeDiskSpace);
const LOW: Problem<'_> = Disk.warn(
    "Log directories below mirror.check.min.disk.free.percent:",
    ADD_SPACE,
    Remedy::FreeDiskSpace,
);
const UNMEASURED: Problem<'_> = Disk.unknown(
    "Log directories of unknown size:",
    "Check that the directory is mounted.",
    Remedy::RepairDisk,
);
const NO_ROOM: Problem<'_> = ConsistentPoint.fail(
    "Brokers that cannot save the records that a consistent failover truncates:",
    "Raise mirror.cut.max.bytes, or free disk space.",
    Remedy::FreeDiskSpace,
);
const PAUSED_TOO_LONG: Problem<'_> = Configs.warn(
    "Paused topics with records that retention would delete after a failover:",
    "Resume the topics, or raise their retention on this cluster.",
    Remedy::Resume,
);
const RENEW: &str = "Renew the certificate; no restart is needed.";
const EXPIRED: Problem<'_> =
    Certificates.fail("Expired certificates:", RENEW, Remedy::RenewCertificate);
const EXPIRING: Problem<'_> = Certificates.warn(
    "Certificates that expire soon:",
    RENEW,
    Remedy::RenewCertificate,
);

/// A log directory of this broker.
pub struct LogDirSpace {
    /// Its path.
    pub path: String,
    /// Why it is offline, if it is.
    pub offline: Option<String>,
    /// The free and the total bytes of its file system, if they are known.
    pub bytes: Option<(u64, u64)>,
}

/// How clients can authenticate to this broker.
#[derive(Default)]
pub struct Logins {
    /// The enabled SCRAM mechanisms, by their numbers on the wire.
    pub scram_mechanisms: BTreeSet<i8>,
    /// The users of PLAIN.
    pub plain_users: BTreeSet<String>,
    /// Whether a listener accepts tokens, tickets or certificates, whose owners cannot be listed.
    pub has_external: bool,
}

/// A listener of this broker that clients may use.
pub struct ClientListener {
    /// Its name.
    pub name: String,
    /// The host that it advertises.
    pub host: String,
    /// Whether it uses TLS with a certificate that does not cover that host.
    pub lacks_name: bool,
}

/// What only the server knows about this broker. Every method may block.
pub trait LocalNode: Send + Sync + 'static {
    /// Its log directories.
    fn log_dirs(&self) -> Vec<LogDirSpace>;
    /// The name of each TLS listener, and when its certificate expires in epoch seconds.
    fn certificates(&self) -> Vec<(String, u64)>;
    /// Its client listeners.
    fn client_listeners(&self) -> Vec<ClientListener>;
    /// The logins of its client listeners.
    fn logins(&self) -> Logins;
    /// The value of a broker config at startup, or its default.
    fn static_config(&self, name: &str) -> Option<String>;
    /// Whether it implements an API.
    fn serves(&self, key: ApiKey) -> bool;
    /// Its authorizer.
    fn authorizer(&self) -> Option<&Authorizer>;
    /// The replication factors of internal topics that its configs set.
    fn internal_replication(&self) -> Vec<InternalReplication>;
}

/// The configured replication factor of an internal topic.
#[derive(Clone, Copy, Debug)]
pub struct InternalReplication {
    /// The topic.
    pub topic: &'static str,
    /// The name of the config.
    pub config: &'static str,
    /// Its value.
    pub factor: usize,
}

pub(super) fn disks(
    broker: NodeId,
    dirs: Vec<LogDirSpace>,
    settings: &CheckSettings,
) -> Vec<MirrorCheckItem> {
    let percent_min = u128::from(settings.disk_free_percent_min.unsigned_abs());
    let check = |dir: LogDirSpace| {
        let (problem, text) = match (dir.offline, dir.bytes) {
            (Some(reason), _) => (OFFLINE, format!("is offline: {reason}")),
            (None, None) => (UNMEASURED, "cannot be measured".to_owned()),
            (None, Some((free, total))) => {
                let percent = u128::from(free) * 100 / u128::from(total.max(1));
                let problem = match free {
                    ..FREE_BYTES_MIN => FULL,
                    _ if percent < percent_min => LOW,
                    _ => Disk.note(),
                };
                (problem, format!("has {} MiB free ({percent}%)", free >> 20))
            }
        };
        problem.to_wire(None, format!("{} of broker {broker} {text}", dir.path))
    };
    dirs.into_iter().map(check).collect()
}

/// Each broker reports this itself, because the check has only the notices of leaders.
pub(super) fn unexported(life: &LifeCycle, mirror: &str) -> Vec<MirrorCheckItem> {
    let mut items = Vec::new();
    for notice in life.truncations.export_notices(mirror) {
        let rule = notice.cause.rule();
        let problem = Disk.warn(rule.summary, rule.advice, rule.remedy);
        items.push(problem.to_wire(None, notice.sentence()));
    }
    items
}

/// Measures whether a mirrored partition on this broker has a transactional producer.
pub(super) fn transactions(broker: &Broker, mirror: &str) -> MirrorCheckItem {
    let is_mirroring = !mirrored_topics(&broker.image(), mirror).is_empty();
    ConsistentPoint.measurement((is_mirroring && has_local_transactions(broker, mirror)).into())
}

/// What a failover would do to the logs that this broker leads. Blocks on disk.
pub(super) fn logs(broker: &Broker, life: &LifeCycle, mirror: &str) -> Vec<MirrorCheckItem> {
    let image = broker.image();
    let topics = mirrored_topics(&image, mirror);
    let mut items = Vec::new();
    for finding in outlook::expiring_records(broker, mirror, &topics) {
        let member = finding
            .topic
            .as_ref()
            .and_then(|name| image.membership(name));
        // A topic that follows its source often has a segment that the source is about to delete.
        let problem = match member.map(|member| member.desired) {
            Some(DesiredState::Paused) => PAUSED_TOO_LONG,
            _ => Configs.note(),
        };
        items.push(problem.to_wire(finding.topic.as_ref(), finding.text));
    }
    let lack = outlook::lack_of_room(broker, &life.truncations, mirror, &topics);
    items.extend(lack.map(|text| NO_ROOM.to_wire(None, text)));
    items
}

/// Recovers the findings about retention from the `items` of [`logs`].
pub(super) fn expiring_findings<'a>(
    items: impl IntoIterator<Item = &'a MirrorCheckItem>,
) -> impl Iterator<Item = Finding> {
    items
        .into_iter()
        .filter_map(|item| match &item.details[..] {
            [text, topic] if item.id == Configs.id() => {
                Some(Finding::warning(FindingKind::Retention, text.as_str()).about(topic))
            }
            _ => None,
        })
}

/// Checks the certificate of `owner`, which expires `at_secs`.
pub(super) fn certificate(
    (owner, at_secs): (String, u64),
    settings: &CheckSettings,
    now_ms: i64,
) -> MirrorCheckItem {
    let at_ms = i64::try_from(at_secs.saturating_mul(1_000)).unwrap_or(i64::MAX);
    let (problem, text) = match at_ms - now_ms {
        left_ms @ ..=0 => (EXPIRED, format!("expired {} ago", span(-left_ms))),
        left_ms if left_ms < settings.certificate_validity_ms_min => {
            (EXPIRING, format!("expires in {}", span(left_ms)))
        }
        left_ms => (
            Certificates.note(),
            format!("is valid for {}", span(left_ms)),
        ),
    };
    problem.to_wire(None, format!("The certificate of {owner} {text}"))
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::config::MirrorConfig;

    use super::*;

    #[test]
    fn disks_and_certificates_pass_warn_and_fail_at_their_limits() {
        let settings = MirrorConfig::default().check_settings();
        let dir = |(offline, bytes): (Option<&str>, _)| LogDirSpace {
            path: "/data".into(),
            offline: offline.map(str::to_owned),
            bytes,
        };
        let dirs = [
            (None, Some((10 << 30, 100 << 30))),
            (None, Some((9 << 30, 100 << 30))),
            (None, Some((FREE_BYTES_MIN - 1, 1 << 30))),
            (Some("EIO"), Some((1 << 40, 1 << 40))),
            (None, None),
        ];
        let found = disks(NodeId(1), dirs.map(dir).into(), &settings);
        let statuses = Vec::from_iter(found.iter().map(|it| it.status));
        assert_eq!(statuses, [0, 1, 2, 2, 3]);
        let status = |days: u64| {
            let expiry = (String::new(), days.saturating_mul(86_400));
            certificate(expiry, &settings, 86_400_000).status
        };
        assert_eq!([u64::MAX, 15, 14, 1, 0].map(status), [0, 0, 1, 2, 2]);
    }
}
