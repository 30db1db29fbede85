//! A report as one HTML page, without scripts or external resources. Pure.

use tarn_mirror_model::words::count;

use super::charts;
use super::entries::is_summarized;
use super::entry::EntryKind;
use super::entry_page;
use super::events::{EventList, Verifications, VerifyResult};
use super::markup::Cell::{Alarm, Number, Text, Time};
use super::markup::{CAVEAT, Html, NOTE, byte_rate, duration, number, percent, select, time};
use super::report::{AuditReport, Restorable};
use super::timeline::{CAUSES, Status};
use crate::history::HistoryEvent;

/// All that the page needs.
pub const CONTENT_SECURITY_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'";

const METHOD: [&str; 5] = [
    "The RPO (recovery point objective) is measured as the age of the oldest record that a \
     failover could lose, in the partition that lags most. While a partition cannot be copied, it \
     is the time since its copy was last known to be complete.",
    "The destination cluster measures it every 10 seconds, and compares it with the target then \
     in force. A peak between two samples can be up to 10 seconds higher.",
    "A sample is met if every partition was measured and within the target, and missed if any \
     was above it. All other time is unknown.",
    "Only the topics of this mirror count, until they fail over. A drill creates writable copies \
     of them. The result of a test is recorded if tarn mirror drill create --run has run it.",
    "A broker that crashes loses the events that it has not stored yet. This page is not signed.",
];

impl AuditReport {
    /// The main findings, in a few sentences.
    pub fn conclusion(&self) -> String {
        let total = &self.summary;
        let mut text = match total.status {
            Status::Missed => {
                format!(
                    "The RPO target was missed for {}.",
                    duration(total.missed_ms)
                )
            }
            Status::Met if total.inactive_ms == 0 => "Every sample met the RPO target.".into(),
            _ if total.met_ms > 0 => {
                let share = percent(total.met_ms, total.time_ms..total.end_ms);
                format!("The RPO target was met for {share} of the period.")
            }
            _ => "This period has no complete measurement of the RPO.".into(),
        };
        if total.unknown_ms > 0 {
            text += &format!(" For {}, the RPO is unknown.", duration(total.unknown_ms));
        }
        if total.inactive_ms > 0 {
            text += &format!(
                " For {}, no topic was mirrored.",
                duration(total.inactive_ms)
            );
        }
        let failovers = self
            .entries
            .iter()
            .filter(|it| it.kind == EntryKind::Failover);
        let topics = failovers.flat_map(|entry| entry.topics.values());
        let losses = topics.filter_map(|topic| topic.lost_offsets);
        if let lost @ 1.. = losses.fold(0, i64::saturating_add) {
            let offsets = count(lost, "offset");
            text += &format!(" At least {offsets} had no copy after a failover.");
        }
        if self
            .verifications
            .days
            .iter()
            .any(|days| days.different > 0)
        {
            text += " A verification found a difference from the source.";
        }
        text
    }

    /// The page.
    pub fn html(&self) -> String {
        let title = format!("Disaster recovery report: {}", self.mirror);
        let mut html = Html::default();
        html.markup(
            "<!doctype html>\n<html lang='en'><head><meta charset='utf-8'>\n\
             <meta name='viewport' content='width=device-width'>\n\
             <meta http-equiv='Content-Security-Policy' content=\"",
        );
        html.markup(CONTENT_SECURITY_POLICY);
        html.markup("\">\n");
        html.element("title", &title);
        html.markup(concat!(
            "<style>\n",
            include_str!("style.css"),
            "</style></head><body>\n"
        ));
        html.element("h1", &title);
        self.write_facts(&mut html);
        self.write_figures(&mut html);
        self.write_incidents(&mut html);
        self.write_drills(&mut html);
        self.write_charts(&mut html);
        self.write_outages(&mut html);
        self.write_gaps(&mut html);
        write_verifications(&mut html, &self.verifications);
        write_restorable(&mut html, &self.restorable);
        self.write_other_events(&mut html);
        html.markup("<h2>Method</h2><ul class='method'>");
        for text in METHOD {
            html.element("li", text);
        }
        html.markup("</ul></body></html>\n");
        html.finish()
    }

