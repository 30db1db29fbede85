//! The result of a setup as text.

use indicatif::DecimalBytes;
use tarn_admin::setup::Setup;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;

use tarn_admin::layout::Layout;

fn size(bytes: Option<i64>) -> String {
    bytes.map_or("unknown".into(), |bytes| {
        DecimalBytes(bytes.unsigned_abs()).to_string()
    })
}

fn names(users: &[String], layout: Layout) -> String {
    layout.lines("  ", users.iter().map(|user| format!("{user:?}")))
}

fn permissions(setup: &Setup) -> String {
    if setup.missing_permissions.is_empty() {
        return String::new();
    }
    let mut text = "\nThe mirror lacks permissions at the source. Grant them as its \
                    administrator,\nand run setup again with --overwrite.\n"
        .to_owned();
    for grant in &setup.missing_permissions {
        text += &format!("  # To {}:\n  {}\n", grant.purpose, grant.command);
    }
    text + "If the source has allow.everyone.if.no.acl.found=true, these ACLs lock out the clients \
            that rely on it.\n"
}

fn users(setup: &Setup, layout: Layout) -> String {
    let mut text = String::new();
    if let Some(users @ [_, ..]) = setup.missing_users.as_deref() {
        text += "\nPasswords cannot be copied. The destination lacks these users:\n";
        text += &names(users, layout);
        text += "Write a NAME=PASSWORD line for each to users.txt, and run:\n  tarn user import \
                 users.txt\n";
        text += "To try each password once at the source, add the --source and --config-file of \
                 this command.\n";
    }
    if !setup.other_users.is_empty() {
        text += "\nThese users have ACLs, but no known SCRAM password. A listener of the \
                 destination must accept them:\n";
        text += &names(&setup.other_users, layout);
    }
    text
}

pub(crate) fn setup(setup: &Setup, mirror: &str, file: &str, layout: Layout) -> String {
    let disk = &setup.disk;
    let mut text = format!(
        "Wrote {file}. Neither cluster was changed.\n\nTo mirror:   {} with {}\nDisk needed: {} \
         for all replicas, plus one day of writes for the archive\nDisk free:   {}\n",
        count(setup.topics.len(), "topic"),
        count(disk.partitions, "partition"),
        size(disk.needed_bytes),
        size(disk.free_bytes),
    );
    text += &Layout::Full.lines("Warning: ", &setup.warnings);
    let unknown = setup
        .unknown
        .iter()
        .map(|it| format!("{}: {}", it.subject, it.reason));
    text += &Layout::Full.lines("Not inspected: ", unknown);
    text += &permissions(setup);
    text += &users(setup, layout);
    text += &format!(
        "\nReview the file, and start mirroring:\n  {}\n  {}\n",
        Command::new(Subcommand::Apply).operand(file).full_line(),
        Command::mirror(Subcommand::Check, mirror).with("--strict --wait 1h")
    );
    text
}
