//! Marks restore points, restores them, and compares the result with the history.

use std::time::Duration;

use serde_json::Value;

use super::bucket::{COPY, PRIMARY};
use super::claims::{Branch, Claim, require};
use super::history::{Mark, Stage, check_any};
use super::plan::Origin;
use super::world::{World, now_ms, query, time_argument};
use crate::cluster::Cluster;
use crate::ledger::Ledger;
use crate::requests::{Log, MIRROR, Result, TOPIC};

/// Elections and backoffs end within this time after a repair.
const RECOVERY: Duration = Duration::from_secs(5);

struct Restored {
    point_ms: i64,
    plan: Value,
    logs: Vec<Log>,
}

impl Restored {
    /// The time of a later point that the command has passed over, and has offered in a warning.
    fn offered_ms(&self) -> Option<i64> {
        let mut warnings = self.plan["warnings"].as_array()?.iter();
        let (_, time) = warnings.find_map(|text| text.as_str()?.split_once("anyway: --to "))?;
        Some(time.parse::<jiff::Timestamp>().ok()?.as_millisecond())
    }
}

fn command_line(time_ms: i64) -> String {
    let time = time_argument(time_ms);
    format!("restore {MIRROR} {TOPIC} --to {time} --config retention.ms=-1 --timeout 20s")
}

impl<'a> World<'a> {
    pub(super) fn mark(&mut self) -> Result {
        self.await_table()?;
        self.mark_current_state()
    }

    /// Reads the points from the disks, because a command would wait for a silent bucket.
    pub(super) fn mark_current_state(&mut self) -> Result {
        self.catch_up()?;
        // The first point may have begun before the last change.
        let mut time_ms = now_ms();
        for _ in 0..2 {
            time_ms = self.eventually(Claim::Progress, "take a restore point", || {
                let points = self
                    .running()
                    .map(|node| self.destination.newest_point_ms(node));
                let newest_ms = points.min().flatten().filter(|ms| *ms > time_ms);
                newest_ms.ok_or("a broker has no new point".into())
            })?;
        }
        // The next records must have later timestamps than the mark.
        if now_ms() == time_ms {
            self.host.sleep(Duration::from_millis(1));
        }
        self.note(&format!(
            "  mark {} is at {}",
            self.marks.len(),
            time_argument(time_ms)
        ));
        self.marks.push(Mark {
            time_ms,
            expiry_ms: time_ms + self.window_ms,
            state: self.state().clone(),
            stage: Stage::OnDisk,
            holders: match self.new_broker {
                Some(broker) => [broker].into(),
                None => self.running().collect(),
            },
            is_drained: false,
        });
        Ok(())
    }

    /// Restores, reads and deletes a topic. The inner error is that of the command.
    fn restore(&self, spare: Option<&Cluster<'a>>, time_ms: i64) -> Result<Result<Restored>> {
        let cluster = spare.unwrap_or(&self.destination);
        let prefix = format!("r{}.", self.host.now().as_millis());
        let mut line = format!("{} --prefix {prefix}", command_line(time_ms));
        // Half of these restores copy their objects within the bucket.
        if self.plan.mode.is_tiered() && time_ms % 2 == 0 {
            line += " --config remote.storage.enable=true";
        }
        let topic = format!("{prefix}{TOPIC}");
        let mut outcome = query(cluster, &line);
        // Tarn cannot prove that such a point is exact, and the history then shows whether it is.
        let doubts = ["not tracked after a failover", "awaited a repair"];
        if let Err(error) = &outcome
            && doubts.iter().any(|doubt| error.contains(doubt))
        {
            self.note(&format!("  {error}"));
            outcome = query(cluster, &format!("{line} --force"));
        }
        let restored = match outcome {
            Ok(plan) => Ok(Restored {
                point_ms: plan["pointMs"]
                    .as_i64()
                    .ok_or("the restore has no pointMs")?,
                logs: self.consume(cluster, &topic)?,
                plan,
            }),
            Err(error) => {
                self.note(&format!("  {error}"));
                Err(error)
            }
        };
        self.available("delete a topic", || cluster.delete_topic(&topic))?;
        Ok(restored)
    }

    pub(super) fn jump_clock(&mut self, time: Duration) {
        self.host.skip(time);
        for mark in &mut self.marks {
            mark.expiry_ms += time.as_millis() as i64;
        }
    }

    pub(super) fn expect_from_bucket(&self, line: &str, text: &str) -> Result {
        let spare = self.start_spare(PRIMARY)?;
        self.eventually(Claim::Report, line, || {
            let result = query(&spare, line)?;
            require(result.to_string().contains(text), &result)
        })
    }

