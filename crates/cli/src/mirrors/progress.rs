//! The progress bar of a command that waits. It is drawn on standard error, only if that is a
//! terminal, and leaves nothing behind. Not here: results.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// How often the bar is drawn while nothing moves.
const TICK: Duration = Duration::from_millis(200);

/// A bar that is there until it is dropped.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// `unit` names what is counted, such as `partitions STOPPED`.
    pub(crate) fn new(unit: impl Into<String>) -> Progress {
        let template = "{elapsed:>4} {bar:30} {human_pos} of {human_len} {prefix} {wide_msg}";
        let style = ProgressStyle::with_template(template);
        let bar = ProgressBar::new(0)
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_prefix(unit.into())
            .with_finish(ProgressFinish::AndClear);
        if !bar.is_hidden() {
            bar.enable_steady_tick(TICK);
        }
        Progress(bar)
    }

    /// Says how much there is to do, which may change on the way.
    pub(crate) fn of(&self, total: u64) -> &Progress {
        self.0.set_length(total);
        self
    }

    pub(crate) fn set(&self, done: u64) {
        self.0.set_position(done);
    }

    /// Shows a text behind the bar, such as what is being waited for.
    pub(crate) fn say(&self, text: impl Into<String>) {
        self.0.set_message(text.into());
    }
}
