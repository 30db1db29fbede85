//! The help of `tarn` and of `tarn mirror`, which groups the commands in the order of use. clap has
//! headings only for options.

use clap::{Command, CommandFactory};

use crate::Arguments;

/// The words after "Commands to", and the commands under that heading.
type Group = (&'static str, &'static str);

const TARN: [Group; 4] = [
    ("mirror a cluster", "demo mirror"),
    ("run a node", "storage server features"),
    ("administer a cluster", "cluster topic group user acl"),
    ("set up your shell", "completion"),
];

const MIRROR: [Group; 6] = [
    ("set up a mirror", "setup apply create add config from-mm2"),
    (
        "watch and rehearse",
        "status list check verify drill history report",
    ),
    ("move to Tarn", "failover promote"),
    ("return to Kafka", "salvage unfence failback truncated"),
    ("recover deleted data", "undo accept restore"),
    (
        "maintain a mirror",
        "pause resume delete purge replace-bucket verify-dirs",
    ),
];

/// The program's command line with the grouped help.
pub(crate) fn command() -> Command {
    let tarn = grouped(Arguments::command(), &TARN);
    tarn.mut_subcommand("mirror", |mirror| grouped(mirror, &MIRROR))
}

fn grouped(command: Command, groups: &[Group]) -> Command {
    let bold = command.get_styles().get_literal();
    let header = command.get_styles().get_header();
    let names = groups.iter().flat_map(|(_, names)| names.split(' '));
    let width = names.map(str::len).max().unwrap_or_default();
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (purpose, names) in groups {
        template += &format!("\n{header}Commands to {purpose}:{header:#}\n");
        for name in names.split(' ') {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.cloned().unwrap_or_default();
            template += &format!("  {bold}{name:width$}{bold:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visible_command_is_in_one_group_of_at_most_ten() {
        let tarn = command();
        let mirror = tarn.find_subcommand("mirror").unwrap();
        for (parent, groups) in [(&tarn, &TARN[..]), (mirror, &MIRROR)] {
            let help = parent.clone().render_long_help().to_string();
            let sections = help.split("\n\n").filter(|it| it.starts_with("Commands"));
            let mut listed = Vec::new();
            for section in sections.clone() {
                let rows = section.lines().skip(1);
                assert!(rows.clone().count() <= 10, "{section}");
                listed.extend(rows.filter_map(|row| row.split_whitespace().next()));
            }
            assert_eq!(sections.count(), groups.len(), "{help}");
            let visible = parent.get_subcommands().filter(|it| !it.is_hide_set());
            let mut visible = Vec::from_iter(visible.map(Command::get_name));
            visible.sort_unstable();
            listed.sort_unstable();
            assert_eq!(listed, visible);
        }
    }

    #[test]
    fn hidden_commands_and_the_examples_parse() {
        let help = command().render_long_help().to_string();
        let examples = Vec::from_iter(help.lines().filter(|line| line.starts_with("  tarn ")));
        assert!(!examples.is_empty(), "{help}");
        for line in examples {
            let parsed = command().try_get_matches_from(line.split_whitespace());
            assert!(parsed.is_ok(), "{line}");
        }
        for name in ["mirrors", "cluster-mirrors"] {
            assert!(!help.contains(&format!("\n  {name} ")), "{help}");
            let words = ["tarn", name, "--bootstrap-server", "b:9092", "--list"];
            command().try_get_matches_from(words).unwrap();
        }
    }
}
