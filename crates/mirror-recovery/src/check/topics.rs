//! The items about what only the source has: `topics` and `related-topics`.

use std::collections::{BTreeMap, BTreeSet};

use tarn_metadata::DesiredState;
use tarn_mirror_model::config::exclusions::is_excluded_by_default;
use tarn_mirror_model::config::patterns::exactly;
use tarn_mirror_model::config::{SOURCE_CLUSTER_ID, TOPICS_INCLUDE};
use tarn_mirror_model::notice::{Cause, PartitionRule};
use tarn_mirror_model::words::subject;
use tarn_security::acl::Resource;
use tarn_wire::Str;

use super::facts::Facts;
use super::report::Item::{RelatedTopics, Topics};
use super::report::{Problem, Remedy, Report};
use super::survey::SourceTopics;

const STREAMS_SUFFIXES: [&str; 4] = [
    "-changelog",
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];
/// The usual endings of Connect's three storage topics.
const CONNECT_SUFFIXES: [[&str; 2]; 3] = [
    ["offsets", "offset"],
    ["configs", "config"],
    ["statuses", "status"],
];
const SCHEMAS_TOPIC: &str = "_schemas";

const ADD: &str = "Add them with tarn mirror add. If they are not needed after a failover, list \
                   them in mirror.check.ignore.names.";
const NOT_MIRRORED: Problem<'_> = Topics.warn(
    "Source topics that are not mirrored:",
    ADD,
    Remedy::AddTopic,
);
const FUTILE: Problem<'_> = Topics.warn(
    "Included patterns that cannot match:",
    "Correct them with tarn mirror config.",
    Remedy::CorrectMirror,
);
const WAIT: &str = "Wait for the next metadata refresh.";
const UNDISCOVERED: Problem<'_> = Topics.warn(
    "Included topics that are not discovered yet:",
    WAIT,
    Remedy::Wait,
);
const GROWN: Problem<'_> = Topics.fail(
    "Topics with partitions that only the source has:",
    WAIT,
    Remedy::Wait,
);
const STREAMS: Problem<'_> = RelatedTopics.fail(
    "Kafka Streams topics that are not mirrored:",
    ADD,
    Remedy::AddTopic,
);
const PARTNER: Problem<'_> = RelatedTopics.fail(
    "Transaction partners that are not mirrored:",
    ADD,
    Remedy::AddTopic,
);
const SPLIT: Problem<'_> = RelatedTopics.fail(
    "Transaction partners that are in another mirror:",
    "A consistent point covers one mirror, so mirror these topics together. To accept torn \
     transactions, list them in mirror.check.ignore.names.",
    Remedy::Decide,
);
const SCHEMAS: Problem<'_> = RelatedTopics.fail(
    "The schema registry's topic is not mirrored",
    ADD,
    Remedy::AddTopic,
);
const CONNECT: Problem<'_> = RelatedTopics.fail(
    "Kafka Connect topics that are not mirrored:",
    ADD,
    Remedy::AddTopic,
);
const MAYBE_CONNECT: Problem<'_> = RelatedTopics.warn(
    "Kafka Connect topics that are not mirrored and may be needed:",
    ADD,
    Remedy::AddTopic,
);
const SAME_GROUP: Problem<'_> = RelatedTopics.warn(
    "Topics that are not mirrored but read together with mirrored ones:",
    ADD,
    Remedy::AddTopic,
);

type Groups = BTreeMap<Str, BTreeSet<Str>>;

/// Why a topic belongs with the mirrored ones.
#[derive(Debug, PartialEq, Eq)]
enum Tie<'a> {
    Streams { application: &'a str },
    Transaction { partner: &'a str },
    Schemas,
    Connect { is_proven: bool },
    Group { group: &'a str, topic: &'a str },
}

/// Finds the ties of source topics to `mirrored` ones. Pure.
struct Ties<'a> {
    mirrored: &'a BTreeSet<Str>,
    source: &'a SourceTopics,
    groups: &'a Groups,
    /// The groups that read a mirrored topic, and the applications that own one.
    tied_groups: BTreeSet<&'a str>,
    /// For each topic: a group that reads it, and a mirrored topic that the group reads.
    read_with: BTreeMap<&'a str, (&'a str, &'a str)>,
    /// For each topic: a mirrored topic that transactions write together with it.
    written_with: BTreeMap<&'a str, &'a str>,
}

/// The application id in the name of a Streams topic: the longest group id that is its prefix.
fn application<'a>(groups: &Groups, topic: &'a str) -> Option<&'a str> {
    let stem = STREAMS_SUFFIXES
        .iter()
        .find_map(|it| topic.strip_suffix(it))?;
    let mut prefixes = stem.rmatch_indices('-').map(|(at, _)| &stem[..at]);
    prefixes.find(|it| groups.contains_key(*it))
}

