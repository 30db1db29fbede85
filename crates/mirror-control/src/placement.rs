//! Which partition of `__mirror_state` keeps a key (docs/development/stored-state.md), and the
//! rules for mirror names. Pure.

use tarn_types::{TopicIdPartition, partition_for_key};

use crate::error::MirrorError;

/// Longest mirror name, in bytes: as for topic names.
pub(crate) const MIRROR_NAME_LEN_MAX: usize = 249;

/// The `__mirror_state` partition of one mirror partition; `partitions` is the topic's real count.
pub(crate) fn coordinator_partition(mirror: &str, key: TopicIdPartition, partitions: i32) -> i32 {
    let (topic_id, partition) = (key.topic_id, key.partition);
    partition_for_key(&format!("{mirror}:{topic_id}:{partition}"), partitions)
}

/// The `__mirror_state` partition of a mirror name (its name coordinator).
pub(crate) fn name_coordinator_partition(mirror: &str, partitions: i32) -> i32 {
    partition_for_key(mirror, partitions)
}

/// Checks a name for a new mirror: topic-name rules, and no suffix the April revision gives a
/// meaning to.
pub fn validate_mirror_name(name: &str) -> Result<(), MirrorError> {
    let refuse = |text: String| Err(MirrorError::InvalidName(text));
    if name.is_empty() {
        return refuse("Mirror name must not be empty".into());
    }
    if name == "." || name == ".." {
        return refuse("Mirror name must not be '.' or '..'".into());
    }
    if name.len() > MIRROR_NAME_LEN_MAX {
        return refuse(format!(
            "Mirror name must not be longer than {MIRROR_NAME_LEN_MAX} characters"
        ));
    }
    if !name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
    {
        return refuse(format!(
            "Mirror name '{name}' may contain only letters, digits, '.', '_' and '-'"
        ));
    }
    if name.ends_with(".removed") || name.ends_with(".paused") {
        return refuse("Mirror name must not end with '.removed' or '.paused'".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_placed_by_their_java_hash() {
        // "polygenelubricants" is the well-known string whose Java hash is Integer.MIN_VALUE.
        assert_eq!(name_coordinator_partition("polygenelubricants", 50), 0);
        assert_eq!(name_coordinator_partition("hello", 50), 22);
    }

    #[test]
    fn names_follow_topic_rules() {
        for good in ["a", "my-mirror", "A.b_c-9", &"x".repeat(249)] {
            assert!(validate_mirror_name(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            ".",
            "..",
            "a b",
            "ü",
            "x.removed",
            "x.paused",
            &"x".repeat(250),
        ] {
            assert!(validate_mirror_name(bad).is_err(), "{bad}");
        }
    }
}
