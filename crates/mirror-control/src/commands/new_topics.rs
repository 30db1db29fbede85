//! Finds the topics that applications have created on this cluster during an outage. Pure.
//!
//! The metadata does not say when a topic was created. A failover therefore lists the topics that
//! exist, in a hidden key of the mirror. When mirroring resumes, a list of the new topics replaces
//! that list. A new topic counts until its failback has finished or is released.

use std::collections::BTreeSet;

use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_metadata::{DesiredState, Image, Record, TopicImage};
use tarn_types::topics::is_internal;
use tarn_wire::{Str, Uuid};

use super::definition::config_record;
use super::drill;

const KEY: &str = ".new-topics";
const ALL_EXCEPT: &str = "except:";
const ONLY: &str = "only:";
/// With more topics in no mirror, the list would exceed the length of a config value.
const LISTED_MAX: usize = 2_500;

/// The checksums of topic IDs.
type Checksums = BTreeSet<u32>;

/// Which of the topics in no mirror are new.
enum Listing {
    /// During an outage.
    AllExcept(Checksums),
    /// After an outage.
    Only(Checksums),
}

fn checksum(topic_id: Uuid) -> u32 {
    tarn_records::crc32c(&topic_id.0)
}

impl Listing {
    fn of(image: &Image, mirror: &str) -> Option<Listing> {
        let value = image.mirror(mirror)?.get(KEY)?;
        let parse = |list: &str| -> Checksums {
            let numbers = list.split(',').map(str::parse::<u32>);
            numbers.filter_map(Result::ok).collect()
        };
        match value.strip_prefix(ALL_EXCEPT) {
            Some(list) => Some(Listing::AllExcept(parse(list))),
            None => Some(Listing::Only(parse(value.strip_prefix(ONLY)?))),
        }
    }

    fn is_new(&self, topic: &TopicImage) -> bool {
        match self {
            Listing::AllExcept(earlier) => !earlier.contains(&checksum(topic.id)),
            Listing::Only(new) => new.contains(&checksum(topic.id)),
        }
    }

    /// A list that is too long is dropped, so that no topic counts as new.
    fn to_record(&self, mirror: &str) -> Record {
        let (prefix, checksums) = match self {
            Listing::Only(new) if new.is_empty() => return config_record(mirror, KEY, None),
            Listing::Only(new) => (ONLY, new),
            Listing::AllExcept(earlier) => (ALL_EXCEPT, earlier),
        };
        if checksums.len() > LISTED_MAX {
            return config_record(mirror, KEY, None);
        }
        let list = Vec::from_iter(checksums.iter().map(u32::to_string)).join(",");
        config_record(mirror, KEY, Some(&format!("{prefix}{list}")))
    }
}

/// The topics that no mirror has ever had, without internal topics and drills.
fn local_topics(image: &Image) -> Vec<&TopicImage> {
    let drills = image
        .mirrors()
        .flat_map(|(mirror, _)| drill::list(image, mirror));
    let drills = BTreeSet::from_iter(drills.map(|drill| &drill.topic.name));
    let is_local = |topic: &&TopicImage| {
        let first = topic.partition(0);
        image.membership(&topic.name).is_none()
            && first.is_none_or(|partition| partition.mirror.failover.is_none())
            && !is_internal(&topic.name)
            && !drills.contains(&topic.name)
    };
    let topics = image.topics().iter().map(|topic| &**topic);
    topics.filter(is_local).collect()
}

/// The new topics of the listing that are neither copied nor released.
fn undecided<'a>(image: &'a Image, mirror: &str, listing: &Listing) -> Vec<&'a TopicImage> {
    let mut topics = local_topics(image);
    topics.retain(|topic| {
        let state = FailbackState::of(image, mirror, &topic.name);
        let is_new = listing.is_new(topic) || state.phase != FailbackPhase::NotBegun;
        is_new && !state.is_released && state.phase != FailbackPhase::Finished
    });
    topics
}

/// The failed-over topics of the mirror, each with the state of its failback.
fn failed_over(image: &Image, mirror: &str) -> Vec<(Str, FailbackState)> {
    let members = image.members_of(mirror);
    let stopped = members.filter(|(_, member)| member.desired == DesiredState::Stopped);
    let with_state = stopped.map(|(topic, _)| {
        let state = FailbackState::of(image, mirror, topic);
        (topic.clone(), state)
    });
    with_state.collect()
}

/// The listing, unless its outage has ended because every topic was released or deleted.
fn current_listing(image: &Image, mirror: &str) -> Option<Listing> {
    let listing = Listing::of(image, mirror)?;
    let is_current = match listing {
        Listing::Only(_) => true,
        Listing::AllExcept(_) => {
            let topics = failed_over(image, mirror);
            topics.iter().any(|(_, state)| !state.is_released)
        }
    };
    is_current.then_some(listing)
}

/// The topics that were created during an outage of the mirror, and wait for a failback.
pub fn list<'a>(image: &'a Image, mirror: &str) -> Vec<&'a TopicImage> {
    match current_listing(image, mirror) {
        Some(listing) => undecided(image, mirror, &listing),
        None => Vec::new(),
    }
}

