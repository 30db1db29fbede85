//! What a mirror's refresh cannot do, for describe: each problem with its text and since when. A
//! problem is an event once, when it appears.
//!
//! No decision reads it. Bounded: texts are cut, problems and log lines are limited in number.
//!
//! Guards F-11: an operator learns of a problem without reading the log.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::text_cut;
use tarn_mirror_model::notice::{Cause, Notice, Subject, Visibility};
use tarn_mirror_source::seam::SourceError;
use tarn_wire::Str;

use crate::history::{Event, EventKind};

/// Most problems of one mirror that are kept.
const PROBLEMS_MAX: usize = 1_000;

/// Most lines that one refresh writes into the log.
const LOG_LINES_MAX: usize = 20;

/// Shortest time between two log lines about the same problem when only its text changes.
const LOG_AGAIN_MS: i64 = 60_000;

/// What the ACL sync finds, apart from its own failure.
pub(super) const ACL_CAUSES: [Cause; 4] = [
    Cause::Acl,
    Cause::AclRevocation,
    Cause::AclUndecided,
    Cause::ClusterAcl,
];

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What is wrong.
    pub text: String,
    /// Since when, epoch ms.
    pub since_ms: i64,
    logged_ms: i64,
    /// The step could not reach the source.
    is_unreachable: bool,
}

/// Kind and item.
pub(crate) type ProblemKey = (Cause, Str);

/// The problems of one mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems(BTreeMap<ProblemKey, Problem>);

/// What one refresh found. Kinds it did not get to keep the problems they had.
#[derive(Debug, Default)]
pub(crate) struct Found {
    problems: BTreeMap<ProblemKey, String>,
    looked_at: Vec<Cause>,
    /// Settings of the source that by intent have no effect here, each with the reason.
    pub unused: BTreeMap<Str, String>,
    /// The error of the first step that could not reach the source.
    pub unreachable: Option<SourceError>,
    /// The problems of all such steps.
    unreachable_steps: BTreeSet<ProblemKey>,
}

impl Found {
    /// Notes a problem. What is beyond the limit is left out.
    pub(crate) fn note(&mut self, kind: Cause, item: &str, text: &str) {
        if self.problems.len() < PROBLEMS_MAX {
            let key = (kind, Str::from(text_cut(item)));
            self.problems.insert(key, text_cut(text).to_owned());
        }
    }

    /// Notes a step that failed with `error`.
    pub(crate) fn note_failed(&mut self, kind: Cause, item: &str, text: &str, error: SourceError) {
        self.note(kind, item, text);
        if error.is_unreachable() {
            self.unreachable.get_or_insert(error);
            self.unreachable_steps.insert((kind, Str::from(item)));
        }
    }

    /// Forgets what was noted of these kinds.
    pub(crate) fn discard(&mut self, kinds: &[Cause]) {
        self.problems.retain(|(kind, _), _| !kinds.contains(kind));
    }

    /// This kind was checked completely: problems that were not noted are over.
    pub(crate) fn complete(&mut self, kind: Cause) {
        self.looked_at.push(kind);
    }
}

impl Problems {
    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (&ProblemKey, &Problem)> {
        self.0.iter()
    }

    /// One notice for each.
    pub fn notices(&self) -> impl Iterator<Item = Notice> {
        self.iter().map(|(key, problem)| {
            Notice::new(key.0, subject(key), problem.text.as_str()).since(problem.since_ms)
        })
    }

    /// The problem of this kind with this item.
    pub(crate) fn get(&self, kind: Cause, item: &str) -> Option<&Problem> {
        self.0.get(&(kind, Str::from(item)))
    }

    /// The whole source is unreachable, which is one problem instead of one for each step.
    pub(crate) fn forget_unreachable_steps(&mut self) {
        self.0.retain(|_, problem| !problem.is_unreachable);
    }

