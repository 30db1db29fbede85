//! The `tarn mirror` command that is equivalent to an action.

use tarn_mirror_model::remedy::{Command, Subcommand};

use crate::action::{ActionRequest, Verb};
use crate::client::Client;

fn subcommand(verb: Verb) -> Subcommand {
    match verb {
        Verb::Create => Subcommand::Create,
        Verb::Configure => Subcommand::Configure,
        Verb::Add => Subcommand::Add,
        Verb::Pause => Subcommand::Pause,
        Verb::Resume => Subcommand::Resume,
        Verb::Verify => Subcommand::Verify,
        Verb::Drill => Subcommand::CreateDrill,
        Verb::DeleteDrill => Subcommand::DeleteDrill,
        Verb::Restore => Subcommand::Restore,
        Verb::Undo => Subcommand::Undo,
        Verb::Promote => Subcommand::Promote,
        Verb::Failover => Subcommand::Failover,
        Verb::Salvage => Subcommand::Salvage,
        Verb::Unfence => Subcommand::Unfence,
        Verb::Failback => Subcommand::Failback,
    }
}

fn flags(it: &ActionRequest) -> impl Iterator<Item = &'static str> + use<> {
    let is_promote = it.action == Verb::Promote;
    let flags = [
        // These two apply to all topics by default.
        (
            "--all",
            it.all && !matches!(it.action, Verb::Verify | Verb::Drill),
        ),
        ("--regex", it.regex),
        ("--consistent", it.consistent == Some(true)),
        (
            "--consistent=false",
            it.action == Verb::Failover && it.consistent == Some(false),
        ),
        ("--fence", !is_promote && it.fence == Some(true)),
        ("--fence=false", !is_promote && it.fence == Some(false)),
        ("--no-fence", is_promote && it.fence == Some(false)),
        ("--abort-transactions", it.abort_transactions),
        ("--accept-repeats", it.accept_repeats),
        ("--force", it.force),
        ("--accept-removal", it.accept_removal),
    ];
    let given = flags.into_iter().filter(|it| it.1).map(|it| it.0);
    given.chain(it.choices())
}

/// Configs other than those of topics are left to a file, because they may be secrets.
pub(crate) fn command(it: &ActionRequest, client: &Client) -> String {
    let is_secured = client.security.login.is_some() || client.security.tls.is_some();
    let new_source = (it.source.as_ref()).map(|source| format!("bootstrap.servers={source}"));
    let source = match it.action {
        Verb::Configure => ("--set", new_source.as_deref()),
        _ => ("--source", it.source.as_deref()),
    };
    let has_file = it.config.is_some() || it.password.is_some();
    let file = match it.action {
        Verb::Failback | Verb::Undo => (
            "--to-command-config",
            has_file.then_some("kafka.properties"),
        ),
        Verb::Restore => ("--config", None),
        _ => ("--config-file", has_file.then_some("mirror.properties")),
    };
    let time = it.time_ms.map(tarn_admin::utc_ms);
    let since = it.since_ms.map(tarn_admin::utc_ms);
    let topic_configs = it.properties().ok().filter(|_| it.action == Verb::Restore);
    let topic_configs = topic_configs.iter().flatten();
    let topic_configs = Vec::from_iter(topic_configs.map(|(key, value)| format!("{key}={value}")));
    let offset_gap = it.offset_gap.map(|gap| gap.to_string());
    let skipped = (!it.skip_lost.is_empty()).then(|| it.skip_lost.join(","));
    let values = [
        ("--skip-lost", skipped.as_deref()),
        ("--offset-gap", offset_gap.as_deref()),
        ("--to", time.as_deref()),
        ("--since", since.as_deref()),
        source,
        file,
        ("--prefix", it.prefix.as_deref()),
        ("--bootstrap-server", Some(client.bootstrap.as_str())),
        (
            "--command-config",
            is_secured.then_some("client.properties"),
        ),
    ];
    let unset = it.unset.iter().map(|key| ("--unset", Some(key.as_str())));
    let configs = topic_configs
        .iter()
        .map(|it| ("--config", Some(it.as_str())));
    let command = Command::chosen(subcommand(it.action)).operand(&it.mirror);
    let mut command = flags(it).fold(command.on_topics(&it.topics), Command::with);
    for (name, value) in unset.chain(configs).chain(values) {
        if let Some(value) = value {
            command = command.option(name, value);
        }
    }
    command.full_line()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_neither_options_nor_shell_code() {
        let client = Client {
            user: None,
            bootstrap: "h:1".into(),
            security: Default::default(),
        };
        let of = |request| command(&serde_json::from_value(request).unwrap(), &client);
        assert_eq!(
            of(json!({"action": "add", "mirror": "m", "topics": ["a.*", "'$(x)"], "regex": true})),
            r"tarn mirror add m 'a.*' ''\''$(x)' --regex --bootstrap-server h:1"
        );
        assert_eq!(
            of(json!({"action": "failover", "mirror": "m", "topics": ["--all"]})),
            "tarn mirror failover --bootstrap-server h:1 -- m --all"
        );
    }
}
