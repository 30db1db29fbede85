//! The tables against the samples of KIP-1279 and its prototype, and the lines about problems.

use super::*;
use tarn_admin::{TarnFields, utc};
use tarn_types::NodeId;

fn row(topic: &str, partition: i32, offsets: (i64, i64, i64), state: MirrorState) -> PartitionRow {
    PartitionRow {
        mirror: "my-mirror".into(),
        topic: topic.into(),
        partition,
        source_offset: offsets.0,
        destination_offset: offsets.1,
        lag: offsets.2,
        state,
        last_mirror_epoch: -1,
        retry_attempt: 0,
        error_message: None,
        lag_ms: -1,
        leader: NodeId(1),
        desired_state: Some(MirrorState::Mirroring),
        last_fetch_age_ms: -1,
        tarn: TarnFields::default(),
    }
}

#[test]
fn describe_prints_the_table_of_april_2026_with_its_trailing_blanks() {
    let rows = [
        row("bar", 0, (2324, 2324, 0), MirrorState::Mirroring),
        row("foo", 0, (69, 66, 3), MirrorState::Mirroring),
        row("foo", 1, (-1, -1, -1), MirrorState::Preparing),
    ];
    let want = include_str!("expected/describe.txt");
    assert_eq!(describe_table(ToolStyle::Mirrors, &rows), want);
}

#[test]
fn cluster_mirrors_has_a_wider_lag_column_and_its_own_state_names() {
    let table = describe_table(
        ToolStyle::ClusterMirrors,
        &[row("foo", 1, (-1, -1, -1), MirrorState::Preparing)],
    );
    assert_eq!(
        table.lines().nth(1),
        Some(
            "my-mirror                      foo                                      1          \
             -               -                  -          LOG_TRUNCATION"
        )
    );
}

#[test]
fn nothing_to_describe_says_so() {
    assert_eq!(
        describe_table(ToolStyle::Mirrors, &[]),
        "No mirror partitions found\n"
    );
    assert_eq!(describe_json(ToolStyle::Mirrors, &[], &[]), "[]\n");
}

#[test]
fn long_names_keep_their_right_end() {
    let long = "x".repeat(40) + "end";
    let table = describe_table(
        ToolStyle::Mirrors,
        &[row(&long, 0, (1, 1, 0), MirrorState::Mirroring)],
    );
    let column = table.lines().nth(1).and_then(|l| l.get(31..71)).unwrap();
    assert_eq!(column, format!("...{}end", "x".repeat(34)));
}

#[test]
fn list_is_the_specifications_table() {
    let rows = [
        MirrorRow {
            mirror: "my-mirror".into(),
            topics: 2,
            source_cluster_id: "8-DTvGQ7QXqvT5HYhlnUyA".into(),
            source_bootstrap: "src1:9092,src2:9092".into(),
        },
        MirrorRow {
            mirror: "new-mirror".into(),
            topics: 1,
            source_cluster_id: String::new(),
            source_bootstrap: String::new(),
        },
    ];
    let want = include_str!("expected/list.txt");
    assert_eq!(list_table(ToolStyle::Mirrors, &rows), want);
    assert_eq!(list_table(ToolStyle::Mirrors, &[]), "No mirrors found\n");
}

#[test]
fn json_has_the_fields_in_order_and_survives_percent_signs() {
    let mut one = row("t", 0, (69, 66, 3), MirrorState::Mirroring);
    one.error_message = Some("100% of %s".into());
    let json = describe_json(ToolStyle::Mirrors, &[one], &[]);
    assert!(json.starts_with(concat!(
        r#"[{"mirror":"my-mirror","topic":"t","partition":0,"sourceOffset":69,"#,
        r#""destinationOffset":66,"lag":3,"state":"MIRRORING","lastMirrorEpoch":-1,"#,
        r#""retryAttempt":0,"errorMessage":"100% of %s","lagMs":-1,"leader":1,"#,
        r#""desiredState":"MIRRORING""#
    )));
    assert!(json.ends_with("}]\n"));
}

#[test]
fn failed_table_is_the_specifications() {
    let mut first = row("foo", 1, (-1, -1, -1), MirrorState::Failed);
    (first.retry_attempt, first.error_message) = (3, Some("boom".into()));
    let mut second = row("gone", 0, (-1, -1, -1), MirrorState::Failed);
    (second.retry_attempt, second.error_message) =
        (-1, Some("The source topic is deleted.".into()));
    let want = include_str!("expected/failed.txt");
    assert_eq!(
        failed_table(
            &[
                first,
                second,
                row("ok", 0, (1, 1, 0), MirrorState::Mirroring)
            ],
            100
        ),
        want
    );
    assert_eq!(
        failed_table(&[row("ok", 0, (1, 1, 0), MirrorState::Mirroring)], 100),
        "No failed partitions found\n"
    );
}

#[test]
fn a_long_error_is_cut_to_eighty_characters() {
    let mut one = row("foo", 1, (-1, -1, -1), MirrorState::Failed);
    one.error_message = Some("e".repeat(81));
    let table = failed_table(&[one], 10);
    assert!(table.ends_with(&format!(" {}...\n", "e".repeat(77))));
}