    fn write_facts(&self, html: &mut Html) {
        let series = &self.series;
        let mut period = format!("{} to {} UTC", time(series.since_ms), time(series.until_ms));
        if self.created_ms >= Some(series.since_ms) {
            period += ", since the mirror was created";
        }
        let source = match (&self.source, &self.source_cluster_id) {
            (Some(address), Some(id)) => format!("Cluster {id} at {address}"),
            (Some(address), None) => address.clone(),
            (None, _) => "Unknown: the mirror has been deleted".into(),
        };
        let destination = self.cluster_id.as_deref().unwrap_or("unknown");
        let mut targets = Vec::from_iter(series.samples.iter().filter_map(|step| step.target_ms));
        targets.extend(series.target_ms);
        let target = match targets.iter().min().zip(targets.iter().max()) {
            Some((lowest, highest)) if lowest == highest => duration(*lowest),
            Some((lowest, highest)) => format!(
                "{}; it has varied between {} and {}",
                duration(targets[targets.len() - 1]),
                duration(*lowest),
                duration(*highest)
            ),
            None => "Unknown".into(),
        };
        let version = env!("CARGO_PKG_VERSION");
        html.markup("<dl class='facts'>");
        for (name, value) in [
            ("Period", period),
            ("RPO target", target),
            ("Source", source),
            ("Destination", format!("Cluster {destination}")),
            (
                "Generated",
                format!("{} UTC by Tarn {version}", time(self.generated_ms)),
            ),
        ] {
            html.element("dt", name);
            html.element("dd", &value);
        }
        html.markup("</dl>\n");
    }

    fn write_figures(&self, html: &mut Html) {
        let total = &self.summary;
        html.element("p class='conclusion'", &self.conclusion());
        let of_miss = if total.missed_ms > 0 {
            "dd class='alarm'"
        } else {
            "dd"
        };
        let worst = total.rpo_ms.map_or("Unknown".into(), duration);
        html.markup("<dl class='figures'>");
        for (name, tag, value) in [
            (
                "Target met",
                "dd",
                percent(total.met_ms, total.time_ms..total.end_ms),
            ),
            ("Target missed", of_miss, duration(total.missed_ms)),
            ("Unknown", "dd", duration(total.unknown_ms)),
            ("Worst sampled RPO", of_miss, worst),
        ] {
            html.markup("<div>");
            html.element("dt", name);
            html.element(tag, &value);
            html.markup("</div>");
        }
        html.markup("</dl>\n");
    }

    fn write_incidents(&self, html: &mut Html) {
        html.element("h2", "Incidents");
        write_missing_events(html, &self.failovers);
        let mut entries = self.entries.iter();
        if entries.all(|entry| entry.kind == EntryKind::Drill) {
            let text = match self.failovers.events.is_empty() {
                true => "None is on record.",
                false => "None is summarized here. See Other events.",
            };
            html.element("p", text);
        }
        entry_page::write_incidents(html, &self.entries);
    }

    fn write_drills(&self, html: &mut Html) {
        html.element("h2", "Drills");
        write_missing_events(html, &self.drills);
        let mut entries = self.entries.iter();
        if entries.all(|entry| entry.kind != EntryKind::Drill) {
            let text = match self.drills.events.iter().all(is_summarized) {
                true => "None is on record.",
                false => "None is summarized here. See Other events.",
            };
            html.element("p", text);
        }
        entry_page::write_drills(html, &self.entries);
    }

    /// Fences, restores and split brains, and all that was recorded below format level 6.
    fn write_other_events(&self, html: &mut Html) {
        let all = self.failovers.events.iter().chain(&self.drills.events);
        let mut events = Vec::from_iter(all.filter(|event| !is_summarized(event)));
        if events.is_empty() {
            return;
        }
        events.sort_by_key(|event| event.time_ms);
        html.element("h2", "Other events");
        write_events(html, &events);
    }

