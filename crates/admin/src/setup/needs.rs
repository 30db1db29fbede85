//! What must be prepared for a mirror: permissions, users and disk space. Pure.

use std::collections::BTreeSet;

use serde::Serialize;
use tarn_mirror_model::config::applications::{OFFSET_GAP, has_connect_siblings};
use tarn_mirror_model::config::exclusions::{MIN_ISR, is_excluded_by_default};
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{MirrorConfig, TOPICS_EXCLUDE};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_security::acl::{self, AclResourceType};
use tarn_types::topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use super::facts::{Authorizer, Facts, SetupRequest};
use super::file::{USUAL_OFFSET_GAP, exclusions, knows_offset_gap};
use super::permissions::{Permission, TOPICS};
use super::references;

/// The space that the selected topics need, without the archive. `None` means unknown.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskSpace {
    /// The number of their partitions.
    pub partitions: usize,
    /// The size of one replica of each, on the source's disks.
    pub source_bytes: Option<i64>,
    /// The size of all replicas on the destination.
    pub needed_bytes: Option<i64>,
    /// The free space of all brokers of the destination.
    pub free_bytes: Option<i64>,
}

/// A permission that the mirror lacks at the source.
#[derive(Debug, Serialize)]
pub struct Grant {
    /// What the mirror needs it for.
    pub purpose: &'static str,
    /// The command that grants it.
    pub command: String,
}

pub(super) fn disk_space(facts: &Facts) -> DiskSpace {
    let destination = &facts.destination;
    let add = |sum: Option<i64>, bytes: Option<i64>| Some(sum?.saturating_add(bytes?));
    let has_hidden_topics = facts.source.denied.contains(&TOPICS);
    let is_blind = has_hidden_topics && facts.selected().next().is_none();
    let mut space = DiskSpace {
        partitions: 0,
        source_bytes: (!is_blind).then_some(0),
        needed_bytes: (!is_blind).then_some(0),
        free_bytes: destination.free_bytes,
    };
    for (_, topic) in facts.selected() {
        let replicas = destination.replicas_of(topic) as i64;
        let needed = topic.bytes.map(|bytes| bytes.saturating_mul(replicas));
        space.partitions += topic.partitions;
        space.source_bytes = add(space.source_bytes, topic.bytes);
        space.needed_bytes = add(space.needed_bytes, needed);
    }
    space
}

pub(super) fn grants(request: &SetupRequest, facts: &Facts) -> Vec<Grant> {
    let principal = format!("User:{}", request.user.as_deref().unwrap_or("NAME"));
    let grant = |permission: &Permission| {
        let operations = Vec::from_iter(permission.operations.iter().map(ToString::to_string));
        let create = Command::new(Subcommand::CreateAcl)
            .option("--principal", &principal)
            .option("--operation", &operations.join(",").to_lowercase());
        let create = create.with(match permission.resource.kind {
            AclResourceType::Topic => "--topic *",
            AclResourceType::Group => "--group *",
            AclResourceType::TransactionalId => "--transactional-id *",
            _ => "--cluster",
        });
        let create = create.option("-b", &request.source);
        Grant {
            purpose: permission.purpose,
            command: create
                .with("--command-config source-admin.properties")
                .full_line(),
        }
    };
    facts.source.denied.iter().map(grant).collect()
}

pub(super) fn missing_users(request: &SetupRequest, facts: &Facts) -> Option<Vec<String>> {
    let existing = facts.destination.users.as_ref()?;
    let mut missing = Vec::new();
    for (user, hashes) in facts.source.users.as_ref()? {
        let mut stored = existing.get(user).into_iter().flatten();
        if request.user.as_ref() != Some(user) && !stored.any(|hash| hashes.contains(hash)) {
            missing.push(user.clone());
        }
    }
    Some(missing)
}

pub(super) fn other_users(request: &SetupRequest, facts: &Facts) -> Vec<String> {
    let Some(Authorizer::Enabled(acls)) = &facts.source.authorizer else {
        return Vec::new();
    };
    let allowed = acls
        .iter()
        .filter(|acl| acl.permission == acl::Permission::Allow);
    let users = allowed.filter_map(|acl| acl.principal.strip_prefix("User:"));
    let mut users = BTreeSet::from_iter(users);
    users.retain(|user| {
        let mut clusters = facts.source.users.iter().chain(&facts.destination.users);
        !["*", "ANONYMOUS"].contains(user)
            && request.user.as_deref() != Some(user)
            && !clusters.any(|scram_users| scram_users.contains_key(*user))
    });
    users.into_iter().map(String::from).collect()
}

fn fewer_replicas(facts: &Facts) -> Option<String> {
    let wanted = facts.unmatched_replicas()?;
    let destination = &facts.destination;
    let mut needs = Vec::new();
    if destination.brokers < wanted {
        needs.push(format!("{wanted} nodes"));
    }
    if destination
        .replicas
        .is_some_and(|replicas| replicas < wanted)
    {
        needs.push(format!("default.replication.factor={wanted}"));
    }
    Some(format!(
        "Topics will have fewer replicas than at the source, so check --strict will fail. Give \
         the destination {} and run setup again, or accept it: uncomment \
         mirror.check.ignore.items in the file.",
        needs.join(" and ")
    ))
}

