//! The rule for `retention.bytes`. The plans of a failback, an undo and an export ask a
//! [`SizeMeter`] about all that they append, and their runs ask it about each batch. Changes
//! nothing.
//!
//! Kafka deletes a segment only if at least `retention.bytes` follow it. Clients cannot see the
//! segments, so a record counts as safe while the log from that record on is within the limit. A
//! log is read only if the size that its leader reports leaves no room.
//!
//! Guards A-8 and M-44.

use std::slice;

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_mirror_model::compaction_pause::SIZE_LIMIT;
use tarn_mirror_model::remedy::{Command, Subcommand};

use super::batches::Batch;
use super::records::scan;

/// The `retention.bytes` of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SizeLimit {
    pub(crate) bytes: i64,
    /// Otherwise the topic inherits it.
    pub(crate) is_set: bool,
    /// The limit can also count segments in remote storage, which no log directory shows.
    pub(crate) may_be_tiered: bool,
    /// The topic is compacted, so its records are also needed after they have been read.
    pub(crate) compacts: bool,
}

impl SizeLimit {
    /// Two lines, with the command that makes room for `needed_bytes` and the one that sets the
    /// limit back.
    pub(crate) fn commands(self, cluster: &Brokers, topic: &str, needed_bytes: i64) -> String {
        let configure = config_command(cluster, topic);
        let raise = configure
            .clone()
            .set(SIZE_LIMIT, &sufficient(needed_bytes).to_string());
        let set_back = match self.is_set {
            true => configure.set(SIZE_LIMIT, &self.bytes.to_string()),
            false => configure.option("--unset", SIZE_LIMIT),
        };
        let when = match self.compacts {
            true => "compaction has made each partition smaller than that",
            false => "the records are read",
        };
        format!(
            "To raise the limit, run: {}\nTo set it back once {when}, run: {}",
            raise.full_line(),
            set_back.full_line()
        )
    }
}

/// A limit with room for applications that are still writing.
pub(crate) fn sufficient(needed_bytes: i64) -> i64 {
    needed_bytes.saturating_add(needed_bytes / 10)
}

/// The command that changes the configs of a topic on `cluster`, without the change.
pub(crate) fn config_command(cluster: &Brokers, topic: &str) -> Command {
    let options = cluster.cluster.options();
    let addresses = Vec::from_iter(options.bootstrap.iter().map(ToString::to_string));
    let command = Command::new(Subcommand::ConfigureTopic)
        .on_topics([topic])
        .option("--bootstrap-server", &addresses.join(","));
    let security = &options.connection.security;
    match security.tls.is_some() || security.login.is_some() {
        true => command.with("--command-config FILE"),
        false => command,
    }
}

/// The batches that a command has appended itself.
#[derive(Clone, Copy)]
pub(crate) struct Own {
    /// The log end that its plan has seen.
    pub(crate) from: i64,
    pub(crate) is_producer: fn(i64) -> bool,
}

impl Own {
    fn contains(self, batch: &Batch) -> bool {
        batch.header.base_offset >= self.from && (self.is_producer)(batch.header.producer_id)
    }
}

/// Which records of a partition must stay.
#[derive(Clone, Copy)]
pub(crate) enum Protected {
    /// Those from this offset on, and all that are appended.
    From(i64),
    /// Those from the first record on that is not the command's own, and not below this offset.
    Foreign(i64, Own),
    /// All, because any record of a table can be the only one of its key. A table that has only the
    /// command's own records is as full as it was before.
    Table(Own),
}

/// The part of a log from the first record that must stay. Pure.
#[derive(Clone, Copy, Default)]
struct Fill {
    bytes: i64,
    /// The committed records that make the log protected.
    records: i64,
}

impl Fill {
    fn add(&mut self, protected: Protected, batch: &Batch) {
        let header = &batch.header;
        let mut bytes = batch.bytes.len() as i64;
        let must_stay = match protected {
            Protected::From(from) => {
                // Kafka never deletes a part of a batch, so any share above 0 is safe.
                let offsets = header.next_offset() - header.base_offset;
                let kept = offsets.min(header.next_offset() - from);
                bytes = (bytes * kept / offsets.max(1)).max(1);
                true
            }
            Protected::Foreign(from, own) => header.next_offset() > from && !own.contains(batch),
            Protected::Table(own) => !own.contains(batch),
        };
        if must_stay && batch.is_visible {
            self.records += i64::from(header.record_count);
        }
        if self.records > 0 || !matches!(protected, Protected::Foreign(..)) {
            self.bytes += bytes;
        }
    }