    fn write_charts(&self, html: &mut Html) {
        let step = duration(self.series.step_ms);
        html.element("h2", "Recovery point");
        let caption = format!(
            "How much recent data a failover could have lost (RPO). Each bar is the worst value in \
             {step}, on a logarithmic scale."
        );
        html.element(NOTE, &caption);
        charts::rpo(html, &self.series);
        html.element("h2", "Throughput");
        let mut caption = format!("Each bar is the average rate of copying in {step}.");
        if let Some(rate) = self.summary.bytes_per_second {
            caption += &format!(" Over all measured time, it is {}.", byte_rate(rate));
        }
        html.element(NOTE, &caption);
        charts::throughput(html, &self.series);
    }

    fn write_outages(&self, html: &mut Html) {
        html.element("h2", "Outages");
        if self.outages.is_empty() {
            return html.element("p", "None was recorded. The samples can miss a short one.");
        }
        let caption = format!(
            "Times in which the target was missed or copying was interrupted. Outages within {} \
             may share a row.",
            duration(self.resolution_ms)
        );
        html.element(NOTE, &caption);
        let mut rows = Vec::new();
        for outage in select(html, &self.outages, "worst", |outage| outage.rpo_ms) {
            let causes = CAUSES
                .iter()
                .filter(|(_, name, _)| outage.causes.contains(name));
            rows.push([
                Time(outage.start_ms),
                Time(outage.end_ms),
                Text(Vec::from_iter(causes.map(|(.., text)| *text)).join(", ")),
                Number(
                    outage
                        .rpo_ms
                        .map_or("not observed".into(), |_| duration(outage.missed_ms)),
                ),
                Number(outage.rpo_ms.map_or("–".into(), duration)),
            ]);
        }
        html.table(["From", "To", "Cause", "Target missed", "Worst RPO"], rows);
    }

    fn write_gaps(&self, html: &mut Html) {
        if self.gaps.is_empty() {
            return;
        }
        html.element("h2", "Unknown periods");
        let caption = "The RPO of some or all partitions was not recorded. This time never counts \
                       as met, and may hide outages.";
        html.element(NOTE, caption);
        let mut rows = Vec::new();
        for gap in select(html, &self.gaps, "longest", |gap| gap.unknown_ms) {
            rows.push([
                Time(gap.start_ms),
                Time(gap.end_ms),
                Text(duration(gap.unknown_ms)),
            ]);
        }
        html.table(["Between", "And", "Unknown for"], rows);
    }
}

fn write_missing_events(html: &mut Html, list: &EventList) {
    if let Some(ms) = list.unknown_before_ms {
        let text = format!(
            "Unknown before {}: earlier events are not available.",
            time(ms)
        );
        html.element(CAVEAT, &text);
    }
    if let Some(ms) = list.dropped_at_ms.last() {
        let text = format!(
            "Partly unknown: brokers could not store some events before {}.",
            time(*ms)
        );
        html.element(CAVEAT, &text);
    }
    if list.unreadable > 0 {
        let events = count(list.unreadable, "event");
        html.element(
            CAVEAT,
            &format!("Partly unknown: {events} could not be read."),
        );
    }
}

/// The limit of rows leaves out the events of single partitions first.
fn write_events(html: &mut Html, events: &[&HistoryEvent]) {
    let mut rows = Vec::new();
    let has_partitions = events.iter().any(|event| !event.partitions.is_empty());
    let superlative = if has_partitions {
        "most important"
    } else {
        "latest"
    };
    let rank = |event: &&HistoryEvent| (event.partitions.is_empty(), event.time_ms);
    for event in select(html, events, superlative, rank) {
        let kind = match event.kind.as_str() {
            // It includes the lifting of a failover's fence.
            "promote" => "switchover or fence",
            kind => kind,
        };
        let text = match &event.topic {
            Some(topic) => format!("{kind} ({topic}): {}", event.text),
            None => format!("{kind}: {}", event.text),
        };
        rows.push([Time(event.time_ms), Text(text)]);
    }
    html.table(["Time", "Event"], rows);
}

