//! The situations and the sentences of verdicts.

use tarn_client::ConnectFault;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::state::MirrorState;

use super::*;

/// 2023-11-14T22:13:20Z.
const TIME_MS: i64 = 1_700_000_000_000;

fn row(topic: &str, state: MirrorState) -> PartitionRow {
    PartitionRow {
        state,
        lag: 0,
        lag_ms: 0,
        ..PartitionRow::unknown("m", topic, 0)
    }
}

fn behind(ms: i64) -> PartitionRow {
    PartitionRow {
        lag: 7,
        lag_ms: ms,
        ..row("b", MirrorState::Mirroring)
    }
}

fn faulty(fault: ConnectFault) -> PartitionRow {
    let mut row = behind(0);
    row.error_message = Some("any words".into());
    row.tarn.source_fault = Some(fault);
    row.tarn.lag_unknown_since_ms = Some(TIME_MS);
    row
}

/// Its leader does not respond, but other brokers of the source do.
fn silent() -> PartitionRow {
    let mut row = behind(0);
    row.tarn.lag_unknown_since_ms = Some(TIME_MS);
    row
}

fn verdict(rows: &[PartitionRow], causes: &[Cause]) -> MirrorVerdict {
    let notice = |cause: &Cause| NoticeRow {
        mirror: "m".into(),
        notice: Notice::of_topic(*cause, &"a".into(), "any words"),
    };
    let notices = Vec::from_iter(causes.iter().map(notice));
    MirrorVerdict::new("m", rows, &notices, "dr:9092")
}

#[test]
fn each_situation_names_its_next_command_and_only_a_disaster_has_no_safer_step() {
    use ConnectFault::{Credentials, NoResponse};
    use MirrorState::{Failed, Mirroring, Stopped};
    use Situation::*;
    let (ok, stopped) = (|| row("a", Mirroring), |topic| row(topic, Stopped));
    let paused = || row("a", MirrorState::Paused);
    let rejected = || faulty(ConnectFault::Rejected);
    #[rustfmt::skip]
    let cases = [
        (vec![], None, Empty, Some("add"), false),
        (vec![ok(), behind(100)], Some(Cause::Fence), Healthy, Some("promote"), true),
        (vec![ok(), stopped("b")], None, Healthy, Some("failback"), true),
        (vec![ok()], Some(Cause::Unjoined), NeedsAttention, None, true),
        (vec![ok(), behind(9_000)], None, Lagging, Some("promote"), true),
        (vec![paused(), behind(0)], None, Paused, Some("resume"), true),
        (vec![ok(), row("b", Failed)], None, Stalled, Some("resume"), true),
        (vec![faulty(NoResponse), rejected()], None, Rejected, Some("config"), true),
        (vec![faulty(Credentials)], None, CredentialsUnusable, Some("config"), true),
        (vec![ok(), faulty(NoResponse)], None, PartlyUnreachable, None, true),
        (vec![paused(), faulty(NoResponse)], None, SourceDown, Some("failover"), false),
        (vec![stopped("a")], Some(Cause::Tombstones), FailedOver, Some("failback"), false),
        (vec![stopped("a")], Some(Cause::SplitBrain), SplitBrain, None, false),
        (vec![stopped("a")], Some(Cause::FailbackUnfinished), FailingBack, Some("failback"), false),
        (vec![stopped("a")], Some(Cause::FailbackVerified), FailedBack, Some("failback"), false),
        (vec![stopped("a"), stopped("b")], Some(Cause::FailbackVerified), FailedBack,
            Some("failback"), false),
        (vec![faulty(Credentials), faulty(NoResponse)], None, SourceDown, Some("failover"), false),
        (vec![ok(), silent()], None, Stalled, None, true),
        (vec![ok(), silent()], Some(Cause::SourceUnavailable), Stalled, Some("failover"), true),
        (vec![ok()], Some(Cause::SourceUnavailable), Healthy, Some("promote"), true),
        (vec![ok()], Some(Cause::SourceUnreplicated), NeedsAttention, None, true),
        (vec![behind(100), behind(-1)], None, Lagging, Some("promote"), true),
        (vec![ok()], Some(Cause::Deletion), NeedsAttention, Some("undo"), true),
        (vec![row("a", Failed)], Some(Cause::LostTopic), Stalled, Some("undo"), true),
        (vec![stopped("a")], Some(Cause::Deletion), FailedOver, Some("undo"), false),
        (vec![paused(), faulty(NoResponse)], Some(Cause::Deletion), SourceDown, Some("failover"),
            false),
    ];
    for (rows, cause, situation, verb, warns) in cases {
        let verdict = verdict(&rows, cause.as_slice());
        let command = verdict.command.as_deref();
        assert_eq!(verdict.situation, situation, "{verdict}");
        assert_eq!(command.and_then(|text| text.split(' ').nth(2)), verb);
        assert_eq!(verdict.advice.ends_with(':'), verb.is_some(), "{verdict}");
        assert_eq!(verdict.failover_warning().is_some(), warns, "{verdict}");
    }
}

#[test]
fn a_disaster_says_since_when_and_what_would_be_lost() {
    assert_eq!(
        verdict(&[faulty(ConnectFault::NoResponse)], &[]).to_string(),
        "The source of mirror m has been unreachable since 2023-11-14T22:13:20Z.\n\
         A failover of all topics would lose at least 7 offsets, and whatever the source accepted \
         after 2023-11-14T22:13:20Z.\n\
         Mirroring resumes if the source returns. If it is lost, fail over: tarn mirror failover \
         m --all\n"
    );
}

#[test]
fn a_command_names_only_the_topics_that_it_is_for() {
    use MirrorState::{Failed, Paused, Stopped};
    let command = |rows: &[PartitionRow], causes| verdict(rows, causes).command.unwrap();
    let rows = [row("a", Paused), row("b", Failed)];
    assert_eq!(command(&rows, &[]), "tarn mirror resume m b");
    let rows = [row("a", MirrorState::Mirroring), row("b", Stopped)];
    assert_eq!(command(&rows, &[]), "tarn mirror failback m b");
    assert!(
        verdict(&rows, &[])
            .state
            .ends_with("1 topic has failed over, and is not mirrored.")
    );
    let rows = [row("a", Stopped), row("b", Stopped)];
    let unfinished = command(&rows, &[Cause::FailbackUnfinished]);
    assert_eq!(unfinished, "tarn mirror failback m a");
}

#[test]
fn a_topic_that_was_never_copied_counts_as_lost() {
    let mut never = faulty(ConnectFault::NoResponse);
    never.lag = -1;
    assert_eq!(
        verdict(&[never], &[Cause::Unjoined]).loss.unwrap(),
        "A failover of all topics would lose an unknown amount in 1 partition, and 1 topic that \
         could not be added."
    );
}

#[test]
fn a_stall_names_its_cause_if_there_is_only_one() {
    let mut stalled = behind(0);
    stalled.error_message = Some("any words".into());
    assert_eq!(
        verdict(&[behind(0), stalled.clone()], &[]).state,
        "Mirror m is not copying 1 of 2 partitions: any words."
    );
    assert_eq!(
        verdict(&[silent(), stalled], &[]).state,
        "Mirror m is not copying 2 of 2 partitions."
    );
}
