//! Valid, invalid and damaged mirrors files.

use super::*;

const SAMPLE: &str = "\
mirrors:
  prod:
    source: [a:9092, b:9092]
    replication-factor: 3
    configs:
      topics.include: [orders-.*, audit]
      ssl.key.password: 007s3cret
      client.id: 010
    topics:
      - 1.10
      - no
";

fn parse(text: impl AsRef<[u8]>) -> Result<MirrorsFile> {
    let (dir, events) = (Path::new("absent"), &Events::default());
    Reader { dir, events }.file(&input::decode(text.as_ref()))
}

#[test]
fn values_stay_as_they_are_written_whatever_the_line_endings() {
    let windows = format!("\u{feff}---\r\n{}---\r\n", SAMPLE.replace('\n', "\r\n"));
    for text in [SAMPLE, &windows] {
        let spec = &parse(text).unwrap().mirrors["prod"];
        let configs = [
            ("bootstrap.servers", "a:9092,b:9092"),
            ("client.id", "010"),
            ("mirror.topics.include", "orders-.*,audit"),
            ("ssl.key.password", "007s3cret"),
        ];
        assert_eq!(Vec::from_iter(spec.config.iter()), configs);
        assert_eq!(Vec::from_iter(&spec.topics), ["1.10", "no"]);
        assert_eq!(spec.replication_factor, Some(3));
    }
}

#[test]
fn a_value_with_a_unit_equals_the_stored_integer() {
    let key = "mirror.archive.retention.ms";
    let file = parse(SAMPLE.replace("client.id: 010", &format!("{key}: 7d"))).unwrap();
    assert_eq!(file.mirrors["prod"].config.get(key), Some("604800000"));
}

#[test]
fn an_error_names_its_line_and_no_secret() {
    let nested = format!("{}{}", "[".repeat(40), "]".repeat(40));
    let second = "- no\n  dr:\n    source: c:1\n    topics: [no]";
    for (from, to, line, words) in [
        (SAMPLE, "# nothing", 1, "no mirror"),
        ("mirrors", "mirror", 1, "unknown field mirror"),
        ("prod", "a.paused", 2, "not a valid mirror name"),
        ("source: [a:9092, b:9092]", "", 2, "has no source"),
        ("source: ", "source:\u{a0}", 4, "line 3 has a no-break"),
        ("b:9092", "b", 3, "not host:port"),
        ("factor: 3", "factor: 0", 4, "from 1 up"),
        ("replication-factor: 3", "config-file: x", 4, "cannot read"),
        ("topics.include", "topic.include", 6, "did you mean"),
        ("include: [o", "exclude: [no, o", 2, "lists topic no"),
        (": 007s3cret", "=s3cret: x", 7, "expected 'name: value'"),
        ("007s3cret", "[s3cret]", 7, "single value"),
        ("007s3cret", "!s3cret", 7, "tags"),
        ("007s3cret", "&s3cret x", 7, "anchors"),
        ("007s3cret", "*s3cret", 7, "invalid YAML"),
        ("007s3cret", "#s3cret", 7, "no value"),
        ("007s3cret", "s3cret\0", 7, "control character"),
        ("007s3cret", "s3cret\u{fffd}", 7, "as UTF-8"),
        ("007s3cret", &nested, 7, "too deep"),
        ("client.id", "ssl.key.password", 8, "twice"),
        ("client.id: 010", "bootstrap.servers: c:1", 8, "twice"),
        (
            "client.id: 010",
            "mirror.allow.full.truncation: true",
            8,
            "truncated",
        ),
        ("1.10", "a.*", 10, "not a topic name"),
        ("1.10", "__consumer_offsets", 10, "internal"),
        ("- no", second, 12, "in mirrors prod and dr"),
        ("- no", "- no\n---\nmirrors:", 13, "one document"),
    ] {
        let error = parse(SAMPLE.replace(from, to)).unwrap_err();
        let is_right = error.message.contains(words) && !error.message.contains("s3cret");
        assert!(is_right && error.line == line, "{to}: {error:?}");
    }
}

#[test]
fn no_damaged_byte_causes_a_panic_or_an_error_with_the_secret() {
    for at in 0..SAMPLE.len() {
        let (before, after) = SAMPLE.as_bytes().split_at(at);
        let bytes = b" \t\n\r:-?#&*!|>'\"%@[]{},\\\xff".chunks(1);
        let replaced = bytes
            .chain([&[][..]])
            .map(|it| [before, it, &after[1..]].concat());
        for text in replaced.chain([before.to_vec()]) {
            let message = parse(&text).err().map(|it| it.message).unwrap_or_default();
            assert!(!message.contains("s3cret"), "{at}: {message}");
        }
    }
}
