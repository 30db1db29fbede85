//! The report of 90 eventful days, and of any response. `TARN_REPORT_PAGE=FILE` saves the page.

use proptest::collection::vec;
use proptest::prelude::*;
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::timeline::{
    Cause, Causes, Copied, Coverage, DAY_MS, MINUTE_MS, Period, SAMPLE_MS, Sample, StoredPeriod,
};
use tarn_mirror_model::verify::{Share, VerifiedCounts};
use tarn_wire::messages::read_mirror_timeline_response::StoredMirrorPeriod;
use tarn_wire::messages::{MirrorEventValue, ReadMirrorTimelineResponse};
use tarn_wire::{decode_exact, encode_body};

use super::entries::fixture::{ANN, did, drill, loss, round_trip};
use super::events::VerifyResult;
use super::markup::{duration, percent};
use super::timeline::Status;
use super::*;
use crate::archive::{Archive, ArchivedTopic};
use crate::history::{History, HistoryEvent};

const START_MS: i64 = 20_727 * DAY_MS;

/// The sample that begins so long after the start, if the cluster was up.
fn sample(after_ms: i64) -> Option<Sample> {
    let day = after_ms / DAY_MS;
    let minute = after_ms % DAY_MS / MINUTE_MS;
    let is_weekend = matches!(day % 7, 2 | 3);
    let load = (1_300 - (minute - 800).abs()) * (90 + day) / if is_weekend { 200 } else { 100 };
    let mut sample = Sample {
        time_ms: START_MS + after_ms + SAMPLE_MS,
        coverage: Coverage::Complete,
        rpo_ms: Some(load / 4 + (after_ms / HOUR_MS).pow(3) % 307),
        target_ms: if day < 60 { 60_000 } else { 30_000 },
        causes: Causes::default(),
        copied: Some(Copied {
            bytes: load * 300_000,
            offsets: load * 400,
        }),
    };
    match (day, minute) {
        (17, 830..877) => {
            sample.causes.insert(Cause::SourceUnreachable);
            sample.rpo_ms = Some(after_ms % DAY_MS - 830 * MINUTE_MS + SAMPLE_MS);
        }
        (37, _) | (38, ..300) => return None,
        (52, 545..547) => {
            sample.causes.insert(Cause::LeaderUnavailable);
            sample.coverage = Coverage::Partial;
        }
        // Only the later target is missed.
        (45 | 71, 130) if after_ms % MINUTE_MS == 0 => sample.rpo_ms = Some(48_000),
        _ => {}
    }
    Some(sample)
}

fn response(hours: std::ops::Range<i64>) -> ReadMirrorTimelineResponse {
    let mut response = ReadMirrorTimelineResponse {
        now_ms: START_MS + hours.end * HOUR_MS,
        target_ms: 30_000,
        since_ms: START_MS + hours.start * HOUR_MS,
        until_ms: START_MS + hours.end * HOUR_MS,
        step_ms: HOUR_MS,
        ..Default::default()
    };
    for hour_ms in hours.map(|hour| hour * HOUR_MS) {
        let mut stored = StoredPeriod {
            created_ms: None,
            period: Period::new(START_MS + hour_ms),
        };
        let times = (hour_ms..hour_ms + HOUR_MS).step_by(SAMPLE_MS as usize);
        times
            .filter_map(sample)
            .for_each(|sample| stored.period.add(&sample));
        if stored.period.known_ms() > 0 {
            response.periods.push(StoredMirrorPeriod {
                value: encode_body(&stored.to_wire(), 0)
                    .unwrap()
                    .to_bytes()
                    .unwrap(),
                ..Default::default()
            });
        }
    }
    response
}

fn event(hour: i64, kind: &str, text: &str) -> HistoryEvent {
    HistoryEvent::from(MirrorEventValue {
        time_ms: START_MS + hour * HOUR_MS + 754_000,
        kind: kind.into(),
        text: text.into(),
        ..Default::default()
    })
}

fn history(events: Vec<HistoryEvent>) -> History {
    History {
        events,
        has_older: false,
        unreadable: 0,
        retained_since_ms: Some(0),
        losses: Vec::new(),
    }
}

