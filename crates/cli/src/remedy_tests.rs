//! Passes the command of every remedy through a shell and the parser of this program.

use std::collections::BTreeSet;
use std::process::Command;

use clap::{CommandFactory, Parser};
use tarn_mirror_model::remedy::{AdviceList, Remedy, Scope, allow};
use tarn_mirror_model::standby::StandbyMode;
use tarn_security::acl::{Acl, AclResourceType, Operation, PatternType, Permission, Resource};

use crate::Arguments;

fn scope(name: &str) -> Scope<'_> {
    Scope {
        mirror: name,
        source: "[::1]:9092,b:9092",
        topic: Some(name),
    }
}

/// The values that the parser finds in the line.
fn values(line: &str) -> Vec<String> {
    let script = format!("printf '%s\\n' {line}");
    let output = Command::new("/bin/sh")
        .args(["-c", &script])
        .output()
        .unwrap();
    let words = String::from_utf8(output.stdout).unwrap();
    Arguments::try_parse_from(words.lines()).unwrap_or_else(|error| panic!("{line}: {error}"));
    let mut matches = &Arguments::command().get_matches_from(words.lines());
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let values = matches
        .ids()
        .filter_map(|id| matches.get_raw(id.as_str()))
        .flatten();
    values
        .map(|value| value.to_str().unwrap().to_owned())
        .collect()
}

/// At the source, a remedy only grants a permission or deletes Tarn's own fence. Of the commands
/// that write to the source through a mirror, it only previews an undo.
fn assert_keeps_kafkas_data(remedy: Remedy<'_>, line: &str) {
    let is_at_source = line.contains("--bootstrap-server");
    let may_be_at_source = matches!(remedy, Remedy::GrantAtSource(_) | Remedy::DeleteFence(_));
    assert_eq!(is_at_source, may_be_at_source, "{line}");
    assert!(!line.starts_with("tarn mirror failback"), "{line}");
    if line.starts_with("tarn mirror undo") {
        let options = line.split(" -- ").next().unwrap();
        assert!(options.ends_with(" --dry-run"), "{line}");
    }
}

#[test]
fn every_command_parses_and_keeps_its_names_and_kafkas_data() {
    for name in ["orders", "--all", "it's \"$HOME\" `echo a`; * \\ é"] {
        let list = [name.to_owned()];
        let topic = allow("User:a", Operation::DescribeConfigs, Resource::topic(name));
        let fence = [topic.clone(), topic.clone()];
        let group = Acl {
            resource_type: AclResourceType::Group,
            pattern_type: PatternType::Prefixed,
            permission: Permission::Deny,
            host: "::1".into(),
            ..topic.clone()
        };
        let cluster = allow(&format!("User:{name}"), Operation::Alter, Resource::CLUSTER);
        let with_values = [
            Remedy::EnableFeature(name, 1),
            Remedy::IncludeGroups(&list),
            Remedy::SelectTwoPhase(&list),
            Remedy::SetTopicConfig("retention.ms", "-1"),
            Remedy::SetBrokerConfig("log.cleanup.policy", name),
            Remedy::AddReplicas(3),
            Remedy::SetListenerMode(name, StandbyMode::Auto),
            Remedy::CreateUser(name),
            Remedy::CreateAcl(&topic),
            Remedy::DeleteAcl(&group),
            Remedy::GrantAtSource(&cluster),
            Remedy::DeleteFence(&fence),
        ];
        let mut untested = BTreeSet::from_iter(Remedy::COMMAND_KINDS.iter().copied());
        for remedy in [Remedy::PLAIN_COMMANDS, &with_values].concat() {
            assert!(untested.remove(remedy.kind()));
            let kind = remedy.kind();
            let line = remedy.advice(scope(name)).command().expect(kind);
            let has_name = values(&line).iter().any(|value| value.contains(name));
            assert!(has_name, "{line}");
            assert_keeps_kafkas_data(remedy, &line);
        }
        assert_eq!(untested, BTreeSet::new());
    }
}

#[test]
fn steps_and_unprintable_names_have_no_command() {
    for step in Remedy::STEPS {
        assert_eq!(step.advice(scope("t")).command(), None);
        assert_eq!(Remedy::named(step.kind()), Some(*step));
    }
    for name in ["a\nb", "\u{1b}[2J", &"a".repeat(40_000)] {
        assert_eq!(Remedy::CreateUser(name).advice(scope("t")).command(), None);
    }
}

#[test]
fn no_two_topics_share_an_undo() {
    let mut list = AdviceList::default();
    for topic in ["a", "a", "b"] {
        let scope = Scope {
            mirror: "m",
            ..scope(topic)
        };
        list.add(Remedy::Undo, scope, "");
    }
    let lines = Vec::from_iter(list.finish().iter().filter_map(|advice| advice.command()));
    let expected = ["a", "b"].map(|topic| format!("tarn mirror undo m {topic} --dry-run"));
    assert_eq!(lines, expected);
}

#[test]
fn topics_share_a_command_and_lists_are_bounded() {
    let mut list = AdviceList::default();
    for index in 0..1_000 {
        let name = format!("t{}", index / 2);
        let scope = Scope {
            mirror: "m",
            ..scope(&name)
        };
        list.add(Remedy::Resume, scope, "");
        list.add(Remedy::Wait, scope, "Wait a minute.");
        list.add(Remedy::CreateUser(&name), scope, "");
    }
    let lines = Vec::from_iter(list.finish().iter().map(ToString::to_string));
    assert!(lines[0].contains("on the destination: tarn mirror resume m t0 t1 t2 "));
    assert!(lines[0].ends_with(" t99"));
    assert_eq!(lines[1], "Wait a minute.");
    assert_eq!(lines.len(), 50);
}