/// New topics get the destination's default. Without a replica to spare, so do the mirrored ones,
/// and the operator must choose between durability and availability.
fn lower_min_isr(facts: &Facts) -> Option<String> {
    let wanted = facts.source.min_isr?;
    let destination = &facts.destination;
    if destination.min_isr? >= wanted || destination.brokers < wanted {
        return None;
    }
    let mut text = format!(
        "The source's brokers have a higher {MIN_ISR}, so check --strict will fail. To give the \
         destination the same, run {}.",
        Command::new(Subcommand::ConfigureCluster).set(MIN_ISR, &wanted.to_string())
    );
    let mut topics = facts.selected();
    if topics.any(|(_, topic)| destination.replicas_of(topic) == wanted) {
        text += &format!(
            " It can then reject writes while one broker is down. To keep the lower value, add \
             {MIN_ISR} to mirror.check.ignore.names."
        );
    }
    Some(text)
}

fn no_consistent_point(facts: &Facts) -> Option<String> {
    let source = &facts.source;
    let connect = Patterns::new(&MirrorConfig::default().connect_offsets_topics());
    let connect = connect.unwrap_or_default();
    let has_ids = source.transactional_ids.iter().flatten().next().is_some();
    let exists = |name: &str| source.topics.contains_key(name);
    let is_connect = |name: &str| connect.matches(name) || has_connect_siblings(name, exists);
    let has_connect = facts.selected().any(|(name, _)| is_connect(name));
    // A topic that is missing although it is in use is hidden, as by some hosted services.
    let is_unreadable = |name: &str, is_in_use: bool| match source.topics.get(name) {
        Some(topic) => topic.is_readable == Some(false),
        None => is_in_use,
    };
    let is_impossible =
        is_unreadable(TRANSACTION_STATE, has_ids) || is_unreadable(CONSUMER_OFFSETS, has_connect);
    ((has_ids || has_connect) && is_impossible).then(|| {
        format!(
            "The source has transactions or Kafka Connect, so a consistent failover needs READ on \
             {TRANSACTION_STATE} and {CONSUMER_OFFSETS}. The mirror cannot read both."
        )
    })
}

fn undecided_gap(request: &SetupRequest, facts: &Facts) -> Option<String> {
    (!knows_offset_gap(request, facts)).then(|| {
        format!(
            "The offset gap is not decided, so check --strict will fail. In the file, set \
             {OFFSET_GAP} to {USUAL_OFFSET_GAP} if an application stores its own offsets, as \
             Flink, Spark, Quix Streams and sinks that deduplicate by offset do. Otherwise set it \
             to 0."
        )
    })
}

/// The file does not exclude these topics, because Kafka 3 ignores the config for new records.
fn old_formats(facts: &Facts) -> Option<String> {
    let mut topics = BTreeSet::from_iter(facts.selected().map(|(name, _)| name.clone()));
    topics.retain(|name| facts.source.old_format_topics.contains(name));
    (!topics.is_empty()).then(|| {
        format!(
            "These topics have a message.format.version older than 0.11, and will fail if they \
             have records in that format: {}. To leave them out, set this under configs in the \
             file: {TOPICS_EXCLUDE}: {}",
            Vec::from_iter(topics.iter().map(String::as_str)).join(", "),
            exclusions(&(&topics | &facts.destination.taken_topics)),
        )
    })
}

fn default_exclusions(facts: &Facts) -> Option<String> {
    let mut topics = Vec::from_iter(facts.source.topics.keys().map(String::as_str));
    topics.retain(|name| is_excluded_by_default(name));
    (!topics.is_empty()).then(|| {
        format!(
            "The file leaves out the topics whose names begin with __: {}. If an \
             application needs one, list it under topics in the file.",
            topics.join(", ")
        )
    })
}

pub(super) fn warnings(request: &SetupRequest, facts: &Facts) -> Vec<String> {
    let destination = &facts.destination;
    let space = disk_space(facts);
    let lacks_space = matches!(
        space.needed_bytes.zip(space.free_bytes),
        Some((needed, free)) if needed > free
    );
    let lacks_authorizer = matches!(facts.source.authorizer, Some(Authorizer::Enabled(_)))
        && matches!(destination.authorizer, Some(Authorizer::Disabled));
    let mut taken = destination.taken_topics.iter();
    let warnings = [
        (
            destination.has_mirror,
            "The mirror exists, and apply unsets the configs that the file lacks. Run it with \
             --dry-run first.",
        ),
        (
            lacks_space && !destination.has_mirror,
            "The topics do not fit on the destination's disks.",
        ),
        (
            lacks_authorizer,
            "Only the source restricts access. Set authorizer.class.name on every node of the \
             destination.",
        ),
        (
            taken.any(|name| facts.source.topics.contains_key(name)),
            "The file excludes source topics whose names are in use on the destination.",
        ),
    ];
    let applicable = warnings.into_iter().filter(|(applies, _)| *applies);
    let mut warnings = Vec::from_iter(applicable.map(|(_, text)| text.to_owned()));
    warnings.extend(references::warnings(request, destination));
    warnings.extend(default_exclusions(facts));
    warnings.extend(old_formats(facts));
    warnings.extend(fewer_replicas(facts));
    warnings.extend(lower_min_isr(facts));
    warnings.extend(no_consistent_point(facts));
    warnings.extend(undecided_gap(request, facts));
    warnings
}