impl<'a> Ties<'a> {
    fn new(
        mirrored: &'a BTreeSet<Str>,
        source: &'a SourceTopics,
        groups: &'a Groups,
        transactions: &'a [BTreeSet<Str>],
    ) -> Ties<'a> {
        let first_mirrored = |topics: &'a BTreeSet<Str>| {
            let found = topics.iter().find(|it| mirrored.contains(*it));
            found.map(Str::as_str)
        };
        let owners = mirrored.iter().filter_map(|it| application(groups, it));
        let mut tied_groups = BTreeSet::from_iter(owners);
        let (mut read_with, mut written_with) = (BTreeMap::new(), BTreeMap::new());
        for (group, topics) in groups {
            if let Some(first) = first_mirrored(topics) {
                tied_groups.insert(group.as_str());
                let tie = (group.as_str(), first);
                read_with.extend(topics.iter().map(|it| (it.as_str(), tie)));
            }
        }
        for topics in transactions {
            if let Some(first) = first_mirrored(topics) {
                written_with.extend(topics.iter().map(|it| (it.as_str(), first)));
            }
        }
        Ties {
            mirrored,
            source,
            groups,
            tied_groups,
            read_with,
            written_with,
        }
    }

    fn of<'t>(&'t self, topic: &'t str) -> Option<Tie<'t>> {
        let application = application(self.groups, topic);
        if let Some(application) = application.filter(|it| self.tied_groups.contains(it)) {
            Some(Tie::Streams { application })
        } else if let Some(partner) = self.written_with.get(topic) {
            Some(Tie::Transaction { partner })
        } else if topic == SCHEMAS_TOPIC {
            Some(Tie::Schemas)
        } else if let Some(is_proven) = self.connect(topic) {
            Some(Tie::Connect { is_proven })
        } else {
            let (group, topic) = self.read_with.get(topic)?;
            Some(Tie::Group { group, topic })
        }
    }

    /// `None` unless the name is that of a Connect storage topic. `true` if another storage topic
    /// is mirrored, or a sink connector reads a mirrored topic.
    fn connect(&self, topic: &str) -> Option<bool> {
        let mut suffixes = CONNECT_SUFFIXES.iter().flatten();
        let stem = suffixes.find_map(|it| topic.strip_suffix(it))?;
        let sibling = |suffixes: &[&str; 2]| {
            let mut names = suffixes.iter().map(|it| format!("{stem}{it}"));
            names.find(|it| self.source.contains_key(it.as_str()))
        };
        let siblings = Vec::from_iter(CONNECT_SUFFIXES.iter().filter_map(sibling));
        let mut words = stem.split(['-', '_', '.']);
        let is_connect = words.any(|it| it.eq_ignore_ascii_case("connect"))
            || siblings.len() == CONNECT_SUFFIXES.len();
        let has_sink = || {
            let first = self.tied_groups.range("connect-"..).next();
            first.is_some_and(|it| it.starts_with("connect-"))
        };
        let is_mirrored = |name: &String| self.mirrored.contains(name.as_str());
        is_connect.then(|| siblings.iter().any(is_mirrored) || has_sink())
    }
}

