//! Machines lose power: what was not synced is gone from their disks, or there in parts. Needs root
//! and a loop device.

use std::fs::File;
use std::os::unix::fs::{FileExt, symlink};
use std::thread;
use std::time::{Duration, Instant};

use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::disk::{Ext4, Unsynced};
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::not_run;
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;

use super::kills::{GROUP_LIMIT, number_of};
use super::{await_more, create};

/// Cuts in one run; `TARN_TEST_POWER_CUTS` gives another number for the long form.
const CUTS: usize = 9;
const PARTITIONS: i32 = 3;
const DISK_MEGABYTES: u64 = 1024;
/// With values of this size several pages are unsynced at any moment.
const VALUE_BYTES: usize = 3_000;
/// Small, so that some cuts meet a file that is new.
const SEGMENT_BYTES: &str = "2097152";
/// How long a process goes on after its disk is gone.
const WITHOUT_DISK: Duration = Duration::from_millis(500);

/// Whose power is cut in a round.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Controller,
    /// A follower and the leader: the majority.
    Two,
    All,
}

/// In this order, again and again. There is no common factor with the three ways to lose power.
const ROUNDS: [Victim; 5] = [
    Victim::All,
    Victim::Leader,
    Victim::Two,
    Victim::Controller,
    Victim::All,
];

fn victims(cluster: &TarnCluster, victim: Victim, partition: i32) -> Vec<i32> {
    let leader = || cluster.leader("cut", partition);
    match victim {
        Victim::Leader => vec![leader()],
        Victim::Controller => vec![cluster.controller()],
        Victim::Two => vec![leader(), leader() % 3 + 1],
        Victim::All => cluster.ids().collect(),
    }
}

