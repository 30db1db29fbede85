//! Applies the steps of the transfers: held offsets, and both kinds of failover.

use super::{PATIENCE, POLL_MAX, Run};
use crate::cluster::Cluster;
use crate::requests::{
    Admin, Batch, End, Fault, Offset, Outage, Produced, Producer, Record, Result, Transaction,
};
use crate::state::Side;
use crate::transfers::{
    Found, GROUPS, INPUT, INPUTS, OUTPUTS, TRANSFERS, TransferStep, Transfers, count_transfers,
};

impl Run<'_> {
    pub(super) fn transfer_step(&mut self, side: Side, step: TransferStep) -> Result {
        let mut model = match self.state.transfers {
            Some(model) => model,
            None => self.begin_transfers(side)?,
        };
        match step {
            TransferStep::Begin => {}
            TransferStep::Transfer(transaction) => self.transfer(&mut model, transaction)?,
            TransferStep::Pause(output) => {
                self.move_topics(side, "--pause", &model.name(output), "PAUSED")?;
                model.paused = Some((output, model.committed));
            }
            TransferStep::Resume => {
                let (output, _) = model.paused.take().ok_or("nothing is paused")?;
                self.move_topics(side, "--resume", &model.name(output), "MIRRORING")?;
            }
            TransferStep::Verify => self.verify_transfers(&mut model)?,
            TransferStep::FailOver {
                consistent,
                kills_source,
                crash,
            } => {
                self.state.transfers = None;
                let source = &self.state[side.other()];
                let nodes = source.topology.node_ids();
                let killed = nodes.filter(|id| kills_source && !source.down.contains_key(id));
                let killed = Vec::from_iter(killed);
                for node in &killed {
                    self.inject(side.other(), *node, Fault::Down(Outage::Kill))?;
                }
                self.fail_transfers_over(&model, consistent, crash)?;
                return (killed.iter())
                    .try_for_each(|it| self.inject(side.other(), *it, Fault::Up));
            }
        }
        self.state.transfers = Some(model);
        Ok(())
    }

    fn begin_transfers(&mut self, side: Side) -> Result<Transfers> {
        self.state.generations += 1;
        let model = Transfers {
            generation: self.state.generations,
            destination: side,
            committed: 0,
            synced: 0,
            paused: None,
        };
        for side in Side::BOTH {
            self.await_in_sync(side)?;
        }
        for stem in [INPUT, OUTPUTS[0], OUTPUTS[1]] {
            self.admin(side.other(), &Admin::CreateTopic(model.name(stem), 1, &[]))?;
        }
        let producer = Producer {
            id: self.eventually(side.other(), "issue a producer id", |it| it.producer_id())?,
            epoch: 0,
            sequence: 0,
        };
        let input = Batch {
            topic: model.name(INPUT),
            partition: 0,
            producer: Some(producer),
            transaction: None,
            records: Vec::from_iter((0..INPUTS).map(|_| self.producers.record(0, false))),
        };
        let produced = self.produce(side.other(), &input)?;
        if produced != Produced::At(0) {
            return Err(format!("the input of the transfers got {produced:?}"));
        }
        self.admin(side, &Admin::CreateMirror(TRANSFERS))?;
        if model.generation > 1 {
            // Without a rule, the group would also wait for the topics that have failed over.
            let rule = format!("{};{}", model.name(GROUPS[1]), model.topics());
            let alter = format!("--alter --add-config mirror.groups.outputs={rule}");
            self.eventually(side, "list a group's outputs", |it| {
                it.tool_for(TRANSFERS, &alter)
            })?;
        }
        // Names, because a pattern matches only the topics that the source's broker has heard of.
        for stem in [INPUT, OUTPUTS[0], OUTPUTS[1]] {
            self.move_topics(side, "--add", &model.name(stem), "MIRRORING")?;
        }
        self.eventually(side, "track transactions", |cluster| {
            let copy = cluster.consume(&input.topic)?.remove(0);
            let is_copied = (copy.end == INPUTS).then_some(());
            is_copied.ok_or(format!("the input ends at {}", copy.end))?;
            let topics = model.topics();
            let preview = format!("--remove --consistent --dry-run --json --topic {topics}");
            let plan = cluster.tool_for(TRANSFERS, &preview)?;
            let has_point = plan.contains(r#""available": true"#);
            has_point.then_some(()).ok_or(plan)
        })?;
        Ok(model)
    }

    /// Runs a command for a topic or pattern of the transfers, and waits for its result.
    fn move_topics(&self, side: Side, command: &str, topics: &str, state: &str) -> Result {
        self.eventually(side, &format!("accept {command} {topics}"), |cluster| {
            let result = cluster.tool_for(TRANSFERS, &format!("{command} --topic {topics}"));
            // An attempt whose response was lost may have taken effect.
            let has_effect = |e| cluster.check_state(TRANSFERS, topics, state).or(Err(e));
            result.map(drop).or_else(has_effect)
        })?;
        self.await_topics(side, topics, state)
    }

    fn await_topics(&self, side: Side, topics: &str, state: &str) -> Result {
        let reached = |it: &Cluster<'_>| it.check_state(TRANSFERS, topics, state);
        self.eventually(side, &format!("reach {state} in {topics}"), reached)
    }

    fn transfer(&mut self, model: &mut Transfers, transaction: Transaction) -> Result {
        let (source, commits) = (model.destination.other(), transaction.end == End::Commit);
        let key = match commits {
            true => Record::FIRST_COMMITTED + model.committed as u32,
            false => Record::ABORTED,
        };
        let records = OUTPUTS.map(|it| (model.name(it), 0, self.producers.record(key, false)));
        let [inside, after] = GROUPS.map(|group| Offset {
            group: model.name(group),
            topic: model.name(INPUT),
            offset: model.committed + 1,
            metadata: records[0].2.id.to_string(),
        });
        self.run_transaction(source, transaction, &records, &inside)?;
        if commits {
            model.committed += 1;
            self.eventually(source, "commit an offset", |it| it.commit(&after))?;
        }
        Ok(())
    }

    /// Reads the offsets first, so that a running mirror cannot make them look too high.
    fn find_transfers(&self, side: Side, model: &Transfers) -> Result<Found> {
        let (cluster, mut found) = (self.cluster(side), Found::all(0));
        for (offset, group) in found.offsets.iter_mut().zip(GROUPS) {
            let stored = cluster.stable_offset(&model.name(group), &model.name(INPUT))?;
            *offset = stored.offset.max(0);
        }
        for (count, output) in found.outputs.iter_mut().zip(OUTPUTS) {
            *count = count_transfers(&cluster.consume(&model.name(output))?[0])?;
        }
        Ok(found)
    }

    /// Offsets follow the source, except that they wait for a paused output and say so.
    fn verify_transfers(&self, model: &mut Transfers) -> Result {
        let side = model.destination;
        let is_following = self.state[side.other()].is_available();
        let check = |cluster: &Cluster<'_>| {
            let found = self.find_transfers(side, model)?;
            found.check_nothing_skipped()?;
            match model.paused {
                None if is_following && found != Found::all(model.committed) => {
                    Err(format!("{found:?} of {} transfers", model.committed))
                }
                Some((output, before)) if is_following && before < model.committed => {
                    let table =
                        cluster.subcommand(&format!("status {TRANSFERS} --groups --full"))?;
                    let reason = format!("topic {} is paused", model.name(output));
                    let are_shown = GROUPS.iter().all(|group| {
                        let name = format!(" {} ", model.name(group));
                        (table.lines()).any(|it| it.contains(&name) && it.ends_with(&reason))
                    });
                    are_shown.then_some(found).ok_or(table)
                }
                _ => Ok(found),
            }
        };
        let found = self.eventually(side, "sync or hold the offsets of the transfers", check)?;
        model.synced = model.synced.max(found.offsets[0]);
        Ok(())
    }

    fn fail_transfers_over(
        &mut self,
        model: &Transfers,
        consistent: bool,
        crash: Option<i32>,
    ) -> Result {
        let (side, topics, began) = (model.destination, model.topics(), self.host.now());
        // Tracking was established, so the point may be unknown only for a while.
        while consistent && !self.try_consistent(side, TRANSFERS, &topics)? {
            if self.host.now() - began > PATIENCE {
                return Err(format!("{side:?} has lost its consistent point"));
            }
            self.host.sleep(POLL_MAX);
        }
        if !consistent {
            let command = "--remove --consistent=false";
            self.move_topics(side, command, &topics, "STOPPED")?;
        }
        if let Some(node) = crash {
            self.inject(side, node, Fault::Down(Outage::Kill))?;
            self.inject(side, node, Fault::Up)?;
        }
        self.await_topics(side, &topics, "STOPPED")?;
        let found = self.eventually(side, "keep its transfers in a failover", |_| {
            let found = self.find_transfers(side, model)?;
            match consistent {
                true => found.check_whole()?,
                false => found.check_nothing_skipped()?,
            }
            let may_survive = model.synced..=model.committed;
            let is_possible = found.outputs.iter().all(|it| may_survive.contains(it));
            let error = format!("{found:?}, expected {may_survive:?} transfers");
            is_possible.then_some(found).ok_or(error)
        })?;
        self.note(side, &format!("  {found:?} of {}", model.committed));
        Ok(())
    }
}
