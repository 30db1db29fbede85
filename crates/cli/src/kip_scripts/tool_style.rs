//! What differs between the two mirror tools: their texts, the names of states, the width of a
//! column, and the revision of the protocol in which they send a verb to a Tarn.
//!
//! Not here: which options each tool has (`options`).

use super::options::Verb;
use tarn_admin::MirrorState;
use tarn_wire::ProtocolRevision;

/// Which of the two tools runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ToolStyle {
    /// `kafka-mirrors.sh`, of April 2026.
    Mirrors,
    /// `kafka-cluster-mirrors.sh`, of July 2026.
    ClusterMirrors,
}

/// How the tool was called. Called by its script's name, it has the exit codes of the Java tool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CalledAs {
    /// By one of the two script names.
    Script,
    /// As a subcommand of `tarn`.
    Tarn,
}

impl ToolStyle {
    /// The revision of the requests for a verb. It decides the names of errors.
    /// Verbs about topics need the tagged fields of Tarn, which only April 2026 has.
    pub(crate) fn revision(self, verb: Verb) -> ProtocolRevision {
        match (self, verb) {
            (ToolStyle::ClusterMirrors, Verb::Create | Verb::Delete) => ProtocolRevision::July2026,
            _ => ProtocolRevision::April2026,
        }
    }

    /// Sentence before the usage when the tool is called without arguments.
    pub(crate) fn no_arguments(self) -> &'static str {
        match self {
            ToolStyle::Mirrors => "Create cluster mirrors and add topics to them.",
            ToolStyle::ClusterMirrors => "Create cluster mirrors and manage mirror topics.",
        }
    }

    /// Sentence before the usage for `--help`.
    pub(crate) fn help(self) -> &'static str {
        match self {
            ToolStyle::Mirrors => {
                "This tool helps to create cluster mirrors and add topics to them."
            }
            ToolStyle::ClusterMirrors => {
                "This tool helps to create cluster mirrors and manage mirror topics."
            }
        }
    }

    /// Text for zero or several verbs.
    pub(crate) fn one_action(self) -> &'static str {
        match self {
            ToolStyle::Mirrors => {
                "Command must include exactly one action: --create, --alter, --add, --remove, \
                 --delete, --pause, --resume, --list, or --describe"
            }
            ToolStyle::ClusterMirrors => {
                "Command must include exactly one action: --create, --start, --stop, --delete, \
                 --pause, --resume, --list, or --describe"
            }
        }
    }

    /// Text for a verb that needs topics and got none.
    pub(crate) fn topics_missing(self, verb: Verb) -> String {
        match self {
            ToolStyle::Mirrors => {
                let doing = match verb {
                    Verb::Add => "adding topic(s) to a mirror",
                    Verb::Remove => "removing topic(s) from a mirror",
                    Verb::Pause => "pausing mirror topic(s)",
                    _ => "resuming mirror topic(s)",
                };
                format!("--topic must be specified when {doing}")
            }
            ToolStyle::ClusterMirrors => {
                let doing = match verb {
                    Verb::Add => "starting",
                    Verb::Remove => "stopping",
                    Verb::Pause => "pausing",
                    _ => "resuming",
                };
                format!("--topics must be specified when {doing} mirror topic(s)")
            }
        }
    }

    /// The line on standard output after topics were added, removed, paused or resumed. `topics` is
    /// sorted.
    pub(crate) fn done(self, verb: Verb, mirror: &str, topics: &[String]) -> String {
        let n = topics.len();
        let set = format!("[{}]", topics.join(", "));
        match (self, verb) {
            (ToolStyle::Mirrors, Verb::Add) => {
                format!("Added {n} topic(s) to mirror {mirror}: {set}")
            }
            (ToolStyle::Mirrors, Verb::Remove) => {
                format!("Removed {n} topic(s) from mirror {mirror}: {set}")
            }
            (ToolStyle::ClusterMirrors, Verb::Add) => {
                format!("Started {n} mirror topic(s) in mirror {mirror}: {set}")
            }
            (ToolStyle::ClusterMirrors, Verb::Remove) => {
                format!("Stopped mirroring for topics {set} in mirror {mirror}")
            }
            (_, Verb::Recover) => format!("Recovering {n} topic(s) in mirror {mirror}: {set}"),
            (_, Verb::Pause) => {
                format!("Paused mirroring for {n} topic(s) in mirror {mirror}: {set}")
            }
            _ => format!("Resumed mirroring for {n} topic(s) in mirror {mirror}: {set}"),
        }
    }

    /// This tool's name of a state.
    pub(crate) fn state(self, state: MirrorState) -> &'static str {
        state.name_for(match self {
            ToolStyle::Mirrors => ProtocolRevision::April2026,
            ToolStyle::ClusterMirrors => ProtocolRevision::July2026,
        })
    }

    /// Width of the LAG column.
    pub(crate) fn lag_width(self) -> usize {
        match self {
            ToolStyle::Mirrors => 8,
            ToolStyle::ClusterMirrors => 10,
        }
    }

    /// Header of the last column of the list.
    pub(crate) fn bootstrap_header(self) -> &'static str {
        match self {
            ToolStyle::Mirrors => "SOURCE-BOOTSTRAP",
            ToolStyle::ClusterMirrors => "SOURCE-BOOTSTRAP-SERVER",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tool of July 2026 prints the errors of July 2026 where its requests have that form.
    #[test]
    fn the_july_tool_sends_july_requests_where_they_need_no_field_of_tarn() {
        for verb in [Verb::Create, Verb::Delete] {
            assert_eq!(
                ToolStyle::ClusterMirrors.revision(verb),
                ProtocolRevision::July2026
            );
            assert_eq!(
                ToolStyle::Mirrors.revision(verb),
                ProtocolRevision::April2026
            );
        }
        assert_eq!(
            ToolStyle::ClusterMirrors.revision(Verb::Add),
            ProtocolRevision::April2026
        );
    }
}