/// The record of a failover. The new topics of an earlier outage stay new.
pub(super) fn begin_outage(image: &Image, mirror: &str) -> Option<Record> {
    let has_begun = matches!(current_listing(image, mirror), Some(Listing::AllExcept(_)));
    if has_begun {
        return None;
    }
    let local = local_topics(image);
    let mut earlier = Checksums::from_iter(local.iter().map(|topic| checksum(topic.id)));
    for topic in list(image, mirror) {
        earlier.remove(&checksum(topic.id));
    }
    Some(Listing::AllExcept(earlier).to_record(mirror))
}

/// The record of an add, if the add completes a failback or leaves no topic failed over.
pub(super) fn end_outage(image: &Image, mirror: &str, added: &[Str]) -> Option<Record> {
    let listing @ Listing::AllExcept(_) = Listing::of(image, mirror)? else {
        return None;
    };
    let added = BTreeSet::from_iter(added);
    let topics = failed_over(image, mirror);
    let adds_all = topics.iter().all(|(topic, _)| added.contains(topic));
    let completes_failback = topics
        .iter()
        .any(|(topic, state)| added.contains(topic) && state.phase == FailbackPhase::Finished);
    if added.is_empty() || !(adds_all || completes_failback) {
        return None;
    }
    let new = undecided(image, mirror, &listing);
    let new = new.iter().map(|topic| checksum(topic.id));
    Some(Listing::Only(new.collect()).to_record(mirror))
}

/// The records that keep a restored topic from counting as new.
pub(super) fn exempt(image: &Image, topic_id: Uuid) -> Vec<Record> {
    let mut records = Vec::new();
    for (mirror, _) in image.mirrors() {
        if let Some(Listing::AllExcept(mut earlier)) = Listing::of(image, mirror) {
            earlier.insert(checksum(topic_id));
            records.push(Listing::AllExcept(earlier).to_record(mirror));
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::TopicRecord;

    use self::Step::{Add, Create, FailBack, FailOver, Release, Restore};
    use super::super::{Change, ChangeTopics, change_topics, members, rejoin};
    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Create(&'static str),
        Restore(&'static str),
        Add(&'static str),
        FailOver(&'static str),
        FailBack(&'static str),
        Release(&'static str),
    }

    fn id(topic: &str) -> Uuid {
        Uuid([topic.as_bytes()[0]; 16])
    }

    fn records(image: &Image, step: Step) -> Vec<Record> {
        let mut state = FailbackState::default();
        match step {
            Create(topic) => {
                let created = TopicRecord {
                    name: topic.into(),
                    topic_id: id(topic),
                    ..Default::default()
                };
                vec![created.into()]
            }
            Restore(topic) => [records(image, Create(topic)), exempt(image, id(topic))].concat(),
            Add(topic) => {
                let name = Str::from(topic);
                let desired = DesiredState::Mirroring;
                let joined = members::desire(&name, id(topic), &"m".into(), desired, id(topic));
                [vec![joined], rejoin::records(image, "m", &[name])].concat()
            }
            FailOver(topic) => {
                let request = ChangeTopics {
                    topics: vec![(topic.into(), Uuid::ZERO)],
                    ..ChangeTopics::new("m".into(), Change::Remove)
                };
                change_topics(image, &request).unwrap().records
            }
            FailBack(topic) => {
                state.phase = FailbackPhase::Finished;
                vec![state.to_record(image, "m", topic)]
            }
            Release(topic) => {
                state.is_released = true;
                vec![state.to_record(image, "m", topic)]
            }
        }
    }

    fn apply(image: &Image, records: &[Record]) -> Image {
        let offset = image.offset() + records.len() as i64;
        image.apply(records, offset, 1).unwrap().0
    }

    /// The mirror has `a` and `b`, of which `a` has failed over. `earlier` is in no mirror.
    fn new_topics_after(steps: &[Step]) -> String {
        let mirror = config_record("m", "bootstrap.servers", Some("a:1"));
        let mut image = apply(&Image::default(), &[mirror]);
        let setup = [
            Create("a"),
            Create("b"),
            Create("earlier"),
            Add("a"),
            Add("b"),
            FailOver("a"),
        ];
        for step in setup.iter().chain(steps) {
            image = apply(&image, &records(&image, *step));
        }
        let topics = list(&image, "m");
        Vec::from_iter(topics.iter().map(|topic| topic.name.as_str())).join(" ")
    }

    #[test]
    fn a_topic_is_new_if_it_was_created_during_an_outage_and_is_not_copied_or_released() {
        #[rustfmt::skip]
        let cases: [(&[Step], &str); 11] = [
            (&[], ""),
            (&[Create("x"), Restore("r")], "x"),
            (&[Create("x"), FailOver("b"), Create("y")], "x y"),
            (&[Create("x"), Create("y"), FailBack("x")], "y"),
            (&[Create("x"), Create("y"), Release("y")], "x"),
            (&[Release("a"), Create("x")], ""),
            (&[Create("x"), Add("a"), Create("y")], "x"),
            (&[Create("x"), Add("a"), Release("x")], ""),
            (&[FailOver("b"), Add("a"), Create("x")], "x"),
            (&[FailOver("b"), FailBack("a"), Add("a"), Create("x")], ""),
            (&[Create("x"), Add("a"), Create("y"), FailOver("a"), Create("z")], "x z"),
        ];
        for (steps, expected) in cases {
            assert_eq!(new_topics_after(steps), expected, "{steps:?}");
        }
    }
}