fn verifications() -> Verifications {
    let mut events = vec![event(
        1_540,
        "verify",
        "payments-7 differs at offset 88102331",
    )];
    for hour in (0..90 * 24).filter(|hour| sample(hour * HOUR_MS).is_some()) {
        let different = i32::from(hour == 1_540);
        let uncompared = if hour == 422 { 96 } else { 0 };
        let counts = VerifiedCounts {
            equal: 96 - different - uncompared,
            partly_equal: 0,
            different,
            uncompared,
            share: Share::default(),
        };
        events.push(HistoryEvent {
            verified: Some(counts),
            ..event(hour, "verify", "")
        });
    }
    Verifications::new(EventList::new(history(events), START_MS))
}

fn archive(topics: &[&str]) -> Archive {
    let minutes = (0..4_000).chain(4_025..7 * 24 * 60);
    let points_ms =
        Vec::from_iter(minutes.map(|minute| START_MS + 83 * DAY_MS + minute * MINUTE_MS));
    let topic = |name: &&str| ArchivedTopic {
        topic: name.to_string(),
        topic_id: String::new(),
        partitions: 32,
        first_ms: points_ms.first().copied(),
        last_ms: points_ms.last().copied(),
        purged_ms: None,
    };
    Archive {
        mirror: "prod".into(),
        from: None,
        retention_ms: 7 * DAY_MS,
        topics: topics.iter().map(topic).collect(),
        points_ms,
        brokers: Vec::new(),
        bucket: None,
        warnings: Vec::new(),
    }
}

fn first_hour(mirror: &str) -> AuditReport {
    AuditReport::new(mirror, &Timeline::decode(response(0..1)).unwrap())
}

#[test]
fn ninety_days_keep_every_miss_and_every_gap() {
    use VerifyResult::{Different, Equal, Incomplete};
    let mut drills = Vec::new();
    for (hour, what) in [(321, "created 96 partitions"), (324, "deleted 3 topics")] {
        let text = format!("{what} under the prefix drill- by User:ann from 10.2.0.14");
        drills.push(event(hour, "drill", &text));
    }
    let report = AuditReport {
        cluster_id: Some("q1Sh-9_ISia_zwGINzRvyQ".into()),
        source: Some("kafka-1.example.com:9093,kafka-2.example.com:9093".into()),
        source_cluster_id: Some("MkU3OEVBNTcwNTJENDM2Qg".into()),
        drills: EventList::new(history(drills), START_MS),
        verifications: verifications(),
        restorable: Restorable::new(archive(&["inventory", "orders", "payments"])),
        ..AuditReport::new("prod", &Timeline::decode(response(0..90 * 24)).unwrap())
    };
    let page = report.html();
    if let Some(file) = std::env::var_os("TARN_REPORT_PAGE") {
        std::fs::write(file, &page).unwrap();
    }
    assert_eq!(report.summary.missed_ms, 46 * MINUTE_MS + SAMPLE_MS);
    let gaps = Vec::from_iter(report.gaps.iter().map(|gap| gap.unknown_ms));
    assert_eq!(gaps, [29 * HOUR_MS, 2 * MINUTE_MS]);
    let outages = report.outages.iter();
    assert_eq!(
        Vec::from_iter(outages.map(|outage| (outage.end_ms - outage.start_ms, outage.causes[0]))),
        [
            (47 * MINUTE_MS, "sourceUnreachable"),
            (2 * MINUTE_MS, "leaderUnavailable"),
            (SAMPLE_MS, "behind")
        ]
    );
    let steps = |status| {
        report
            .series
            .samples
            .iter()
            .filter(move |step| step.status == status)
    };
    let misses = Vec::from_iter(steps(Status::Missed).filter_map(|step| step.rpo_ms));
    assert_eq!(misses, [47 * MINUTE_MS, 48_000]);
    assert_eq!(
        [Status::Unknown, Status::Met].map(|status| steps(status).count()),
        [6, 352]
    );
    let results = Vec::from_iter(report.verifications.days.iter().map(|days| days.result));
    assert_eq!(results, [Equal, Incomplete, Equal, Equal, Different, Equal]);
    assert_eq!(report.restorable.ranges.len(), 2);
    for text in [
        "98.62%",
        "For 1 d 5 h 2 min, the RPO is unknown. A verification found a difference",
        "missed for 46 min 10 s",
        "between 30 s and 1 min",
        "payments-7",
    ] {
        assert!(page.contains(text), "{text}");
    }
}

