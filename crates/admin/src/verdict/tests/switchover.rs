//! The verdict after a switchover, which is a normal state.

use super::way_back::{after_failover, command, with_source};
use super::*;

const CALM: &str = "No action is needed";
const STAY: &str = "delete the mirror: tarn mirror delete m\n";

#[test]
fn a_switchover_has_both_ways_on_and_the_next_command_of_the_return() {
    let (fence, written) = ([("a", Cause::Fence)], used(0, [0, 4]));
    let silent = with_source(SourceState::Awaited, written.clone());
    for (partition, causes, expected) in [
        (written.clone(), &fence[..], "unfence m --all"),
        (written, &[][..], "failback m --all"),
        (used(0, [0, 0]), &fence[..], "unfence m --all"),
        (silent, &fence[..], ""),
    ] {
        for is_switchover in [true, false] {
            let verdict = after_failover(&[("a", partition.clone())], causes, |facts| {
                facts.memory.is_switched_over = is_switchover;
            });
            assert_eq!(command(&verdict), expected, "{verdict}");
            assert_eq!(verdict.advice.starts_with(CALM), is_switchover, "{verdict}");
            assert_eq!(verdict.advice.contains(STAY), is_switchover, "{verdict}");
            assert_eq!(verdict.state.contains("failed over"), !is_switchover);
        }
    }
}

#[test]
fn a_loss_a_split_brain_or_a_failback_ends_the_calm() {
    for (partition, cause, phase) in [
        (used(3, [0, 4]), Cause::Fence, FailbackPhase::NotBegun),
        (used(0, [9, 4]), Cause::SplitBrain, FailbackPhase::NotBegun),
        (
            used(0, [0, 4]),
            Cause::FailbackUnfinished,
            FailbackPhase::Begun,
        ),
    ] {
        let verdict = after_failover(&[("a", partition)], &[("a", cause)], |facts| {
            facts.memory.is_switched_over = true;
            let of_topic = progress(phase, Cutover::NotDone);
            facts.memory.progress.insert("a".into(), of_topic);
        });
        assert!(!verdict.advice.contains(CALM), "{verdict}");
        assert!(!verdict.advice.contains(STAY), "{verdict}");
    }
}

#[test]
fn no_action_is_needed_only_if_no_notice_asks_for_one() {
    use MirrorState::{Mirroring, Stopped};
    let mirrors = [
        vec![row("a", Mirroring)],
        vec![row("a", Mirroring), behind(9_000)],
        vec![row("a", Mirroring), row("b", Stopped)],
        vec![row("b", Stopped)],
    ];
    for rows in &mirrors {
        for &cause in Cause::ALL {
            let notices = [notice_of("a", cause)];
            let mut facts = Facts::new("m", rows, &notices);
            facts.memory.is_switched_over = true;
            facts.recorded_loss = loss_of("b", used(0, [0, 4]));
            let verdict = verdict_of(&facts);
            let is_calm = !cause.rule().asks_for_action();
            assert_eq!(
                verdict.advice.contains(CALM),
                is_calm,
                "{cause:?}: {verdict}"
            );
        }
    }
}

#[test]
fn a_mistaken_compaction_leads_the_advice_of_a_healthy_mirror() {
    let rows = [row("a", MirrorState::Mirroring)];
    let verdict = verdict(&rows, &[Cause::Salvaged, Cause::Compacted]);
    assert_eq!(verdict.diagnosis, Diagnosis::Healthy);
    assert!(verdict.advice.contains("gained compact: a."), "{verdict}");
    assert!(verdict.advice.contains("tarn mirror restore"), "{verdict}");
}
