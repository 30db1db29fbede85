//! The claims that a trip judges, and those that it has found violated.

use std::collections::BTreeSet;
use std::fmt::Display;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// After a passed check, there is a consistent point.
    Ready,
    /// A dry run reports what the command then does.
    Preview,
    /// A failover keeps everything below the offset that it reports, and loses what it reports.
    Loss,
    /// No command overlooks an acknowledged record that is not replicated yet.
    Drained,
    /// The applications process each input once, unless an exception was named.
    Applications,
    /// A rejected failback has written nothing.
    Rejection,
    /// Kafka has the records that were written on Tarn once, in order, and keeps them.
    Records,
    /// The records that only Kafka has are counted correctly.
    KafkaOnly,
    /// Kafka has Tarn's table, or else its own if the operator has chosen that.
    Tables,
    /// A group neither skips nor repeats records.
    Positions,
    /// A topic, config or ACL is equal on both clusters, or is named.
    LeftBehind,
    /// A failback that another one has replaced stops, and writes nothing more.
    Fencing,
    /// Repeating a finished failback changes nothing on Kafka.
    Repetition,
}

#[derive(Default)]
pub(super) struct Claims {
    violated: BTreeSet<Claim>,
    details: Vec<String>,
}

impl Claims {
    /// Records a violation. The trip continues, so that one fault does not hide another.
    pub(super) fn violate(&mut self, claim: Claim, detail: impl Display) {
        let line = format!("VIOLATED {claim:?}: {detail}");
        println!("  {line}");
        self.violated.insert(claim);
        self.details.push(line);
    }

    pub(super) fn assert_kept(&self) {
        let (claims, details) = (&self.violated, self.details.join("\n"));
        assert!(claims.is_empty(), "violated claims: {claims:?}\n{details}");
    }
}