fn write_event_section(html: &mut Html, title: &str, list: &EventList) {
    html.element("h2", title);
    write_missing_events(html, list);
    if list.events.is_empty() {
        html.element("p", "None is on record.");
    }
    write_events(html, &Vec::from_iter(&list.events));
}

fn write_verifications(html: &mut Html, verifications: &Verifications) {
    if verifications.days.is_empty() {
        return write_event_section(html, "Verifications", &verifications.others);
    }
    html.element("h2", "Verifications");
    let caption = "The numbers count comparisons of one partition with the source; a verification \
                   may cover only some topics. Consecutive days with the same result share a row.";
    html.element(NOTE, caption);
    write_missing_events(html, &verifications.others);
    let mut rows = Vec::new();
    for days in select(html, &verifications.days, "worst", |days| days.result) {
        let result = match days.result {
            VerifyResult::Equal => Text("Equal".into()),
            VerifyResult::PartlyEqual => match days.share().percentage() {
                Some(_) if days.share().compared == 0 => Text("No record was sampled".into()),
                Some(share) => Text(format!("Samples equal: {share} of the records")),
                None => Text("Samples equal".into()),
            },
            VerifyResult::Incomplete => Text("Incomplete".into()),
            VerifyResult::Different => Alarm("Different"),
        };
        rows.push([
            Time(days.first_ms),
            Time(days.last_ms),
            result,
            Number(number(days.equal)),
            Number(number(days.partly_equal)),
            Number(number(days.different)),
            Number(number(days.uncompared)),
        ]);
    }
    let heads = [
        "First",
        "Last",
        "Result",
        "Equal",
        "Sampled",
        "Different",
        "Incomplete",
    ];
    html.table(heads, rows);
    write_events(html, &Vec::from_iter(&verifications.others.events));
}

fn write_restorable(html: &mut Html, restorable: &Restorable) {
    html.element("h2", "Restorable times");
    let caption = "The earlier states to which topics could be restored when this report was \
                   generated.";
    html.element(NOTE, caption);
    let mut text = match restorable.retention_ms {
        None => "Unknown: the archive could not be read.".into(),
        Some(0) => "The mirror takes no restore points.".into(),
        Some(_) if restorable.ranges.is_empty() => "No restore point was found.".into(),
        Some(ms) => format!("Restore points are kept for {}.", duration(ms)),
    };
    // A restore to the printed second must find its point.
    let point_ms = |ms: i64| ms.saturating_add(999);
    if let Some(ms) = restorable.newest_in_bucket_ms {
        text += &format!(
            " The newest one in object storage is from {}.",
            time(point_ms(ms))
        );
    }
    html.element("p", &text);
    for warning in &restorable.warnings {
        html.element(CAVEAT, warning);
    }
    let point = |ms: Option<i64>| ms.map_or(Alarm("None"), |ms| Time(point_ms(ms)));
    let mut rows = Vec::new();
    for range in select(html, &restorable.ranges, "latest", |range| range.last_ms) {
        let points = Text(number(range.points as i64));
        rows.push([
            point(Some(range.first_ms)),
            point(Some(range.last_ms)),
            points,
        ]);
    }
    html.table(["From", "To", "Restore points"], rows);
    let mut rows = Vec::new();
    let topics = select(html, &restorable.topics, "least covered", |topic| {
        topic.first_ms.unwrap_or(i64::MAX)
    });
    for topic in topics {
        rows.push([
            point(topic.first_ms),
            point(topic.last_ms),
            Text(topic.topic.clone()),
        ]);
    }
    html.table(["Earliest", "Latest", "Topic"], rows);
}
