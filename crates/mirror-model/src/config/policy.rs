//! The configs that decide how a mirror fails over and is promoted.

/// Whether a failover goes back to the consistent point.
pub const CONSISTENT: &str = "mirror.failover.consistent";
/// Whether a failover fences the source.
pub const FENCE: &str = "mirror.failover.fence";
/// Whether a failing readiness check stops a promote.
pub const REQUIRE_CHECK: &str = "mirror.promote.require.check";

/// All of them. Whoever may preview a failover may read them.
pub const KEYS: [&str; 3] = [CONSISTENT, FENCE, REQUIRE_CHECK];
