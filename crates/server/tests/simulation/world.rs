//! The one loop that moves time, messages, disks and metadata between the simulated processes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_fetch::FetchPolicy;
use tarn_mirror::revision::{ConnectionRevision, RevisionSetting};
use tarn_replica::Partition;
use tarn_types::{NodeId, TopicIdPartition};
use tokio::time::{Instant, sleep_until};

use crate::broker::{Broker, End, Running};
use crate::cluster::{Cluster, Trace};
use crate::history::History;
use crate::metadata::{Asked, Metadata};
use crate::mirroring::{Shown, caller};
use crate::posts::{Post, Posts, Question, Reply};
use crate::random::Random;
use crate::replication::{self, Answer, Fetch, Link};
use crate::script::Broken;
use crate::source::SourceCluster;

/// How often the loop looks after what happens by itself.
const WATCH_EVERY_MS: i64 = 20;
/// How long the sender of a lost message waits before it knows.
const LOST_AFTER_MS: (i64, i64) = (200, 1_500);

/// What waits for its time.
enum Due {
    Watch,
    /// A decision arrives where the sender takes the active controller to be.
    Decide(NodeId, Asked),
    /// Its sender learns that nobody answers.
    Lost(Asked),
    Fetch(Link, Fetch),
    Answer(Link, Answer),
    /// Nothing came on this connection for too long, or more may be asked for now.
    Reconnect(Link),
    /// A disk is done with its next sync.
    Disk(NodeId, u64),
    /// A broker is registered, and its partitions are open.
    Running(NodeId, u64, Box<Running>),
    Question(Question),
    Reply(Result<Bytes, String>, Reply),
}

pub(crate) struct World {
    pub(crate) metadata: Metadata,
    pub(crate) brokers: BTreeMap<NodeId, Broker>,
    pub(crate) history: History,
    pub(crate) random: Random,
    pub(crate) posts: Arc<Posts>,
    pub(crate) source: Arc<SourceCluster>,
    pub(crate) shown: Shown,
    pub(crate) now_ms: i64,
    started: Instant,
    due: BTreeMap<(i64, u64), Due>,
    sequence: u64,
    pub(crate) trace: Option<Trace>,
    pub(crate) broken: Option<Broken>,
    pub(crate) is_told: bool,
}

impl World {
    pub(crate) fn new(seed: u64, voters: i32, observers: i32) -> World {
        let quorum = Cluster::new(seed, voters, observers);
        let ids = quorum.ids();
        let mut world = World {
            metadata: Metadata::new(quorum),
            brokers: ids.into_iter().map(|id| (id, Broker::new(id))).collect(),
            history: History::default(),
            random: Random::new(seed.wrapping_mul(31).wrapping_add(7)),
            posts: Arc::default(),
            source: Arc::default(),
            shown: Shown::default(),
            now_ms: 0,
            started: Instant::now(),
            due: BTreeMap::new(),
            sequence: 0,
            trace: None,
            broken: None,
            is_told: false,
        };
        world.schedule(1, Due::Watch);
        world
    }