    /// `None` if nothing must stay.
    fn protected_bytes(self, protected: Protected) -> Option<i64> {
        (self.records > 0 || matches!(protected, Protected::From(_))).then_some(self.bytes)
    }
}

/// The records that must stay would not fit the limit.
#[derive(Clone, Debug)]
pub(crate) struct Shortage {
    pub(crate) key: Key,
    pub(crate) limit: SizeLimit,
    /// The size of the log from the first of them on, with the addition.
    pub(crate) needed_bytes: i64,
    /// Those of them that the log has already.
    pub(crate) records: i64,
    /// The log end up to which they were counted.
    pub(crate) end: i64,
}

impl Shortage {
    /// They also make room for `later_bytes`.
    pub(crate) fn commands(&self, target: &Brokers, later_bytes: i64) -> String {
        let bytes = self.needed_bytes.saturating_add(later_bytes);
        self.limit.commands(target, &self.key.0, bytes)
    }

    pub(crate) fn sentence(&self, target: &Brokers) -> String {
        format!(
            "Partition {} needs up to {} bytes, and retention.bytes is {} on {}",
            label(&self.key),
            self.needed_bytes,
            self.limit.bytes,
            target.name
        )
    }
}

/// Measures the protected part of one partition while it grows.
pub(crate) struct SizeMeter {
    key: Key,
    protected: Protected,
    fill: Fill,
    /// The end of the batches in `fill`.
    read_to: i64,
    /// Whether `fill` is kept up to date, because the size of the whole log was too large.
    is_near: bool,
    /// The log end for which `bytes_max` holds.
    end: i64,
    /// An upper bound of the protected part. `None` if nothing must stay.
    bytes_max: Option<i64>,
}

impl SizeMeter {
    pub(crate) fn new(key: Key, protected: Protected) -> SizeMeter {
        let start = match protected {
            Protected::From(from) | Protected::Foreign(from, _) => from,
            Protected::Table(_) => 0,
        };
        let fill = Fill::default();
        SizeMeter {
            key,
            protected,
            fill,
            read_to: start,
            is_near: false,
            end: start,
            bytes_max: fill.protected_bytes(protected),
        }
    }

    /// Takes the size of the whole log, if one was reported after the log had reached `end`.
    pub(crate) fn note_size(&mut self, end: i64, bytes: Option<i64>) {
        if bytes.is_some() {
            self.end = end;
            self.bytes_max = bytes;
        }
    }

    /// Takes an append to the log.
    pub(crate) fn count(&mut self, offsets: i32, bytes: i64) {
        self.end += i64::from(offsets);
        self.bytes_max = self.bytes_max.map(|known| known + bytes);
    }

    /// Whether `more_bytes` are known to fit a log that ends at `end`. Sends no request.
    pub(crate) fn has_room(&self, end: i64, limit: SizeLimit, more_bytes: i64) -> bool {
        let fits = |bytes: i64| bytes.saturating_add(more_bytes) <= limit.bytes;
        self.end == end && self.bytes_max.is_none_or(fits)
    }

    /// `None` if `more_bytes` fit. `end` is the log end that the caller has just seen.
    pub(crate) async fn shortage(
        &mut self,
        target: &Brokers,
        end: i64,
        limit: SizeLimit,
        more_bytes: i64,
    ) -> Result<Option<Shortage>> {
        let may_be_far = !self.is_near && !limit.may_be_tiered && self.read_to < end;
        if may_be_far && !self.has_room(end, limit, more_bytes) {
            self.note_size(end, local_size(target, &self.key).await);
        }
        if self.has_room(end, limit, more_bytes) {
            return Ok(None);
        }
        let bytes = self.read(target, end).await?;
        let shortage = Shortage {
            key: self.key.clone(),
            limit,
            needed_bytes: bytes.saturating_add(more_bytes),
            records: self.fill.records,
            end,
        };
        Ok((!self.has_room(end, limit, more_bytes)).then_some(shortage))
    }

    /// Reads the log up to `end`, and returns the size of its protected part.
    pub(crate) async fn read(&mut self, target: &Brokers, end: i64) -> Result<i64> {
        let offsets = self.read_to..end;
        self.is_near |= !offsets.is_empty();
        let add = |batch: &Batch| {
            self.fill.add(self.protected, batch);
            // A read that fails is repeated from here.
            self.read_to = batch.header.next_offset();
        };
        scan(target, &self.key, offsets, add).await?;
        self.read_to = self.read_to.max(end);
        self.end = end;
        self.bytes_max = self.fill.protected_bytes(self.protected);
        Ok(self.fill.bytes)
    }
}