/// Freezes a node once a checkpoint of its journal has begun. Returns whether that is incomplete.
fn freeze_in_checkpoint(cluster: &mut TarnCluster, id: i32, disk: &Ext4) -> bool {
    let first_generation = || {
        let checkpoint = std::fs::read_to_string(disk.path().join("replay-checkpoint")).ok()?;
        checkpoint.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    let has_begun = |generation: u64| {
        let (path, mut stored) = (format!("journal.{}", generation % 2), [0; 8]);
        let read =
            File::open(disk.path().join(path)).and_then(|it| it.read_exact_at(&mut stored, 8));
        read.is_ok() && u64::from_be_bytes(stored) == generation
    };
    let is_incomplete = || first_generation().is_some_and(|first| has_begun(first + 1));
    // A node that has no writes has no checkpoint.
    let deadline = Instant::now() + Duration::from_secs(3);
    while !is_incomplete() && Instant::now() < deadline {
        thread::sleep(Duration::from_micros(200));
    }
    cluster.node(id).process().freeze(true);
    is_incomplete()
}

/// Starts a node and cuts its power again once the replay of its journal has changed a segment.
/// Returns whether the journal was still there.
fn cut_during_start(cluster: &mut TarnCluster, id: i32, disk: &Ext4, round: usize) -> bool {
    let checkpoint = disk.path().join("replay-checkpoint");
    let segment_bytes = || -> u64 {
        let files = disk.files().into_iter();
        let segments = files.filter(|(path, _)| path.extension().is_some_and(|it| it == "log"));
        segments.map(|(_, bytes)| bytes).sum()
    };
    let (before, deadline) = (segment_bytes(), Instant::now() + SETTLE_LIMIT);
    cluster.node(id).launch_again();
    while checkpoint.exists() && segment_bytes() == before {
        assert!(Instant::now() < deadline, "node {id} replays its journal");
    }
    cluster.node(id).process().freeze(true);
    let is_interrupted = checkpoint.exists();
    disk.cut_power(match round % 8 {
        3 => Unsynced::Lost,
        _ => Unsynced::Torn(round as u64),
    });
    cluster.node(id).kill();
    disk.power_on();
    is_interrupted
}

/// Every third time the disks go first, and the processes go on without them for a moment.
#[test]
fn power_cuts_lose_and_change_nothing_that_was_acknowledged() {
    let scratch = Scratch::new("power");
    let disk = |id: i32| {
        let folder = scratch.path().join(id.to_string());
        std::fs::create_dir(&folder).unwrap();
        Ext4::mount(&folder, DISK_MEGABYTES)
    };
    let Some(disks) = (1..=3).map(disk).collect::<Option<Vec<Ext4>>>() else {
        return not_run::note("device: no file system can be mounted here");
    };
    let disk = |id: i32| &disks[usize::try_from(id - 1).unwrap()];
    let settings = [
        ("log.segment.bytes", SEGMENT_BYTES),
        // A start reads what came since, which is little in the long form, too.
        ("log.flush.offset.checkpoint.interval.ms", "1000"),
        ("log.write.buffer.min.rate", "0"),
    ];
    let mut cluster = TarnCluster::start_at(placements(3), &settings, |placement, dir| {
        symlink(disk(placement.id).path(), dir.join("data")).unwrap();
    });
    create(&cluster, "cut", PARTITIONS, 3);
    let load = Load::start(Plan {
        value_bytes: VALUE_BYTES,
        ..Plan::of(cluster.bootstrap(), "cut", PARTITIONS)
    });
    await_more(&load, 100);
    let (mut lost_bytes, mut in_checkpoint, mut in_replay) = (0, 0, 0);
    for round in 0..number_of("TARN_TEST_POWER_CUTS", CUTS) {
        let victim = ROUNDS[round % ROUNDS.len()];
        let ids = victims(&cluster, victim, i32::try_from(round).unwrap() % PARTITIONS);
        let (unsynced, disk_first) = match round % 3 {
            0 => (Unsynced::Lost, false),
            1 => (Unsynced::Torn(round as u64), false),
            _ => (Unsynced::Lost, true),
        };
        println!("cut {round}: {victim:?} {ids:?}, {unsynced:?}, disk first: {disk_first}");
        if round % 4 == 1 {
            in_checkpoint += usize::from(freeze_in_checkpoint(&mut cluster, ids[0], disk(ids[0])));
        }
        if !disk_first {
            // A machine without power neither writes nor answers.
            for id in &ids {
                cluster.node(*id).process().freeze(true);
            }
        }
        let before: Vec<_> = ids.iter().map(|id| disk(*id).files()).collect();
        for id in &ids {
            disk(*id).cut_power(unsynced);
        }
        if disk_first {
            thread::sleep(WITHOUT_DISK);
        }
        for id in &ids {
            cluster.node(*id).kill();
            disk(*id).power_on();
        }
        let lost = ids.iter().zip(&before);
        lost_bytes += lost
            .map(|(id, files)| disk(*id).lost_since(files))
            .sum::<u64>();
        if ids.len() == 1 && round % 2 == 0 {
            await_more(&load, 100);
        }
        if round % 4 == 3 {
            in_replay += usize::from(cut_during_start(&mut cluster, ids[0], disk(ids[0]), round));
        }
        for id in &ids {
            cluster.node(*id).launch_again();
        }
        // librdkafka 2.12 that was told of one broker only finds no other when that one dies.
        cluster.await_whole();
        await_more(&load, 100);
        if round % 2 == 1 {
            cluster.await_in_sync("cut");
        }
    }
    load.await_reads(1, GROUP_LIMIT);
    let history = load.stop();
    println!(
        "{} acknowledged, {} read by the group; the disks lost {lost_bytes} unsynced bytes",
        history.acknowledgements(),
        history.reads()
    );
    println!("{in_checkpoint} cuts were aimed at a checkpoint and hit it, {in_replay} a replay");
    let restored = |id| {
        let output = cluster.node(id).process().output();
        let mut counts = output.split("restored_bytes=").skip(1);
        counts.any(|rest| !rest.starts_with('0'))
    };
    assert!([1, 2, 3].map(restored).contains(&true), "no replay");
    assert!(lost_bytes > 0, "no cut took anything from a disk");
    assert_sound(&history);
    cluster.assert_same_bytes("cut", PARTITIONS);
    cluster.check_healthy();
}
