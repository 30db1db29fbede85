//! `--history`: reads the events of a mirror page by page, and prints them in the order of time.
//! Not here: the table of a failover (`loss::report`).

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_types::{NodeId, now_ms};
use tarn_wire::messages::{
    DescribeMirrorLossResponse, MirrorEventValue as Event, ReadMirrorHistoryRequest,
    ReadMirrorHistoryResponse,
};
use tarn_wire::{Str, decode_exact};

use super::destination::Destination;
use super::loss::report::Loss;
use super::options::{Options, own};
use super::progress::Progress;
use super::report::or_dash;
use super::selection::Selection;
use super::table::table;
use super::{failure, patterns};
use crate::CliError;

/// What `--kind` takes.
const KINDS: [&str; 15] = [
    "command",
    "transition",
    "failure",
    "skip",
    "cut",
    "refresh",
    "acl",
    "failover",
    "loss",
    "groups",
    "verify",
    "promote",
    "drill",
    "split-brain",
    "dropped",
];
/// How many events are shown without `--limit`.
const LIMIT_DEFAULT: usize = 1_000;
/// How often a page is asked for while brokers name other brokers as the leader.
const REDIRECTS_MAX: u32 = 10;
/// The pause before the next of these questions grows by this.
const REDIRECT_PAUSE: Duration = Duration::from_millis(50);
/// Parts of one table, from several brokers and rounds, follow each other within this time.
const SAME_TABLE_MS: i64 = 30_000;
/// Most ranges of partitions in a line; the JSON has all.
const RANGES_MAX: usize = 4;

/// `--since` or `--until` as epoch ms; −1 when it is not given.
fn time_option(options: &Options, name: &str) -> Result<i64, CliError> {
    let parse = |text: &str| own::time_ms(text, now_ms());
    let expected = "an age such as 2h, or a time such as 2026-12-24T18:00:00Z";
    Ok(options
        .own
        .parsed(name, expected, parse)?
        .map_or(-1, |ms| ms.max(0)))
}

fn request(options: &Options, mirror: &str) -> Result<ReadMirrorHistoryRequest, CliError> {
    let kinds = options
        .own
        .parsed("kind", &format!("some of {}", KINDS.join(",")), |text| {
            let kind = |it: &String| KINDS.contains(&it.as_str()).then(|| Str::from(it));
            patterns::comma_list(text).iter().map(kind).collect()
        })?;
    Ok(ReadMirrorHistoryRequest {
        mirror_name: mirror.into(),
        kinds: kinds.unwrap_or_default(),
        patterns: options.topics.iter().map(Str::from).collect(),
        since_ms: time_option(options, "since")?,
        until_ms: time_option(options, "until")?,
        ..Default::default()
    })
}

async fn page(
    destination: &Destination,
    request: &ReadMirrorHistoryRequest,
) -> Result<ReadMirrorHistoryResponse, CliError> {
    let mut answer = destination.call_own(request).await?;
    for attempt in 0..REDIRECTS_MAX {
        let Some(leader) = NodeId(answer.leader_id).known() else {
            return Ok(answer);
        };
        tokio::time::sleep(REDIRECT_PAUSE * attempt).await;
        destination.brokers().await?;
        answer = destination.call_own_at(leader, request).await?;
    }
    Err(CliError::failed(
        "The history is moving to another broker; try again",
    ))
}

