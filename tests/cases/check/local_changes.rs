//! The check notices commits and truncations on the destination.

use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::nodes::SMALL;
use super::{ANY_DISK, NO_GAP, Tool};
use crate::recovery::groups::client::Groups;
use crate::security::acls::{call_until, produce};
use crate::subcommands::shell;

fn run(node: &Tarn, line: &str) {
    let output = shell(node, &format!("$TARN {line}"));
    assert_eq!(output.code, 0, "{line}: {output:?}");
}

fn write_two_records(node: &Tarn) {
    let mut client = RawClient::connect(node.port()).unwrap();
    let batch = raw::batch(raw::PLAIN, &["a", "b"]);
    call_until(&mut client, 0, "Produce", 9, produce("t", &batch));
}

/// A source, and a destination with a verified copy.
fn mirrored() -> (Tarn, Tarn, Tool) {
    let source = Tarn::start_with(&[SMALL[0], ("mirror.enable", "false")]);
    run(&source, "topic create t");
    write_two_records(&source);
    run(&source, "group reset g --topic t --to 1 --yes");
    let tarn = Tarn::start_with(&SMALL);
    let configs = [ANY_DISK, NO_GAP, ("mirror.groups.sync.interval.ms", "250")];
    tarn.create_mirror("m", &source.bootstrap(), &configs);
    let tool = Tool(tarn.bootstrap());
    tool.ok("add m t");
    tool.expect("verify=warn");
    tool.ok("verify m");
    tool.expect("");
    (source, tarn, tool)
}

#[test]
fn a_group_that_is_reset_on_the_destination_fails_the_check_until_it_is_restored() {
    let (_source, tarn, tool) = mirrored();
    tool.set("mirror.groups.sync.interval.ms=3600000");
    run(&tarn, "group reset g --to latest --yes");
    tool.expect_details("groups=fail", &[("groups", "would skip records")]);
    // The sync that the new interval causes can undo one reset.
    wait::until(SETTLE_LIMIT, "the lower offset is reported", || {
        run(&tarn, "group reset g --to earliest --yes");
        let report = tool.check("");
        let is_reported = report.has("groups", "would read records again")
            && report.item("groups")["status"] == "fail";
        is_reported.then_some(()).ok_or(report.0.to_string())
    });
    tool.set("mirror.groups.sync.interval.ms=250");
    tool.expect("");
}

#[test]
fn a_failover_keeps_and_names_a_group_that_was_deleted_at_the_source() {
    let (mut source, tarn, tool) = mirrored();
    let named = "Group g resumes at offsets that the source no longer had";
    let preview = tool.run("failover m --all --dry-run");
    assert!(!format!("{preview:?}").contains(named), "{preview:?}");
    run(&source, "group delete g --yes");
    tool.expect_details("", &[("groups", "that the source does not have")]);
    source.kill();
    let result = tool.run("failover m --all --yes");
    assert!(
        result.code == 0 && format!("{result:?}").contains(named),
        "{result:?}"
    );
    assert_eq!(Groups::at(tarn.port(), "t").offset("g"), 1);
}

#[test]
fn a_truncated_partition_needs_a_new_verification() {
    let (_source, tarn, tool) = mirrored();
    tool.set("mirror.allow.full.truncation=true");
    let truncate = || {
        tool.ok("failover m t --yes");
        write_two_records(&tarn);
        tool.ok("add m t --yes");
    };
    truncate();
    tool.expect_details("verify=warn", &[("verify", "truncated after the last")]);
    tool.set("mirror.verify.continuous=true");
    tool.expect("");
    truncate();
    wait::until(SETTLE_LIMIT, "both truncations are recorded", || {
        let history = tool.ok("history m --kind cut");
        (history.matches("truncated offsets").count() == 2)
            .then_some(())
            .ok_or(history)
    });
    // The next round is a day away.
    tool.expect("");
}