fn add_tie(report: &mut Report, name: &str, tie: &Tie<'_>) {
    let own = Resource::topic(name);
    match *tie {
        Tie::Streams { application } => {
            let text = format_args!("{name} belongs to the Streams application {application}");
            report.add(STREAMS, &[own, Resource::group(application)], text);
        }
        Tie::Transaction { partner } => {
            let text = format_args!("{name} is tied to {partner} by transactions");
            report.add(PARTNER, &[own, Resource::topic(partner)], text);
        }
        Tie::Schemas => report.add(SCHEMAS, &[own], format_args!("{name} holds the schemas")),
        Tie::Connect { is_proven } => {
            let problem = if is_proven { CONNECT } else { MAYBE_CONNECT };
            let text = format_args!("{name} is named like a storage topic of Kafka Connect");
            report.add(problem, &[own], text);
        }
        Tie::Group { group, topic } => {
            let text = format_args!("{name} is read by group {group}, which also reads {topic}");
            let named = [own, Resource::group(group), Resource::topic(topic)];
            report.add(SAME_GROUP, &named, text);
        }
    }
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let (survey, image, now_ms) = (&facts.survey, &facts.image, facts.now_ms);
    report.passing(Topics, "No source topic or partition is missing");
    report.passing(RelatedTopics, "No related topic is missing");
    for futile in facts.config.futile_patterns() {
        if futile.key == TOPICS_INCLUDE {
            report.add(FUTILE, &[], &futile);
        }
    }
    let no_groups = Groups::new();
    let groups = survey.groups.for_item(report, RelatedTopics, now_ms);
    let Some(source) = survey.topics.for_item(report, Topics, now_ms) else {
        return;
    };
    let transactions = facts.sync_status.as_ref().map(|it| &it.tied_topics[..]);
    let groups = groups.unwrap_or(&no_groups);
    let ties = Ties::new(
        &facts.mirrored,
        source,
        groups,
        transactions.unwrap_or_default(),
    );
    let (include, exclude) = facts.config.topic_patterns().unwrap_or_default();
    let rejected = facts
        .notices
        .iter()
        .filter(|it| it.cause == Cause::Unjoined);
    let rejected = BTreeSet::from_iter(rejected.filter_map(|it| it.subject.topic()));
    let source_id = |mirror: &str| image.mirror(mirror)?.get(SOURCE_CLUSTER_ID);
    for (name, shape) in source {
        let count = &shape.partitions;
        let named = &[Resource::topic(name)];
        // Another mirror of the same source will do, except for a transaction partner.
        let mirror = image.membership(name).map(|member| &member.mirror);
        if let Some(mirror) = mirror.filter(|it| source_id(it) == source_id(&facts.mirror)) {
            if let Some(partner) = ties.written_with.get(name.as_str())
                && *mirror != facts.mirror
                && !facts.ignored.matches(name)
            {
                let text = format_args!("{name} of mirror {mirror} is tied to {partner}");
                let named = [
                    Resource::topic(name),
                    Resource::mirror(mirror),
                    Resource::topic(partner),
                ];
                report.add(SPLIT, &named, text);
            }
            let here = image.topic(name).filter(|_| facts.mirrored.contains(name));
            if let Some(here) = here.map(|it| it.partitions.len()).filter(|it| it < count) {
                let text = format_args!("{name} has {count} partitions at the source, {here} here");
                let problem = match image.membership(name).map(|member| member.desired) {
                    Some(DesiredState::Paused) => {
                        GROWN.advising(PartitionRule::PAUSED.advice, Remedy::Resume)
                    }
                    _ => GROWN,
                };
                report.add(problem, named, text);
            }
        } else if facts.ignored.matches(name) || rejected.contains(name) {
            continue;
        } else if include.matches(name) && !exclude.matches(name) {
            report.add(UNDISCOVERED, named, format_args!("{name} is included"));
        } else if let Some(tie) = ties.of(name) {
            add_tie(report, name, &tie);
        } else if !exclude.matches(name) {
            report.add(NOT_MIRRORED, named, format_args!("{name} is not mirrored"));
        }
    }
    implied_exclusions(facts, source, report);
}

/// Names the exclusions that the operator may not have written: the default, and the name of a
/// deleted mirror topic. Either can be intended, so this is no warning.
fn implied_exclusions(facts: &Facts, source: &SourceTopics, report: &mut Report) {
    let (include, exclude) = facts.config.topic_patterns().unwrap_or_default();
    let entries = BTreeSet::from_iter(facts.config.topic_lists().1);
    let mut found = 0_usize;
    let mut reasons = BTreeSet::new();
    for name in source.keys() {
        if facts.image.membership(name).is_some() || facts.ignored.matches(name) {
            continue;
        }
        let (reason, place) = if entries.contains(&exactly(name)) && include.matches(name) {
            ("by name", "is in")
        } else if is_excluded_by_default(name) && exclude.matches(name) {
            ("by the prefix __", "matches")
        } else {
            continue;
        };
        found += 1;
        reasons.insert(reason);
        let text = format_args!("{name} {place} mirror.topics.exclude, and has no copy");
        report.add(Topics.note(), &[Resource::topic(name)], text);
    }
    if found > 0 {
        let topics = subject(found, "source topic", ["is", "are"]);
        let reasons = Vec::from_iter(reasons).join(" or ");
        report.passing(
            Topics,
            format!("{topics} excluded {reasons}; no other is missing"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &str) -> BTreeSet<Str> {
        list.split(' ').map(Str::from).collect()
    }

    #[test]
    fn a_tie_needs_more_than_a_similar_name() {
        let mirrored = names("in a.config");
        let all = "connect-offsets a.offsets a.config a.status order-status connection-status";
        let source = names(all)
            .into_iter()
            .map(|it| (it, Default::default()))
            .collect();
        let groups = [("app", "in side"), ("app-v2", "other")];
        let groups = groups.map(|(id, topics)| (id.into(), names(topics))).into();
        let transactions = [names("in out"), names("other out2")];
        let ties = Ties::new(&mirrored, &source, &groups, &transactions);
        let (application, partner) = ("app", "in");
        for (topic, tie) in [
            ("app-store-changelog", Some(Tie::Streams { application })),
            ("app-by-key-repartition", Some(Tie::Streams { application })),
            ("app-v2-store-changelog", None),
            ("apple-store-changelog", None),
            ("out", Some(Tie::Transaction { partner })),
            ("out2", None),
            ("connect-offsets", Some(Tie::Connect { is_proven: false })),
            ("a.status", Some(Tie::Connect { is_proven: true })),
            ("order-status", None),
            ("connection-status", None),
            ("other", None),
        ] {
            assert_eq!(ties.of(topic), tie, "{topic}");
        }
        assert!(matches!(ties.of("side"), Some(Tie::Group { .. })));
    }
}
