//! The periodic jobs of a log directory.

use std::sync::mpsc;
use std::time::Duration;

use crate::world::{World, batch, produce};

/// With the default intervals, every retention check coincides with a checkpoint.
#[test]
fn a_checkpoint_and_a_retention_check_that_are_due_together_both_run() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(1).build();
    runtime.expect("a runtime").block_on(async {
        let mut world = World::new().await;
        let partition = world.topic("t").await;
        produce(&partition, batch(3));

        // The jobs queue behind this one, so each is still unfinished when the other is due.
        let (release, released) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv());
        tokio::time::pause();
        for _ in 0..310 {
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        drop(release);
        tokio::task::spawn_blocking(|| ()).await.expect("runs last");
        assert_eq!(partition.log().log_start_offset(), 3);
        assert_eq!(partition.log().recovery_point(), 3);
    });
}