#[test]
fn an_unreachable_source_is_told_once_a_mirror_with_the_last_good_answer() {
    let mut old = row("a", 0, (5, 5, 0), MirrorState::Mirroring);
    (old.error_message, old.last_fetch_age_ms) = (
        Some("source unreachable: cannot connect to 127.0.0.1:1".into()),
        9_000,
    );
    old.tarn.source_fault = Some(tarn_client::ConnectFault::NoResponse);
    let mut young = old.clone();
    (young.partition, young.last_fetch_age_ms) = (1, 4_000);
    let mut failed = old.clone();
    (failed.state, failed.mirror) = (MirrorState::Failed, "other".into());
    let lines = stalled_lines(&[old, young, failed], 1_700_000_004_000);
    assert_eq!(
        lines,
        [
            "Mirror my-mirror: source unreachable since 2023-11-14T22:13:20Z: \
             cannot connect to 127.0.0.1:1"
        ]
    );
}

#[test]
fn times_are_right_around_leap_days() {
    assert_eq!(utc(0), "1970-01-01T00:00:00Z");
    assert_eq!(utc(951_782_400_000), "2000-02-29T00:00:00Z");
    assert_eq!(utc(1_709_251_199_000), "2024-02-29T23:59:59Z");
    assert_eq!(utc(1_709_251_200_000), "2024-03-01T00:00:00Z");
    assert_eq!(utc(-1), "1969-12-31T23:59:59Z");
    assert_eq!(
        utc(i64::MAX),
        format!("{} ms", i64::MAX),
        "outside of the calendar"
    );
}

/// A notice is in the JSON with the time since when it holds; a problem also has one line on
/// standard error.
#[test]
fn notices_are_fields_of_the_json_and_lines_on_standard_error() {
    let notice = |cause, subject, text: &str| NoticeRow {
        mirror: "my-mirror".into(),
        notice: tarn_mirror_model::notice::Notice::new(cause, subject, text)
            .since(1_700_000_000_000),
    };
    let topic = |name: &str| Subject::Topic(name.into());
    let notices = [
        notice(Cause::TopicConfigs, topic("foo"), "denied"),
        notice(
            Cause::RefreshStep,
            Subject::Mirror("discovery".into()),
            "no answer",
        ),
        notice(Cause::CarriedConfigs, topic("foo"), "retention.ms=-1"),
        notice(Cause::Unjoined, topic("bar"), "belongs to another mirror"),
    ];
    let mut rows = [row("foo", 0, (9, 9, 0), MirrorState::Mirroring)];
    rows[0].tarn.skipped_offsets = 50;
    let json = describe_json(ToolStyle::Mirrors, &rows, &notices);
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json[0]["skippedOffsets"], 50);
    assert_eq!(json[0]["notices"].as_array().map(Vec::len), Some(3));
    assert_eq!(json[0]["notices"][0]["sinceMs"], 1_700_000_000_000_i64);
    assert_eq!(
        (&json[1]["topic"], &json[1]["partition"]),
        (&json!("bar"), &json!(-1))
    );
    let lines = notice_lines(&notices, &rows);
    assert_eq!(lines.len(), 4, "a carried config is no problem: {lines:?}");
    assert_eq!(
        lines[0],
        "Mirror my-mirror: configs of foo since 2023-11-14T22:13:20Z: denied"
    );
    assert!(lines[3].contains("50 offsets were deleted at the source"));
    let own_acl = notice(
        Cause::ClusterAcl,
        Subject::Mirror("acl".into()),
        "not copied",
    );
    assert!(notice_lines(&[own_acl], &[]).is_empty());
    let many = vec![notices[0].clone(); 100];
    assert_eq!(notice_lines(&many, &[]).len(), 21);
}

/// The keys that are set come first, and the value of a secret is not shown.
#[test]
fn a_configuration_is_a_table_or_json() {
    let row = |key: &str, value: Option<&str>, is_set, is_secret| ConfigRow {
        mirror: "m".into(),
        key: key.into(),
        value: value.map(str::to_owned),
        is_set,
        is_secret,
    };
    let rows = [
        row("a.default", Some("1"), false, false),
        row("bootstrap.servers", Some("s:1"), true, false),
        row("z.password", None, true, true),
        row("z.nothing", None, false, false),
    ];
    let table = config_table(&rows);
    let lines: Vec<Vec<&str>> = table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(
        lines,
        [
            ["MIRROR", "KEY", "FROM", "VALUE"],
            ["m", "bootstrap.servers", "mirror", "s:1"],
            ["m", "z.password", "mirror", "(hidden)"],
            ["m", "a.default", "default", "1"],
            ["m", "z.nothing", "default", "-"],
        ]
    );
    let json = json!(rows);
    assert_eq!(json[1]["value"], "s:1");
    assert_eq!(
        (&json[2]["value"], &json[2]["sensitive"]),
        (&Value::Null, &Value::Bool(true))
    );
    assert_eq!(config_table(&[]), "No mirrors found\n");
}

/// Brokers of earlier releases report the last known lag together with the time since when it is
/// unknown.
#[test]
fn describe_shows_no_lag_that_is_unknown() {
    for last_known in [0, 3] {
        let offsets = (66 + last_known, 66, last_known);
        let mut rows = [row("foo", 0, offsets, MirrorState::Mirroring)];
        rows[0].tarn.lag_unknown_since_ms = Some(1_000);
        rows[0].tarn.lag_bytes = Some(10 * last_known);
        let table = describe_table(ToolStyle::Mirrors, &rows);
        assert_eq!(table.split_whitespace().nth_back(1), Some("-"), "{table}");
        let json: Value =
            serde_json::from_str(&describe_json(ToolStyle::Mirrors, &rows, &[])).unwrap();
        assert_eq!(json[0]["lag"], -1);
        assert_eq!(json[0]["lagBytesEstimate"], Value::Null);
    }
}
