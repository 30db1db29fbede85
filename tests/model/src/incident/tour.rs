//! Takes many topics and groups through the life of a mirror, and logs how long each command takes.

use std::time::Duration;

use super::claims::Claim;
use super::faults::Link;
use super::plan::Tour;
use super::world::{MIRROR_CONFIG, World};
use crate::requests::{Admin, Batch, MIRROR, Offset, Produced, Record, Result};
use crate::state::Side;

/// Lets the background work of one command end before the next.
const PAUSE: Duration = Duration::from_secs(3);
/// The records that each write adds to a topic.
const RECORDS: u32 = 2;
const TOPICS: &str = "--regex item-.*";
const ARCHIVE_WINDOW: &str = "mirror.archive.retention.ms";
const POINT_INTERVAL: &str = "mirror.archive.point.interval.ms";
/// How long a new archive may need for its first point.
const FIRST_POINT: Duration = Duration::from_secs(10);

fn item(index: usize) -> String {
    format!("item-{index}")
}

impl World<'_> {
    pub(super) fn tour(&mut self, tour: Tour) -> Result {
        self.host.stop_stalls();
        self.has_truncated = true;
        self.create_items(tour)?;
        self.write_items(Side::A, tour)?;
        self.set_round_trips(tour);
        let config = format!("--config-file {}/{MIRROR_CONFIG}", self.dir.display());
        self.time("create", &config)?;
        self.time("add", TOPICS)?;
        for command in ["status", "status --groups", "check", "verify", "history"] {
            self.time(command, "")?;
        }
        self.time("drill create", "")?;
        self.time("drill delete", "--yes")?;
        self.time_archive()?;
        self.time("pause", "--all")?;
        self.time("resume", "--all")?;
        self.time("failover --dry-run", "--all")?;
        self.time("failover", "--all --yes")?;
        self.write_items(Side::B, tour)?;
        self.time("failback", "--all --yes")?;
        self.check_items_returned(tour)?;
        self.time("truncated list", "")?;
        self.time("truncated export", "")?;
        self.time("truncated delete", "--all --yes")?;
        self.time("promote", "--all --yes")?;
        self.time("unfence", "--all")?;
        self.time("add --yes", TOPICS)?;
        self.time("failover --consistent", "--all --yes")?;
        self.time("delete", "--yes")?;
        let topics = Vec::from_iter((0..tour.items).map(|index| format!("applied-{index}")));
        self.time_apply(&topics)?;
        self.time_accept(&topics)
    }

    fn time_archive(&self) -> Result {
        let configs = format!("--set {ARCHIVE_WINDOW}=3600000 --set {POINT_INTERVAL}=5000");
        self.time("config", &configs)?;
        self.time_line("list", "list")?;
        self.host.sleep(FIRST_POINT);
        self.time("restore --list", "")?;
        self.time("restore", "--all --to 0s")?;
        self.time("purge", "--all --yes")
    }

    /// Creates a mirror of new topics from a file.
    fn time_apply(&self, topics: &[String]) -> Result {
        for topic in topics {
            let request = Admin::CreateTopic(topic.clone(), 1, &[]);
            self.available(Side::A, "create a topic", |cluster| cluster.admin(&request))?;
        }
        let path = self.dir.join("mirrors.yaml");
        let text = format!(
            "mirrors:\n  applied:\n    config-file: {MIRROR_CONFIG}\n    topics: {topics:?}\n"
        );
        std::fs::write(&path, text).map_err(|error| error.to_string())?;
        self.time_line("apply", &format!("apply {}", path.display()))
    }

    /// Deletes the topics of that mirror at the source, and accepts their deletion.
    fn time_accept(&self, topics: &[String]) -> Result {
        self.host.sleep(PAUSE);
        for topic in topics {
            self[Side::A].cluster.delete_topic(topic)?;
        }
        let line = format!("accept applied {} --yes", topics.join(" "));
        self.time_line("accept", &line)
    }

    fn set_round_trips(&self, tour: Tour) {
        let delay = |round_trip_ms| Duration::from_millis(round_trip_ms) / 2;
        self.set_distance(delay(tour.source_ms));
        self.set_command_links(Side::A, Link::Slow(delay(tour.source_ms)));
        self.set_command_links(Side::B, Link::Slow(delay(tour.destination_ms)));
    }

    /// Every second topic is compacted.
    fn create_items(&self, tour: Tour) -> Result {
        for index in 0..tour.items {
            let configs: &[_] = match index % 2 {
                0 => &[],
                _ => &[("cleanup.policy", "compact")],
            };
            let request = Admin::CreateTopic(item(index), 1, configs);
            self.available(Side::A, "create a topic", |cluster| cluster.admin(&request))?;
        }
        Ok(())
    }

    /// Each group reads all but the last record of its topic.
    fn write_items(&mut self, side: Side, tour: Tour) -> Result {
        let ids = self.last_id + 1..=self.last_id + RECORDS;
        self.last_id += RECORDS;
        let records = Vec::from_iter(ids.map(|id| Record {
            id,
            key: id,
            tombstone: false,
        }));
        for index in 0..tour.items {
            let batch = Batch {
                topic: item(index),
                partition: 0,
                producer: None,
                transaction: None,
                records: records.clone(),
            };
            let base =
                self.available(side, "append", |cluster| match cluster.produce(&batch)? {
                    Produced::At(offset) => Ok(offset),
                    other => Err(format!("{other:?}")),
                })?;
            let offset = Offset {
                group: item(index),
                topic: item(index),
                offset: base + i64::from(RECORDS) - 1,
                metadata: String::new(),
            };
            self.available(side, "commit", |cluster| cluster.commit(&offset))?;
        }
        Ok(())
    }

    fn check_items_returned(&self, tour: Tour) -> Result {
        let source = self[Side::A].client();
        for name in (0..tour.items).map(item) {
            let log = source.consume(&name)?.remove(0);
            let ids = log.records.iter().map(|(_, record)| record.id);
            let offset = source.stable_offset(&name, &name)?.offset;
            let has_returned = ids.eq(1..=self.last_id) && offset == log.end - 1;
            Claim::Records.require(has_returned, format_args!("{name} at {offset}: {log:?}"))?;
        }
        Ok(())
    }

    /// Runs a command that must succeed.
    fn time(&self, command: &str, arguments: &str) -> Result {
        self.time_line(command, &format!("{command} {MIRROR} {arguments}"))
    }

    fn time_line(&self, command: &str, line: &str) -> Result {
        self.host.sleep(PAUSE);
        let site = &self[Side::B];
        let bootstrap = site.bootstrap();
        let line = format!("mirror {line} -b {bootstrap}");
        let words = Vec::from_iter(line.split_whitespace());
        let began = self.host.now();
        let output = site.cluster.tarn(&words)?;
        let time_ms = (self.host.now() - began).as_millis();
        self.note(&format!("  `{command}` takes {time_ms}"));
        Claim::Completion.require(output.code == 0, format_args!("{line}: {output:?}"))
    }
}