pub(super) async fn run(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    let limit: usize = options.own.number("limit")?.unwrap_or(LIMIT_DEFAULT);
    let mut request = request(options, mirror)?;
    // A write that was repeated left its events twice, under the same key here.
    let (mut events, mut unreadable) = (BTreeMap::new(), 0);
    let progress = Progress::new("events");
    while events.len() <= limit {
        // One more tells whether there are older ones.
        request.max_events = (limit - events.len())
            .saturating_add(1)
            .try_into()
            .unwrap_or(i32::MAX);
        let page = page(destination, &request).await?;
        for entry in page.events {
            match decode_exact::<Event>(entry.value, 0) {
                Ok(it) => events.extend([((it.time_ms, it.broker_id, it.sequence), it)]),
                Err(_) => unreadable += 1,
            }
        }
        progress.of(limit as u64).set(events.len() as u64);
        if page.next_offset < 0 || (0..=page.next_offset).contains(&request.before_offset) {
            break;
        }
        request.before_offset = page.next_offset;
    }
    drop(progress);
    // The history of a mirror that was deleted stays.
    if events.is_empty()
        && destination
            .list()
            .await?
            .iter()
            .all(|it| it.mirror != mirror)
    {
        return Err(CliError::failed(failure::unknown_mirror(mirror)));
    }
    let topics = events.values().map(|it| it.topic.as_str());
    let selection = Selection::of_records(&options.topics, topics, destination).await?;
    selection.print_warnings();
    // Not an error: the topic may be deleted, and its events outside the other filters.
    if let Err(error) = selection.check() {
        eprintln!("Warning: {error}");
    }
    let older = events.len().saturating_sub(limit);
    let events: Vec<Event> = events.into_values().skip(older).collect();
    if options.json {
        println!("{:#}", events.iter().map(event_json).collect::<Value>());
    } else {
        print!("{}{}", event_table(&events), loss_tables(&events));
    }
    if older > 0 {
        eprintln!("These are the newest {limit} events; --limit or --kind shows older ones");
    }
    if unreadable > 0 {
        eprintln!("{unreadable} events cannot be read; a newer release may have written them");
    }
    Ok(())
}

fn loss_of(event: &Event) -> Option<DescribeMirrorLossResponse> {
    decode_exact(event.loss.clone(), 0).ok()
}

fn time(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| "-".into(), |time| format!("{time:.3}"))
}

fn event_json(event: &Event) -> Value {
    let loss = loss_of(event).map(|answer| {
        let mut loss = Loss::default();
        loss.add(answer);
        loss.json()
    });
    json!({
        "time": time(event.time_ms),
        "timeMs": event.time_ms,
        "broker": event.broker_id,
        "kind": event.kind.as_str(),
        "topic": (!event.topic.is_empty()).then_some(event.topic.as_str()),
        "partitions": event.partitions,
        "text": event.text.as_str(),
        "loss": loss,
    })
}

/// Such as `0-3,7`.
fn ranges(partitions: &[i32]) -> String {
    let mut runs = partitions.chunk_by(|a, b| a.checked_add(1) == Some(*b));
    let range = |run: &[i32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    let mut parts: Vec<_> = runs.by_ref().take(RANGES_MAX).map(range).collect();
    if let more @ 1.. = runs.flatten().count() {
        parts.push(format!("+{more}"));
    }
    parts.join(",")
}

fn event_table(events: &[Event]) -> String {
    let cells = |event: &Event| {
        [
            time(event.time_ms),
            event.broker_id.to_string(),
            event.kind.to_string(),
            or_dash(&event.topic).into(),
            or_dash(&ranges(&event.partitions)).into(),
            event.text.to_string(),
        ]
    };
    table(
        ["TIME", "BROKER", "KIND", "TOPIC", "PARTITIONS", "EVENT"],
        events.iter().map(cells),
    )
}

/// The tables of failovers, each put together from its parts.
fn loss_tables(events: &[Event]) -> String {
    let mut tables: Vec<(&Event, Loss)> = Vec::new();
    for (event, part) in events
        .iter()
        .filter_map(|event| Some((event, loss_of(event)?)))
    {
        match tables
            .iter_mut()
            .rfind(|(first, _)| first.kind == event.kind)
        {
            Some((first, loss))
                if event.time_ms.saturating_sub(first.time_ms) <= SAME_TABLE_MS
                    && !loss.overlaps(&part) =>
            {
                loss.add(part)
            }
            _ => {
                let mut loss = Loss::default();
                loss.add(part);
                tables.push((event, loss));
            }
        }
    }
    let text = |(first, loss): &(&Event, Loss)| {
        let title = if first.kind == "loss" {
            "Answer of the source"
        } else {
            "Failover"
        };
        format!(
            "\n{title}, recorded at {}:\n{}",
            time(first.time_ms),
            loss.text()
        )
    };
    tables.iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn partitions_are_ranges_and_few() {
        assert_eq!(
            super::ranges(&[0, 1, 2, 4, 6, 7, 9, 11, 12]),
            "0-2,4,6-7,9,+2"
        );
    }
}
