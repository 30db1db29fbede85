//! The verdicts in which a notice explains why topics are not copied.

use tarn_client::ConnectFault;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::state::MirrorState::{Failed, Mirroring, Stopped};

use super::{Facts, faulty, row, verdict};
use crate::verdict::{Diagnosis, MirrorVerdict};

#[test]
fn a_wrong_advertised_address_leads_unless_the_source_is_down_or_the_copy_works() {
    for (rows, expected) in [
        (vec![], Diagnosis::WrongAddress),
        (vec![row("a", Failed)], Diagnosis::WrongAddress),
        (vec![row("a", Mirroring)], Diagnosis::Problems),
        (vec![row("a", Stopped)], Diagnosis::FailedOver),
        (
            vec![faulty(ConnectFault::NoResponse)],
            Diagnosis::SourceDown,
        ),
    ] {
        let verdict = verdict(&rows, &[Cause::WrongAdvertisedAddress]);
        assert_eq!(verdict.diagnosis, expected, "{verdict}");
        let names_the_config = verdict.advice.contains("advertised.listeners");
        assert_eq!(names_the_config, expected == Diagnosis::WrongAddress);
    }
}

#[test]
fn a_topic_in_an_old_format_is_not_advised_to_be_resumed() {
    let alone = verdict(&[row("a", Failed)], &[Cause::OldFormat]);
    assert_eq!(alone.action, None);
    assert!(alone.advice.contains("message.format.version"), "{alone}");
    let both = verdict(&[row("a", Failed), row("b", Failed)], &[Cause::OldFormat]);
    assert_eq!(both.action.unwrap().command, "tarn mirror resume m b");
    let copied = verdict(&[row("a", Mirroring)], &[Cause::OldFormat]);
    assert_eq!(copied.diagnosis, Diagnosis::Healthy);
}

#[test]
fn the_former_address_of_a_secured_source_is_restored_with_the_credentials() {
    let rows = [faulty(ConnectFault::NoResponse)];
    for is_secured in [false, true] {
        let mut facts = Facts::new("m", &rows, &[]);
        facts.memory.former_bootstrap = Some("kafka:9092".into());
        facts.is_source_secured = is_secured;
        let command = MirrorVerdict::of(&facts).action.unwrap().command;
        assert!(
            command.contains("bootstrap.servers=kafka:9092"),
            "{command}"
        );
        assert_eq!(command.contains("--config-file FILE"), is_secured);
    }
}