/// The size that the leader reports. Any failure only makes it unknown.
async fn local_size(target: &Brokers, key: &Key) -> Option<i64> {
    let leader = target.cluster.broker(target.leader(key).ok()?).await.ok()?;
    let dirs = leader.log_dirs(slice::from_ref(key)).await.ok()?;
    let sizes = dirs.iter().filter_map(|dir| dir.sizes.get(key).copied());
    sizes.max()
}

#[cfg(test)]
mod tests {
    use tarn_records::BatchBuilder;

    use super::*;
    use crate::copy::batches::parse;

    const OWN_ID: i64 = 7;

    fn own(from: i64) -> Own {
        Own {
            from,
            is_producer: |id| id == OWN_ID,
        }
    }

    /// A batch of 100 bytes for each letter: `p` from a producer, `u` from an undo, `a` aborted,
    /// and `l` from a producer with ten offsets.
    fn protected_bytes(log: &str, protected: Protected) -> Option<i64> {
        let mut meter = SizeMeter::new(("t".into(), 0), protected);
        let mut offset = 0;
        for letter in log.chars() {
            let mut builder = BatchBuilder::new().base_offset(offset);
            for _ in 0..if letter == 'l' { 10 } else { 1 } {
                builder.add(0, None, None, &[]);
            }
            let mut batch = parse(&builder.build().unwrap().into(), &[])
                .unwrap()
                .remove(0);
            batch.bytes = vec![0_u8; 100].into();
            batch.is_visible = letter != 'a';
            if letter == 'u' {
                batch.header.producer_id = OWN_ID;
            }
            offset = batch.header.next_offset();
            if offset > meter.read_to {
                meter.fill.add(protected, &batch);
            }
        }
        meter.fill.protected_bytes(protected)
    }

    /// Every shape of a log in which a size check has lost a record, or has rejected a harmless
    /// copy. `None` means that any addition fits.
    #[test]
    fn the_log_must_fit_from_the_first_record_that_must_stay() {
        use Protected::{Foreign, From, Table};
        let undo = |planned_end: i64| Foreign(0, own(planned_end));
        let accepted = |end: i64| Foreign(end, own(end));
        for (case, log, protected, expected) in [
            ("an empty topic", "", undo(0), None),
            ("a full topic returns", "uuu", undo(0), None),
            ("aborted records", "aauau", undo(2), None),
            ("newer records", "pp", undo(2), Some(200)),
            ("newer records and the copy", "pppu", undo(2), Some(400)),
            ("between aborted records", "apauu", undo(3), Some(400)),
            ("an earlier undo", "uu", undo(1), Some(200)),
            ("a producer returns late", "uupu", undo(0), Some(200)),
            ("a resumed undo", "pupup", undo(1), Some(500)),
            ("accepted", "pp", accepted(2), None),
            ("accepted, and the copy", "ppuu", accepted(2), None),
            ("after the consent", "pppu", accepted(2), Some(200)),
            (
                "after the consent, resumed",
                "pupup",
                accepted(2),
                Some(300),
            ),
            ("only a part is accepted", "ppuu", accepted(1), Some(300)),
            ("a limit during a pause", "uuu", From(0), Some(300)),
            ("a full table returns", "uau", Table(own(0)), None),
            ("a key behind the copy", "uup", Table(own(0)), Some(300)),
            ("a key before the copy", "puu", Table(own(1)), Some(300)),
            ("a table without a copy", "ppp", Table(own(0)), Some(300)),
            ("keys of an earlier undo", "uuu", Table(own(2)), Some(300)),
            ("only Kafka has it", "pppp", From(3), Some(100)),
            ("markers need room", "paa", From(0), Some(300)),
            ("a group inside a batch", "lp", From(7), Some(130)),
            ("only the copy must stay", "pp", From(2), Some(0)),
        ] {
            assert_eq!(protected_bytes(log, protected), expected, "{case}");
        }
    }

    #[test]
    fn a_known_size_holds_only_while_every_append_is_counted() {
        let limit = SizeLimit {
            bytes: 1_000,
            is_set: true,
            may_be_tiered: false,
            compacts: false,
        };
        let mut meter = SizeMeter::new(("t".into(), 0), Protected::From(0));
        assert!(!meter.has_room(10, limit, 0));
        meter.note_size(10, Some(500));
        meter.count(5, 400);
        for (end, more_bytes, expected) in [(15, 100, true), (15, 101, false), (16, 0, false)] {
            let found = meter.has_room(end, limit, more_bytes);
            assert_eq!(found, expected, "{end} {more_bytes}");
        }
    }
}
