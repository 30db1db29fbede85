//! The actions of ConsistentMirrorFailover and its rejections, which brokers and tools share.

use crate::remedy::{Command, Subcommand};

/// What a ConsistentMirrorFailover request asks for. The values are those on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsistentAction {
    /// Whether there was a point at the last step, and which groups are held back.
    Describe = 0,
    /// The current point, and what a plain failover tears.
    Preview = 1,
    /// Fail over at the current point.
    FailOver = 2,
    /// After a switchover: read the source's final state, and adopt every commit that is whole.
    AdoptFinal = 3,
    /// Whether the copy has anything for a point to protect. Every broker answers it.
    Assess = 4,
}

impl ConsistentAction {
    /// `None` for an unknown value.
    pub fn from_code(code: i8) -> Option<ConsistentAction> {
        let all = [
            Self::Describe,
            Self::Preview,
            Self::FailOver,
            Self::AdoptFinal,
            Self::Assess,
        ];
        all.into_iter().find(|it| *it as i8 == code)
    }
}

/// Why a consistent failover has not happened.
#[derive(Clone, Copy, Debug)]
pub enum Rejection<'a> {
    /// There is no point for the selected topics.
    NoPoint {
        /// The cause.
        reason: &'a str,
        /// The mirrored topics that share transactions with them, and are not selected.
        partners: &'a [String],
    },
    /// A topic that is not being copied holds the point back, and nobody has asked for the point.
    Held {
        /// Names that topic.
        reason: &'a str,
    },
    /// A part of this cluster has not responded in time, so the outcome is unknown.
    Unavailable {
        /// Names that part.
        reason: &'a str,
    },
}

/// The failover that was rejected.
#[derive(Clone, Copy, Debug)]
pub struct RejectedFailover<'a> {
    /// The mirror.
    pub mirror: &'a str,
    /// `None` if all topics were selected.
    pub topics: Option<&'a [String]>,
    /// The command has `--consistent`.
    pub has_consistent_option: bool,
    /// The option `--offset-gap`.
    pub offset_gap: Option<i32>,
    /// The option `--fence`.
    pub fence: Option<bool>,
}

impl RejectedFailover<'_> {
    /// The same failover of these topics too. It keeps the options that cannot be added later.
    pub fn command(&self, more: &[String]) -> Command {
        let mut command = Command::mirror(Subcommand::Failover, self.mirror);
        command = match self.topics {
            Some(topics) => command.on_topics([topics, more].concat()),
            None => command.on_all_topics(),
        };
        if let Some(gap) = self.offset_gap {
            command = command.option("--offset-gap", &gap.to_string());
        }
        match self.fence {
            Some(true) => command.with("--fence"),
            Some(false) => command.with("--fence=false"),
            None => command,
        }
    }

    /// Without its `--consistent`, the mirror's config could make the command a plain failover.
    fn retry(&self, more: &[String]) -> Command {
        match self.has_consistent_option {
            true => self.command(more).with("--consistent"),
            false => self.command(more),
        }
    }

    /// The error, with a command for each way to go on.
    pub fn explain(&self, rejection: Rejection<'_>) -> String {
        let mut lines = Vec::new();
        match rejection {
            Rejection::NoPoint { reason, partners } => {
                lines.push(format!(
                    "A consistent failover is not possible: {reason}. Nothing was changed."
                ));
                if !partners.is_empty() {
                    let together = self.retry(partners);
                    lines.push(format!("To fail the topics over together: {together}"));
                }
            }
            Rejection::Held { reason } => {
                let consistent = self.command(&[]).with("--consistent");
                lines.push(format!(
                    "The consistent point is held back, because {reason}. Nothing was changed."
                ));
                lines.push(format!(
                    "To take the other topics back to that point, and keep each transaction \
                     whole: {consistent}"
                ));
            }
            Rejection::Unavailable { reason } => {
                let again = self.retry(&[]);
                lines.push(format!("The consistent point is not available: {reason}."));
                lines.push(format!("To try again: {again}"));
            }
        }
        let plain = self.command(&[]).with("--consistent=false");
        lines.push(format!(
            "To keep every copied record, which can tear transactions: {plain}"
        ));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_go_on_keeps_the_topics_and_the_options() {
        let (topics, partners) = (["debits".to_owned()], ["credits".to_owned()]);
        let failover = RejectedFailover {
            mirror: "m",
            topics: Some(&topics),
            has_consistent_option: false,
            offset_gap: Some(9),
            fence: Some(false),
        };
        let commands = |rejection| {
            let text = failover.explain(rejection);
            let lines = text.lines().filter_map(|line| line.split_once(": tarn "));
            Vec::from_iter(lines.map(|(_, command)| command.to_owned()))
        };
        let same = "mirror failover m debits --offset-gap 9 --fence=false";
        let plain = format!("{same} --consistent=false");
        let together = same.replace("debits", "debits credits");
        let no_point = |partners| Rejection::NoPoint {
            reason: "",
            partners,
        };
        assert_eq!(commands(no_point(&[])), [plain.as_str()]);
        assert_eq!(commands(no_point(&partners)), [together, plain.clone()]);
        let held = commands(Rejection::Held { reason: "" });
        assert_eq!(held, [format!("{same} --consistent"), plain]);
    }

    #[test]
    fn a_retry_keeps_the_option_that_asks_for_the_point() {
        let (topics, partners) = (["debits".to_owned()], ["credits".to_owned()]);
        let failover = RejectedFailover {
            mirror: "m",
            topics: Some(&topics),
            has_consistent_option: true,
            offset_gap: None,
            fence: None,
        };
        let (reason, partners) = ("", &partners[..]);
        for rejection in [
            Rejection::NoPoint { reason, partners },
            Rejection::Unavailable { reason },
        ] {
            let text = failover.explain(rejection);
            let lines = Vec::from_iter(text.lines());
            assert!(lines[1].ends_with(" --consistent"), "{text}");
            assert!(lines[2].ends_with("debits --consistent=false"), "{text}");
        }
    }
}