/// Writes `report-12.html` and `report-120.html` into `target/tmp`, for a look in a browser.
#[test]
fn the_page_of_a_round_trip_does_not_grow_with_its_partitions() {
    let program = std::env::current_exe().unwrap();
    let directory = program.ancestors().nth(3).unwrap().join("tmp");
    std::fs::create_dir_all(&directory).unwrap();
    let mut row_counts = Vec::new();
    for (partitions, deleted) in [(12, "336"), (120, "3,360")] {
        let mut events = round_trip(partitions);
        for (minute, id, result) in [(60, 1, Act::FailTest), (180, 2, Act::PassTest)] {
            events.push(drill(minute, Act::CreateDrill, id));
            events.push(drill(minute + 4, result, id));
            events.push(drill(minute + 4, Act::DeleteDrill, id));
        }
        events.push(did(1_200, ANN, Act::DeleteSaved, &[("orders", 56)]));
        events.push(event(12, "failover", "fenced 3 topics at the source"));
        let report = AuditReport {
            entries: entries::entries(&events),
            failovers: EventList::new(history(events), START_MS),
            ..AuditReport::new("prod", &Timeline::decode(response(0..24)).unwrap())
        };
        let page = report.html();
        std::fs::write(directory.join(format!("report-{partitions}.html")), &page).unwrap();
        for text in [
            "Failover, 2026-10-01 10:00:00 UTC",
            "3 h 10 min, until 2026-10-01 13:10:00",
            format!("Deleted {deleted} lost records on the source").as_str(),
            "Deleted 56 saved records",
            "Test failed",
            "Test passed",
            "failover: fenced 3 topics",
        ] {
            assert!(page.contains(text), "{text}");
        }
        assert!(!page.contains("before they were mirrored"));
        assert!(!page.contains("The JSON report has all"));
        row_counts.push(page.matches("<tr>").count());
    }
    assert_eq!(row_counts[0], row_counts[1]);
}

#[test]
fn the_author_of_an_undo_is_not_shown_as_the_author_of_the_deletion() {
    for (act, label) in [
        (Act::BeginUndo, "Handled by"),
        (Act::Accept, "Handled by"),
        (Act::DeleteSaved, "By"),
    ] {
        let events = vec![did(60, ANN, act, &[("orders", 1)])];
        let report = AuditReport {
            entries: entries::entries(&events),
            ..first_hour("prod")
        };
        let page = report.html().replace('\n', "");
        let fact = format!("<dt>{label}</dt><dd>{ANN}</dd>");
        assert!(page.contains(&fact), "{fact}");
    }
}

#[test]
fn sampled_days_show_the_compared_share() {
    let sampled = |hour, compared| HistoryEvent {
        verified: Some(VerifiedCounts {
            partly_equal: 1,
            share: Share {
                compared,
                unsampled: 1_000 - compared,
            },
            ..VerifiedCounts::default()
        }),
        ..event(hour, "verify", "")
    };
    for (events, expected) in [
        (
            vec![sampled(1, 10), sampled(2, 1_000), sampled(25, 20)],
            "Samples equal: at least 1.50% of the records",
        ),
        (vec![sampled(1, 0)], "No record was sampled"),
    ] {
        let mut report = first_hour("m");
        report.verifications = Verifications::new(EventList::new(history(events), START_MS));
        assert!(report.html().contains(expected), "{expected}");
    }
}

#[test]
fn the_conclusion_names_a_loss_that_no_sample_shows() {
    for (lost, is_named) in [(0, false), (2, true)] {
        let mut report = first_hour("m");
        report.entries = entries::entries(&[loss([5, 6], "orders", &[lost])]);
        let text = report.conclusion();
        let sentence = format!("At least {lost} offsets had no copy after a failover.");
        assert_eq!(text.ends_with(&sentence), is_named, "{text}");
    }
}

