//! The `tarn mirror` command that is equivalent to an action.

use tarn_mirror_model::remedy::quoted;

use crate::action::FailbackOption::{
    AcceptRemoval, CopyAcls, CopyConfigs, CopyNewTopics, ReconcileTables, ResumeMirroring,
};
use crate::action::{ActionRequest, Verb};
use crate::client::Client;

fn subcommand(verb: Verb) -> &'static str {
    match verb {
        Verb::Create => "create",
        Verb::Configure => "config",
        Verb::Add => "add",
        Verb::Pause => "pause",
        Verb::Resume => "resume",
        Verb::Verify => "verify",
        Verb::Drill => "drill create",
        Verb::DeleteDrill => "drill delete",
        Verb::Restore => "restore",
        Verb::Undo => "undo",
        Verb::Promote => "promote",
        Verb::Failover => "failover",
        Verb::Salvage => "salvage",
        Verb::Unfence => "unfence",
        Verb::Failback => "failback",
    }
}

fn flags(it: &ActionRequest) -> impl Iterator<Item = String> + use<> {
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
        ("--force", it.force),
        ("--resume-mirroring", it.has(ResumeMirroring)),
        ("--reconcile-tables", it.has(ReconcileTables)),
        ("--keep-offsets", it.keep_offsets == Some(true)),
        ("--keep-offsets=false", it.keep_offsets == Some(false)),
        ("--copy-new-topics", it.has(CopyNewTopics)),
        ("--copy-configs", it.has(CopyConfigs)),
        ("--copy-acls", it.has(CopyAcls)),
        ("--accept-removal", it.has(AcceptRemoval)),
    ];
    flags
        .into_iter()
        .filter(|it| it.1)
        .map(|it| it.0.to_owned())
}

/// Configs other than those of topics are left to a file, because they may be secrets.
pub(crate) fn command(it: &ActionRequest, client: &Client) -> String {
    let verb = subcommand(it.action);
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
    let values = [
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
    let values = unset
        .chain(configs)
        .chain(values)
        .filter_map(|(name, value)| {
            let separator = if value?.starts_with('-') { '=' } else { ' ' };
            Some(format!("{name}{separator}{}", quoted(value?)))
        });
    let options = Vec::from_iter(flags(it).chain(values)).join(" ");
    let names = Vec::from_iter(
        [&it.mirror]
            .into_iter()
            .chain(&it.topics)
            .map(|it| quoted(it)),
    );
    match names
        .iter()
        .any(|it| it.trim_start_matches('\'').starts_with('-'))
    {
        true => format!("tarn mirror {verb} {options} -- {}", names.join(" ")),
        false => format!("tarn mirror {verb} {} {options}", names.join(" ")),
    }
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