    /// Takes over what a refresh found; gives the events of what is new and what is over.
    pub(crate) fn take(&mut self, mirror: &str, found: Found, now_ms: i64) -> Vec<Event> {
        let mut events = Vec::new();
        let Found {
            problems,
            looked_at,
            unreachable_steps,
            ..
        } = found;
        let is_over = |key: &ProblemKey| looked_at.contains(&key.0) && !problems.contains_key(key);
        self.0.retain(|key, problem| {
            let over = is_over(key);
            if over {
                events.push(event(mirror, key, &format!("resolved: {}", problem.text)));
            }
            !over
        });
        let mut lines = 0;
        for (key, text) in problems {
            let known = self.0.get(&key);
            let is_news = known.is_none_or(|k| {
                k.text != text && now_ms.saturating_sub(k.logged_ms) >= LOG_AGAIN_MS
            });
            if is_news && lines < LOG_LINES_MAX {
                events.push(event(mirror, &key, &text).warning());
            }
            lines += usize::from(is_news);
            let problem = Problem {
                since_ms: known.map_or(now_ms, |k| k.since_ms),
                logged_ms: known.filter(|_| !is_news).map_or(now_ms, |k| k.logged_ms),
                is_unreachable: unreachable_steps.contains(&key),
                text,
            };
            self.0.insert(key, problem);
        }
        if lines > LOG_LINES_MAX {
            let more = lines - LOG_LINES_MAX;
            let text = format!("{more} more problems; see tarn mirror status, or --describe");
            events.push(Event::of_mirror(mirror, EventKind::Refresh, text).warning());
        }
        events
    }
}

fn subject((cause, item): &ProblemKey) -> Subject {
    match cause.rule().visibility {
        Visibility::Topic => Subject::Topic(item.clone()),
        Visibility::Groups | Visibility::Cluster => Subject::Mirror(item.clone()),
    }
}

fn event(mirror: &str, key: &ProblemKey, text: &str) -> Event {
    let (cause, item) = key;
    if let Subject::Topic(topic) = subject(key) {
        let text = format!("{}: {text}", cause.rule().kind);
        return Event::of_topic(mirror, &topic, EventKind::Refresh, text);
    }
    let kind = match cause {
        cause if ACL_CAUSES.contains(cause) => EventKind::Acl,
        _ => EventKind::Refresh,
    };
    Event::of_mirror(mirror, kind, format!("{item}: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(list: &[(Cause, &str, &str)], complete: &[Cause]) -> Found {
        let mut found = Found::default();
        for (kind, item, text) in list {
            found.note(*kind, item, text);
        }
        complete.iter().for_each(|kind| found.complete(*kind));
        found
    }

    #[test]
    fn a_problem_keeps_its_beginning_until_it_is_over() {
        use Cause::{TopicConfigs as Configs, Unjoined as Join};
        let mut problems = Problems::default();
        problems.take("m", found(&[(Configs, "t", "denied")], &[Configs]), 10);
        problems.take(
            "m",
            found(&[(Configs, "t", "denied again")], &[Configs]),
            20,
        );
        let known = problems.get(Configs, "t").unwrap();
        assert_eq!((known.text.as_str(), known.since_ms), ("denied again", 10));
        // Another step was done, this one was not reached.
        problems.take("m", found(&[], &[Join]), 30);
        assert!(problems.get(Configs, "t").is_some());
        problems.take("m", found(&[], &[Configs]), 40);
        assert_eq!(problems.iter().count(), 0);
    }

    #[test]
    fn steps_that_missed_a_dying_source_are_forgotten_and_other_failures_stay() {
        let mut all = Found::default();
        let step = Cause::RefreshStep;
        all.note_failed(step, "a", "x", SourceError::Unreachable("down".into()));
        all.note_failed(step, "b", "x", SourceError::Other("denied".into()));
        let mut problems = Problems::default();
        problems.take("m", all, 1);
        assert_eq!(problems.iter().count(), 2);
        problems.forget_unreachable_steps();
        assert!(problems.get(step, "a").is_none() && problems.get(step, "b").is_some());
    }

    /// Texts and numbers are limited, whatever the source says.
    #[test]
    fn problems_are_bounded() {
        let mut all = Found::default();
        for n in 0..2 * PROBLEMS_MAX {
            all.note(Cause::Unjoined, &format!("t{n}"), &"x".repeat(40_000));
        }
        let mut problems = Problems::default();
        problems.take("m", all, 1);
        assert_eq!(problems.iter().count(), PROBLEMS_MAX);
        assert!(problems.iter().all(|(_, p)| p.text.len() <= 1024));
    }
}
