//! What the state of the source means for a requested fence. Pure.

use tarn_mirror_control::commands::fence::{Fence, NoFence};

/// What the source's ACLs say about a topic.
#[derive(Clone, Copy, Debug)]
pub(super) enum Acls {
    Fenced,
    Fenceable,
    /// None matches the topic.
    Absent,
    Disabled,
    /// The mirror may not read them.
    Hidden,
}

/// The next state of a requested fence, or `None` to wait. `conflict` is why the source's topic
/// must stay writable. A fence that may exist is never forgotten.
pub(super) fn next(stored: Fence, conflict: Option<NoFence>, acls: Acls) -> Option<Fence> {
    Some(match (conflict, acls) {
        (_, Acls::Disabled) => Fence::Impossible(NoFence::NoAuthorizer),
        (Some(reason), _) => stored.withdrawn(reason),
        (None, Acls::Hidden) if stored == Fence::Setting => return None,
        (None, Acls::Hidden) => Fence::Impossible(NoFence::Denied),
        (None, Acls::Absent) => stored.withdrawn(NoFence::NoAcl),
        (None, Acls::Fenceable) => Fence::Setting,
        (None, Acls::Fenced) => Fence::Kept,
    })
}

#[cfg(test)]
mod tests {
    use Fence::{Impossible, Kept, Pending, Released, Setting};
    use NoFence::{Denied, Failback, NoAcl};

    use super::*;

    #[test]
    fn a_fence_that_may_exist_is_kept_or_lifted() {
        for (conflict, acls, of_pending, of_setting) in [
            (None, Acls::Fenceable, Setting, Some(Setting)),
            (None, Acls::Fenced, Kept, Some(Kept)),
            (None, Acls::Absent, Impossible(NoAcl), Some(Released)),
            (None, Acls::Hidden, Impossible(Denied), None),
            (
                Some(Failback),
                Acls::Fenceable,
                Impossible(Failback),
                Some(Released),
            ),
            (
                Some(Failback),
                Acls::Fenced,
                Impossible(Failback),
                Some(Released),
            ),
        ] {
            assert_eq!(next(Pending, conflict, acls), Some(of_pending), "{acls:?}");
            assert_eq!(next(Setting, conflict, acls), of_setting, "{acls:?}");
        }
    }
}