    fn spare_for(&self, origin: Origin) -> Result<Option<Cluster<'a>>> {
        match origin {
            Origin::Destination => Ok(None),
            Origin::BucketAlone => self.start_spare(PRIMARY).map(Some),
            Origin::BucketCopy => self.start_spare(COPY).map(Some),
        }
    }

    pub(super) fn restore_mark(&mut self, origin: Origin, index: usize) -> Result {
        let spare = self.spare_for(origin)?;
        self.check_mark(origin, spare.as_ref(), index)
    }

    pub(super) fn restore_all(&mut self, origin: Origin) -> Result {
        let spare = self.spare_for(origin)?;
        for index in 0..self.marks.len() {
            if must_exist(&self.marks[index], origin) {
                self.check_mark(origin, spare.as_ref(), index)?;
            }
        }
        Ok(())
    }

    fn check_mark(&mut self, origin: Origin, spare: Option<&Cluster<'a>>, index: usize) -> Result {
        let mark = self.marks.get(index).ok_or("no such mark")?.clone();
        let named = |error| format!("mark {index} from {origin:?}: {error}");
        let mut result = self.restore(spare, mark.time_ms)?;
        if !must_exist(&mark, origin) {
            let is_purged = mark.stage == Stage::Purged && origin == Origin::Destination;
            let Ok(restored) = result else {
                self.reach_if(is_purged, Branch::PointPurged);
                self.reach_if(
                    !is_purged && mark.has_expired(now_ms()),
                    Branch::PointExpired,
                );
                return Ok(());
            };
            require(
                !is_purged,
                Claim::Erasure.violated(named("it was purged".into())),
            )?;
            return self.check_any_state(&restored);
        }
        // Only a node that is down may have the point, and an earlier one is then used.
        let is_reachable =
            self.down.is_none() || self.running().any(|node| mark.holders.contains(&node));
        if result.is_err() || !is_reachable {
            self.repair()?;
            self.host.sleep(RECOVERY);
            result = self.restore(spare, mark.time_ms)?;
            self.reach_if(result.is_ok(), Branch::RestoreRepeated);
        }
        if let Some(time_ms) = result.as_ref().ok().and_then(Restored::offered_ms) {
            self.check_any_state(&result?)?;
            result = self.restore(spare, time_ms)?;
        }
        let restored = result.map_err(|error| Claim::Durability.violated(named(error)))?;
        if let Err(error) = mark.state.check(&restored.logs) {
            return Err(Claim::Exactness.violated(named(format!("{error}\n{}", restored.plan))));
        }
        self.note(&format!("  restored mark {index}"));
        self.count_branches(&mark, &restored);
        Ok(())
    }

    fn count_branches(&self, mark: &Mark, restored: &Restored) {
        let log = &restored.logs[0];
        let records = Ledger::of(log);
        let current = &self.state().partitions[0];
        self.reach_if(
            !records.below(current.start).0.is_empty(),
            Branch::RestoredDeleted,
        );
        let truncated = records.starting_at(current.start).without(&current.written);
        self.reach_if(!truncated.0.is_empty(), Branch::RestoredTruncated);
        if mark.state.is_compacted && !self.has_remote_records() {
            let replicas = self.destination.replicas(0).unwrap_or_default();
            let lacks_more = |log| records.without(&Ledger::of(log)).0.len() > truncated.0.len();
            self.reach_if(replicas.values().any(lacks_more), Branch::RestoredCompacted);
        }
        let planned = &restored.plan["partitions"][0];
        let is_mixed = planned["remoteBytes"] != 0 && planned["remoteBytes"] != planned["bytes"];
        self.reach_if(is_mixed, Branch::RestoredFromBoth);
        self.reach_if(mark.is_drained, Branch::RestoredDrained);
        self.reach_if(
            !mark.is_drained && mark.holders.len() < self.nodes.len(),
            Branch::RestoredMissedPoint,
        );
    }

    fn check_any_state(&self, restored: &Restored) -> Result {
        check_any(&self.states, restored.point_ms, &restored.logs)
            .map_err(|error| Claim::Exactness.violated(format!("{error}\n{}", restored.plan)))
    }

    pub(super) fn expect_listed(&self, index: usize, is_listed: bool) -> Result {
        let time = Value::from(self.marks.get(index).ok_or("no such mark")?.time_ms);
        self.eventually(Claim::Report, "list the right points", || {
            let list = query(&self.destination, &format!("restore {MIRROR} --list"))?;
            let times = list["pointsMs"]
                .as_array()
                .ok_or("the list has no pointsMs")?;
            require(times.contains(&time) == is_listed, &list)
        })
    }

    pub(super) fn restore_any_time(&mut self) -> Result {
        let change_ms = self.states[self.random.below(self.states.len())].since_ms;
        let time_ms = now_ms().min(change_ms + self.random.below(3_000) as i64);
        match self.restore(None, time_ms)? {
            Ok(restored) => self.check_any_state(&restored),
            Err(_) => Ok(()),
        }
    }
}

fn must_exist(mark: &Mark, origin: Origin) -> bool {
    let is_there = match mark.stage {
        Stage::OnDisk | Stage::Uploaded => origin != Origin::BucketCopy,
        Stage::Replicated => true,
        Stage::Lost | Stage::Purged => false,
    };
    is_there && !mark.has_expired(now_ms())
}
