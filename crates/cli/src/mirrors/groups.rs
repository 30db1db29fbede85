//! `--describe --groups`: the offsets of groups at the source and here, as a table or as JSON.
//!
//! Not here: what is synced and why not; the broker says that.

use serde_json::{Value, json};
use tarn_wire::messages::describe_mirror_groups_response::{
    DescribedGroupOffset, DescribedMirrorGroup,
};
use tarn_wire::messages::{DescribeMirrorGroupsRequest, DescribeMirrorGroupsResponse};

use super::destination::Destination;
use super::options::Options;
use super::report::{MirrorRow, number};
use super::selection::choose;
use super::table::table;
use crate::CliError;

const HEADS: [&str; 8] = [
    "MIRROR",
    "GROUP",
    "TOPIC",
    "PARTITION",
    "SOURCE-OFFSET",
    "OFFSET-HERE",
    "HELD-BACK-BY",
    "SKIPPED-BECAUSE",
];

/// A mirror with its groups.
type Described = (String, DescribeMirrorGroupsResponse);

pub(super) async fn describe(
    options: &Options,
    destination: &Destination,
    mirrors: Vec<MirrorRow>,
) -> Result<(), CliError> {
    let mut described = Vec::new();
    let mut topics = None;
    if !options.topics.is_empty() {
        let rows = destination.describe(options.mirror.as_deref()).await?.rows;
        topics = Some(choose(
            &options.topics,
            rows.iter().map(|it| it.topic.as_str()),
        )?);
    }
    for MirrorRow { mirror, .. } in mirrors {
        let request = DescribeMirrorGroupsRequest {
            mirror_name: mirror.as_str().into(),
            ..Default::default()
        };
        let mut answer = destination.call_own(&request).await?;
        if let Some(topics) = &topics {
            // A group whose offsets are unknown may read these topics.
            answer.groups.retain_mut(|group| {
                let is_unknown = group.offsets.is_empty();
                group
                    .offsets
                    .retain(|it| topics.contains(it.topic.as_str()));
                is_unknown || !group.offsets.is_empty()
            });
        }
        for group in &mut answer.groups {
            let offsets = &mut group.offsets;
            offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        }
        described.push((mirror, answer));
    }
    if options.json {
        println!("{:#}", described.iter().map(to_json).collect::<Value>());
        return Ok(());
    }
    print!("{}", table(HEADS, described.iter().flat_map(rows)));
    for (mirror, answer) in &described {
        for note in notes(answer) {
            eprintln!("Mirror {mirror}: {}", note.replace(char::is_control, " "));
        }
    }
    Ok(())
}

fn notes(answer: &DescribeMirrorGroupsResponse) -> Vec<&str> {
    let mut notes: Vec<&str> = answer.problems.iter().map(|it| it.as_str()).collect();
    let mut offsets = answer.groups.iter().flat_map(|group| &group.offsets);
    if offsets.any(|offset| offset.last_known) {
        notes.push("offsets with * are those of the last sync; the source did not tell them now");
    }
    if answer.groups.is_empty() && notes.is_empty() {
        notes.push(
            "no group has offsets of its topics. If you miss one, check mirror.groups.include, and \
             that the mirror at the source and you here have DESCRIBE on the group",
        );
    }
    notes
}

fn rows((mirror, answer): &Described) -> Vec<[String; 8]> {
    let none = [DescribedGroupOffset {
        topic: "-".into(),
        partition: -1,
        ..Default::default()
    }];
    let mut rows = Vec::new();
    for group in &answer.groups {
        let offsets = match group.offsets.as_slice() {
            [] => &none,
            offsets => offsets,
        };
        rows.extend(offsets.iter().map(|it| {
            let why = group.skipped_because.as_deref();
            [
                mirror.clone(),
                group.group_id.to_string(),
                it.topic.to_string(),
                number(it.partition.into()),
                number(it.source_offset) + if it.last_known { "*" } else { "" },
                number(it.offset),
                number(it.held_back_by),
                why.or(it.skipped_because.as_deref()).unwrap_or("-").into(),
            ]
        }));
    }
    rows
}

fn to_json((mirror, answer): &Described) -> Value {
    let known = |number: i64| (number >= 0).then_some(number);
    let offset = |it: &DescribedGroupOffset| {
        json!({
            "topic": it.topic.as_str(),
            "partition": it.partition,
            "sourceOffset": known(it.source_offset),
            "lastKnown": it.last_known,
            "offset": known(it.offset),
            "heldBackBy": known(it.held_back_by),
            "skippedBecause": it.skipped_because.as_deref(),
        })
    };
    let group = |it: &DescribedMirrorGroup| {
        json!({
            "group": it.group_id.as_str(),
            "skippedBecause": it.skipped_because.as_deref(),
            "offsets": it.offsets.iter().map(offset).collect::<Value>(),
        })
    };
    json!({
        "mirror": mirror,
        "problems": answer.problems.iter().map(|it| it.as_str()).collect::<Value>(),
        "groups": answer.groups.iter().map(group).collect::<Value>(),
    })
}
