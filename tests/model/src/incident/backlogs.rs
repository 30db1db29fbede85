//! The lines of a script that leave megabytes on a distant source, and count the connections that
//! read them. Each begins with `backlog`.
//!
//! | Words | Effect |
//! |---|---|
//! | `distance` | The clusters are 70 ms apart, with Kafka's default socket buffers |
//! | `commits COUNT` | The group `g` commits offset 0 of `t` so often, with large metadata |
//! | `transactions COUNT` | One producer writes a large record in each, and aborts every third |
//! | `poll-point` | Previews a consistent failover five times a second, until there is a point |
//! | `reset-connections` | Forgets the connections that have fetched from the source |
//! | `expect-connections LEAST MOST` | Fails unless so many have begun to fetch since then |

use std::time::Duration;

use super::claims::Claim;
use super::faults::Link;
use super::plan::{Direction, Nodes};
use super::script::number;
use super::world::World;
use crate::requests::{End, Offset, Produced, Result, TOPIC, Transaction};
use crate::state::Side::A;

const DISTANT: Link = Link::Distant(Duration::from_millis(35), 100 << 10);
const SOURCE_NODE: &str = "A1";
/// The source needs a higher `offset.metadata.max.bytes` for this.
const METADATA_BYTES: usize = 30_000;
const VALUE_BYTES: usize = 48 << 10;
const POLL_PAUSE: Duration = Duration::from_millis(200);
const POLLS_MAX: usize = 150;

impl World<'_> {
    pub(super) fn run_backlog_line(&mut self, words: &[&str]) -> Result {
        match *words {
            ["distance"] => {
                self.set_links_between(Nodes::All, Nodes::All, Direction::Both, DISTANT);
            }
            ["commits", count] => self.commit_large_offsets(number(count)?)?,
            ["transactions", count] => self.write_large_transactions(number(count)?)?,
            ["poll-point"] => self.poll_point()?,
            ["reset-connections"] => _ = self.host.take_fetching_connections(SOURCE_NODE),
            ["expect-connections", least, most] => {
                let expected = number::<usize>(least)?..=number::<usize>(most)?;
                let found = self.host.take_fetching_connections(SOURCE_NODE);
                let is_expected = expected.contains(&found);
                Claim::Outcome.require(is_expected, format_args!("{found} connections"))?;
            }
            _ => return Err("the line is unknown".into()),
        }
        Ok(())
    }

    fn poll_point(&self) -> Result {
        let preview = || self.run_mirror("failover m --all --consistent --dry-run");
        let mut output = preview()?;
        for _ in 0..POLLS_MAX {
            if output.code == 0 {
                break;
            }
            self.host.sleep(POLL_PAUSE);
            output = preview()?;
        }
        Claim::Outcome.require(output.code == 0, format_args!("{output:?}"))
    }

    fn commit_large_offsets(&self, count: usize) -> Result {
        let offset = Offset {
            group: "g".into(),
            topic: TOPIC.into(),
            offset: 0,
            metadata: "m".repeat(METADATA_BYTES),
        };
        for _ in 0..count {
            self.available(A, "commit an offset", |cluster| cluster.commit(&offset))?;
        }
        Ok(())
    }

    fn write_large_transactions(&mut self, count: usize) -> Result {
        let transaction = Transaction {
            end: End::Commit,
            ..self.next_transaction()
        };
        for index in 0..count {
            let producer = self.available(A, "begin a transaction", |cluster| {
                cluster.init_transactions(&transaction)
            })?;
            let mut batch = self.next_batch(0, Some(producer));
            batch.transaction = Some(transaction);
            self.available(A, "accept a write", |cluster| {
                match cluster.produce_padded(&batch, VALUE_BYTES)? {
                    Produced::At(_) => Ok(()),
                    rejected => Err(format!("{rejected:?}")),
                }
            })?;
            let commits = !index.is_multiple_of(3);
            self.available(A, "end a transaction", |cluster| {
                cluster.end_transaction(&transaction, producer, commits)
            })?;
        }
        Ok(())
    }
}