#[test]
fn missing_events_are_said_to_be_unknown() {
    let page = |change: fn(&mut History)| {
        let mut history = history(vec![event(5, "drill", "")]);
        change(&mut history);
        let mut report = first_hour("m");
        report.drills = EventList::new(history, START_MS);
        report.html()
    };
    let complete = page(|history| history.retained_since_ms = Some(START_MS));
    assert!(!complete.contains("class='caveat'"));
    let expired = page(|history| history.retained_since_ms = Some(START_MS + HOUR_MS));
    assert!(expired.contains("Unknown before 2026-10-01 01:00:00"));
    let limited = page(|history| history.has_older = true);
    assert!(limited.contains("Unknown before 2026-10-01 05:12:34"));
    let dropped = page(|history| history.events.push(event(6, "dropped", "")));
    assert!(dropped.contains("could not store some events before 2026-10-01 06:12:34"));
    assert!(page(|history| history.unreadable = 2).contains("2 events could not be read"));
    let many = page(|history| {
        history
            .events
            .extend((6..200).map(|hour| event(hour, "drill", "")))
    });
    assert!(many.contains("the 100 latest of 195"));
}

#[test]
fn rounding_never_flatters() {
    assert_eq!(percent(RETENTION_MS - SAMPLE_MS, 0..RETENTION_MS), "99.99%");
    let texts = [0, 5_001, 60_000, 60_001, 2 * HOUR_MS - 1].map(duration);
    assert_eq!(texts, ["0 s", "5.1 s", "1 min", "1 min 1 s", "2 h"]);
}

/// The characters of a page that have a meaning in HTML, with `text` in every field.
fn structure(text: &str) -> String {
    let mut drill = event(0, text, text);
    drill.topic = Some(text.into());
    let mut archive = archive(&[text]);
    archive.warnings.push(text.into());
    let mut events = Vec::new();
    for act in [Act::FailOver, Act::Purge, Act::Skip, Act::CreateDrill] {
        let mut event = did(0, text, act, &[(text, 1)]);
        event.effect.as_mut().unwrap().drill_prefix = text.into();
        events.push(event);
    }
    let report = AuditReport {
        entries: entries::entries(&events),
        cluster_id: Some(text.into()),
        source: Some(text.into()),
        source_cluster_id: Some(text.into()),
        drills: EventList::new(history(vec![drill]), START_MS),
        restorable: Restorable::new(archive),
        ..first_hour(text)
    };
    report
        .html()
        .matches(['<', '>', '"', '\'', '\u{1b}', '\u{202e}'])
        .collect()
}

#[test]
fn no_text_of_a_user_becomes_markup() {
    let text = "</title><b class=\"a\" id='b'>&lt;\u{1b}\u{202e}";
    assert_eq!(structure(text), structure("plain"));
    let page = first_hour("a&lt;").html();
    assert!(page.contains("a&amp;lt;"));
    for reference in ["<script", "<link", "src=", "href=", "@import", "//"] {
        assert!(!page.contains(reference), "{reference}");
    }
}

proptest! {
    #[test]
    fn a_corrupt_response_is_rejected_or_adds_up(changes in vec(any::<(usize, u8)>(), 1..4)) {
        let frame = encode_body(&response(421..423), 0).unwrap();
        let mut bytes = frame.to_bytes().unwrap().to_vec();
        for (position, byte) in changes {
            let position = position % bytes.len();
            bytes[position] = byte;
        }
        if let Ok(Ok(timeline)) = decode_exact(bytes.into(), 0).map(Timeline::decode) {
            let report = AuditReport::new("m", &timeline);
            let steps = &report.series.samples;
            prop_assert!(steps.len() <= 400 && steps.iter().all(|step| step.unknown_ms >= 0));
            let unknown_ms: i64 = report.gaps.iter().map(|gap| gap.unknown_ms).sum();
            prop_assert_eq!(unknown_ms, report.summary.unknown_ms);
            prop_assert!(!report.html().contains("NaN"));
        }
    }
}