    pub(crate) fn tell(&mut self, what: std::fmt::Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            write!(trace, "{} {what}", self.now_ms).expect("written to memory");
        }
        if self.is_told {
            eprintln!("{:>7} {what}", self.now_ms);
        }
    }

    fn schedule(&mut self, delay_ms: i64, due: Due) {
        self.sequence += 1;
        let at_ms = self.now_ms + delay_ms.max(1);
        self.due.insert((at_ms, self.sequence), due);
    }

    /// Lets everything happen until then.
    pub(crate) async fn advance(&mut self, until_ms: i64) {
        // What the caller did may have woken tasks.
        let mut look_at = self.now_ms + 1;
        loop {
            let next_ms = self
                .due
                .first_key_value()
                .map_or(until_ms, |((at, _), _)| *at);
            let at_ms = next_ms.min(until_ms).min(look_at);
            // Time moves on only when no task has anything to do, on whatever thread: so what they
            // did does not depend on who was quicker.
            sleep_until(self.started + Duration::from_millis(at_ms as u64)).await;
            self.now_ms = at_ms;
            self.metadata.quorum.advance(at_ms);
            let (mut posts, mut has_happened) = (self.posts.take(), false);
            posts.sort_by_key(Post::sender);
            has_happened |= !posts.is_empty();
            posts.into_iter().for_each(|post| self.deliver(post));
            self.take_decisions();
            while let Some(entry) = self.due.first_entry()
                && entry.key().0 <= self.now_ms
            {
                let due = entry.remove();
                has_happened |= !matches!(due, Due::Watch);
                self.happen(due).await;
            }
            if self.now_ms >= until_ms {
                return;
            }
            look_at = match has_happened {
                true => self.now_ms + 1,
                false => i64::MAX,
            };
        }
    }

    /// When a message arrives; `None` = never.
    fn delay(&mut self, from: NodeId, to: NodeId) -> Option<i64> {
        if from == to {
            return Some(1);
        }
        let quorum = &mut self.metadata.quorum;
        // What is doubled below arrives once: a connection takes care of that.
        let delays = quorum.network.delays(from, to, &mut self.random);
        delays.first().copied()
    }

    fn lost_after_ms(&mut self) -> i64 {
        self.random.between(LOST_AFTER_MS.0, LOST_AFTER_MS.1)
    }

    fn deliver(&mut self, post: Post) {
        match post {
            Post::Running(id, process, running) => {
                self.schedule(1, Due::Running(id, process, running));
            }
            Post::Ended(id, process) => {
                if self.process(id, process).is_some() {
                    self.tell(format_args!("{id} was replaced and ends"));
                    self.metadata.quorum.crash(id);
                }
            }
            Post::Asked(question) => match self.delay(question.from, question.to) {
                Some(delay_ms) => self.schedule(delay_ms, Due::Question(question)),
                None => {
                    let wait_ms = self.lost_after_ms();
                    let error = Err("no answer".to_owned());
                    self.schedule(wait_ms, Due::Reply(error, question.reply));
                }
            },
            Post::Answered(from, to, answer, reply) => match self.delay(from, to) {
                Some(delay_ms) => self.schedule(delay_ms, Due::Reply(answer, reply)),
                None => {
                    let wait_ms = self.lost_after_ms();
                    self.schedule(wait_ms, Due::Reply(Err("no answer".to_owned()), reply));
                }
            },
            Post::Fetched(link, answer) => {
                if let Some(delay_ms) = self.delay(link.leader, link.follower) {
                    self.schedule(delay_ms, Due::Answer(link, answer));
                }
            }
            Post::Settled(link) => {
                if let Some(broker) = self.process(link.follower, link.process)
                    && let Some(running) = &mut broker.running
                    && let Some(fetcher) = running.fetchers.get_mut(&link.leader)
                {
                    fetcher.is_settling = false;
                    self.follow(link.follower, link.leader, false, true);
                }
            }
            Post::Acknowledged(written) => {
                self.tell(format_args!("acknowledged {written:?}"));
                self.history.acknowledge(written);
            }
        }
    }

    /// A broker, if it still is this process.
    fn process(&mut self, id: NodeId, process: u64) -> Option<&mut Broker> {
        let broker = self.brokers.get_mut(&id)?;
        (broker.process == process).then_some(broker)
    }

    async fn happen(&mut self, due: Due) {
        match due {
            Due::Watch => {
                self.watch().await;
                self.schedule(WATCH_EVERY_MS, Due::Watch);
            }
            Due::Running(id, process, running) => {
                let (epoch, posts) = (running.epoch, self.posts.clone());
                let Some(broker) = self.process(id, process) else {
                    return self.ended_early(*running).await;
                };
                broker.serve(&posts, *running).await;
                self.tell(format_args!("{id} runs in epoch {epoch}"));
                self.follow_all(id);
            }
            Due::Decide(to, asked) => self.metadata.decide(to, asked),
            Due::Lost(asked) => asked.give_up(),
            Due::Question(question) => self.serve_question(question),
            Due::Reply(answer, reply) => drop(reply.send(answer)),
            Due::Fetch(link, fetch) => {
                let leader = self.brokers.get_mut(&link.leader).expect("known");
                if let Some(running) = &leader.running {
                    let (replicas, posts) = (running.replicas.clone(), self.posts.clone());
                    leader.tasks.spawn(async move {
                        let answer = replication::serve(replicas, link.follower, fetch).await;
                        posts.send(Post::Fetched(link, answer));
                    });
                }
            }
            Due::Answer(link, answer) => self.take_answer(link, answer),
            Due::Reconnect(link) => {
                if self
                    .connection(link)
                    .is_some_and(|fetcher| !fetcher.is_settling)
                {
                    self.follow(link.follower, link.leader, true, false);
                }
            }
            Due::Disk(id, process) => {
                let Some(broker) = self.process(id, process) else {
                    return;
                };
                broker.is_syncing = broker.sync_next();
                if broker.is_syncing {
                    self.sync_on(id);
                }
            }
        }
    }

    /// Takes the decisions that processes ask for to where they take the active controller to be.
    fn take_decisions(&mut self) {
        let ids: Vec<NodeId> = self.brokers.keys().copied().collect();
        for id in ids {
            while let Some((_, driver)) = &self.brokers[&id].controller
                && let Some(decision) = driver.next()
            {
                let leader = self.metadata.leader_known_to(id);
                let name = decision.name();
                self.tell(format_args!("{id} asks controller {leader:?} to {name}"));
                let asked = Asked { from: id, decision };
                match leader.and_then(|to| Some((to, self.delay(id, to)?))) {
                    Some((to, delay_ms)) => self.schedule(delay_ms, Due::Decide(to, asked)),
                    None => {
                        let wait_ms = self.lost_after_ms();
                        self.schedule(wait_ms, Due::Lost(asked));
                    }
                }
            }
        }
    }

    fn serve_question(&mut self, question: Question) {
        let posts = self.posts.clone();
        let broker = self.brokers.get_mut(&question.to).expect("known");
        let Some(running) = &broker.running else {
            let error = Err("connection refused".to_owned());
            return posts.send(Post::Answered(
                question.to,
                question.from,
                error,
                question.reply,
            ));
        };
        let mirrors = running.mirrors.clone();
        broker.tasks.spawn(async move {
            let caller = caller("tarn-broker");
            let mut connection = ConnectionRevision::new(RevisionSetting::Auto);
            let reply = mirrors.handle(question.key, question.body, &caller, &mut connection);
            let answer = reply.await.bytes().map_err(|error| error.to_string());
            let answer = answer.and_then(|frame| frame.to_bytes().ok_or("no bytes".to_owned()));
            posts.send(Post::Answered(
                question.to,
                question.from,
                answer,
                question.reply,
            ));
        });
    }

    /// The process has ended before it began to serve.
    async fn ended_early(&mut self, running: Running) {
        running.end().await;
    }

    fn sync_on(&mut self, id: NodeId) {
        let delay_ms = match self.random.roll(200) {
            0 => self.random.between(50, 1_500),
            _ => self.random.between(1, 6),
        };
        let process = self.brokers[&id].process;
        self.schedule(delay_ms, Due::Disk(id, process));
    }

    /// The fetcher of this connection, if it is still the present one.
    fn connection(&mut self, link: Link) -> Option<&mut crate::broker::Fetcher> {
        let running = self
            .process(link.follower, link.process)?
            .running
            .as_mut()?;
        let fetcher = running.fetchers.get_mut(&link.leader)?;
        (fetcher.connection == link.connection).then_some(fetcher)
    }

    fn take_answer(&mut self, link: Link, answer: Answer) {
        let Some(fetcher) = self.connection(link) else {
            return;
        };
        let asked = std::mem::take(&mut fetcher.asked);
        fetcher.is_settling = true;
        let said: Vec<_> = answer.iter().map(|one| one.told()).collect();
        self.tell(format_args!("{link:?} answers {said:?}"));
        let running = self.brokers[&link.follower].running.as_ref();
        replication::take(&running.expect("runs").policy, &asked, answer);
        self.settle(link, asked.into_iter().map(|(p, _)| p).collect());
    }

    /// Brings to the disk what the next Fetch says of these partitions.
    fn settle(&mut self, link: Link, partitions: Vec<Arc<Partition>>) {
        let posts = self.posts.clone();
        let broker = self.brokers.get_mut(&link.follower).expect("known");
        let policy = broker.running.as_ref().expect("runs").policy.clone();
        broker.tasks.spawn(async move {
            let all: Vec<usize> = (0..partitions.len()).collect();
            policy.settle(&partitions, &all).await;
            drop(partitions);
            posts.send(Post::Settled(link));
        });
    }

    /// Asks a leader for what this broker follows there, unless the present Fetch does.
    fn follow(&mut self, id: NodeId, leader: NodeId, is_over: bool, is_settled: bool) {
        let broker = self.brokers.get_mut(&id).expect("known");
        let process = broker.process;
        let Some(running) = &mut broker.running else {
            return;
        };
        let (asked, next_try) = replication::next_fetch(&running.replicas, &running.policy, leader);
        let broker_epoch = running.policy.options().replica_epoch;
        let fetcher = running.fetchers.entry(leader).or_default();
        if fetcher.is_settling {
            return;
        }
        let names = |asked: &[(Arc<Partition>, tarn_fetch::PartitionRequest)]| -> Vec<_> {
            let name = |(p, request): &(Arc<Partition>, tarn_fetch::PartitionRequest)| {
                (p.topic_id(), p.index(), request.current_leader_epoch)
            };
            asked.iter().map(name).collect()
        };
        // Its own writes of an earlier leadership, which nobody may have waited for.
        let unsettled = replication::unsettled(&running.replicas, leader);
        if !is_settled && !unsettled.is_empty() {
            fetcher.is_settling = true;
            fetcher.connection += 1;
            fetcher.asked.clear();
            let link = Link {
                follower: id,
                process,
                leader,
                connection: fetcher.connection,
            };
            return self.settle(link, unsettled);
        }
        if !is_over && !fetcher.asked.is_empty() && names(&fetcher.asked) == names(&asked) {
            return;
        }
        fetcher.connection += 1;
        let link = Link {
            follower: id,
            process,
            leader,
            connection: fetcher.connection,
        };
        let key = |p: &Partition| TopicIdPartition::new(p.topic_id(), p.index());
        let partitions = asked
            .iter()
            .map(|(p, request)| (key(p), *request))
            .collect();
        let asks = !asked.is_empty();
        fetcher.asked = asked;
        if let Some(at) = next_try {
            let wait = at.saturating_duration_since(Instant::now());
            self.schedule(wait.as_millis() as i64 + 1, Due::Reconnect(link));
        }
        if asks {
            let fetch = Fetch {
                broker_epoch,
                partitions,
            };
            self.tell(format_args!("{link:?} asks {fetch:?}"));
            if let Some(delay_ms) = self.delay(id, leader) {
                self.schedule(delay_ms, Due::Fetch(link, fetch));
            }
            let wait_ms = 600 + self.lost_after_ms();
            self.schedule(wait_ms, Due::Reconnect(link));
        }
    }

    fn follow_all(&mut self, id: NodeId) {
        let others: Vec<NodeId> = self.brokers.keys().copied().filter(|o| *o != id).collect();
        for leader in others {
            self.follow(id, leader, false, false);
        }
    }

    async fn watch(&mut self) {
        self.metadata.lead();
        let ids: Vec<NodeId> = self.brokers.keys().copied().collect();
        for id in ids {
            let is_up = self.metadata.quorum.is_up(id);
            let broker = self.brokers.get_mut(&id).expect("known");
            if broker.is_up && !is_up {
                self.end(id).await;
            } else if !broker.is_up && is_up {
                broker.start();
                self.tell(format_args!("{id} starts"));
            }
            self.publish(id).await;
            let broker = self.brokers.get_mut(&id).expect("known");
            if broker.running.is_some() && !broker.is_syncing {
                broker.is_syncing = true;
                self.sync_on(id);
            }
        }
        self.check();
    }

    async fn end(&mut self, id: NodeId) {
        // Whoever waits for a decision hears that there will be none.
        self.metadata.forget(id);
        self.due.retain(
            |_, due| !matches!(due, Due::Decide(_, asked) | Due::Lost(asked) if asked.from == id),
        );
        let how = match self.random.one_in(2) {
            true => End::Killed,
            false => End::PowerCut,
        };
        let broker = self.brokers.get_mut(&id).expect("known");
        broker.end(how, &mut self.random).await;
        self.tell(format_args!("{id} ended: {how:?}"));
    }

    /// Has a node know what is committed, and those who have asked for it.
    async fn publish(&mut self, id: NodeId) {
        let broker = self.brokers.get_mut(&id).expect("known");
        let Some((_, driver)) = &broker.controller else {
            return;
        };
        if let Some((end, image, delta)) = self.metadata.news(id, broker.published) {
            driver.publish((*image).clone(), &delta);
            broker.published = end;
            if let Some(running) = &broker.running {
                running.replicas.apply(image, &delta).await;
                self.follow_all(id);
            }
            self.tell(format_args!("{id} knows the metadata up to {end}"));
        }
        if !self.brokers[&id].has_begun && self.metadata.has_caught_up(id) {
            let broker = self.brokers.get_mut(&id).expect("known");
            broker.begin(&self.posts, &self.source, self.broken);
        }
        self.metadata.answer(id);
    }

    /// What has to hold at any moment.
    fn check(&mut self) {
        for (id, broker) in &mut self.brokers {
            let Some(running) = &mut broker.running else {
                continue;
            };
            for partition in running.replicas.partitions() {
                let key = TopicIdPartition::new(partition.topic_id(), partition.index());
                let from = running.compared.get(&key).copied().unwrap_or(0);
                if partition.high_watermark() > from {
                    let to = self.history.compare(*id, &partition, from);
                    running.compared.insert(key, to);
                }
            }
        }
        let image = self.metadata.committed();
        for topic in image.topics().iter() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let key = TopicIdPartition::new(topic.id, index as i32);
                let Some(leader) = self.replica(partition.leader, key) else {
                    continue;
                };
                if !leader.is_leader() || leader.leader_epoch() != partition.leader_epoch {
                    continue;
                }
                let high_watermark = leader.high_watermark();
                for id in &partition.isr {
                    let durable = match self.replica(*id, key) {
                        Some(replica) => Some(replica.log().durable_end()),
                        None => self.brokers[id].synced_end(key),
                    };
                    assert!(
                        durable.is_none_or(|end| end >= high_watermark),
                        "I-2: {}-{index} shows {high_watermark} at its leader {}, broker {id} is \
                         in sync and has only {durable:?} on disk",
                        topic.name,
                        partition.leader
                    );
                }
            }
        }
    }

    /// The replica of a broker that runs.
    pub(crate) fn replica(&self, id: NodeId, key: TopicIdPartition) -> Option<Arc<Partition>> {
        let running = self.brokers.get(&id)?.running.as_ref()?;
        running
            .replicas
            .partition_by_id(&key.topic_id, key.partition)
            .ok()
    }
}
