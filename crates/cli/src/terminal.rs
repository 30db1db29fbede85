//! Connects the admin workflows to the terminal: warnings, a progress bar and signals.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use parking_lot::Mutex;
use tarn_admin::{Cancellation, Event, Events, PhaseReport};
use tarn_types::one_line;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::task::AbortOnDropHandle;

use crate::error::CliError;

/// Clears the terminal and moves the cursor to its upper left corner.
pub(crate) const CLEAR: &str = "\x1b[2J\x1b[H";
/// How often the bar is redrawn while nothing moves.
const TICK: Duration = Duration::from_millis(200);
/// How often a logged step prints a line if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(30);

/// A warning can name a group, whose name can have line breaks.
fn warning_line(text: &str) -> String {
    format!("Warning: {}\n", one_line(text))
}

/// Prints warnings to standard error, and draws a progress bar there if it is a terminal.
pub(crate) fn events(on_phase: impl Fn(PhaseReport) + Send + Sync + 'static) -> Events {
    let bar: Mutex<Option<ProgressBar>> = Mutex::new(None);
    Events::new(move |event| {
        let mut bar = bar.lock();
        if let Event::Progress(update) = event {
            let bar = bar.get_or_insert_with(progress_bar);
            if update.is_logged && bar.is_hidden() && bar.elapsed() >= LINE_INTERVAL {
                bar.reset_elapsed();
                let count = format!("{} of {}", update.done, update.total);
                let line = format!("Progress: {count} {} {}", update.unit, update.detail);
                eprintln!("{}", line.trim_end());
            }
            bar.set_length(update.total);
            bar.set_position(update.done);
            bar.set_prefix(update.unit);
            return bar.set_message(update.detail);
        }
        // Dropping the bar erases it.
        *bar = None;
        match event {
            Event::Phase(phase) => on_phase(phase),
            Event::Warning(text) => eprint!("{}", warning_line(&text)),
            Event::Progress(_) | Event::StepEnded => {}
        }
    })
}

fn progress_bar() -> ProgressBar {
    let template = "{elapsed:>4} {bar:30} {human_pos} of {human_len} {prefix}\n{wide_msg}";
    let style = ProgressStyle::with_template(template);
    let bar = ProgressBar::new(0)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_finish(ProgressFinish::AndClear);
    if !bar.is_hidden() {
        bar.enable_steady_tick(TICK);
    }
    bar
}

/// Turns each Ctrl-C and SIGTERM into a cancellation. They no longer end the process.
pub(crate) struct Interrupts {
    pub(crate) cancellation: Cancellation,
    _listener: AbortOnDropHandle<()>,
}

impl Interrupts {
    pub(crate) fn listen() -> Result<Interrupts, CliError> {
        Interrupts::start(None)
    }

    /// Also cancels when the terminal is closed. A handler would defeat `nohup`, so there is none
    /// without a terminal.
    pub(crate) fn listen_with_hangup() -> Result<Interrupts, CliError> {
        let hangup = io::stderr()
            .is_terminal()
            .then(|| signal(SignalKind::hangup()));
        Interrupts::start(hangup.transpose().map_err(CliError::failed)?)
    }

    fn start(mut hangup: Option<Signal>) -> Result<Interrupts, CliError> {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(CliError::failed)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(CliError::failed)?;
        let cancellation = Cancellation::default();
        let shared = cancellation.clone();
        let listener = tokio::spawn(async move {
            loop {
                tokio::select! {
                    Some(()) = interrupt.recv() => shared.cancel(),
                    Some(()) = terminate.recv() => shared.cancel(),
                    // The shell and the kernel may each send one, and a second would abandon.
                    Some(()) = async { hangup.as_mut()?.recv().await } => {
                        hangup = None;
                        shared.cancel();
                    }
                    else => return,
                }
            }
        });
        Ok(Interrupts {
            cancellation,
            _listener: AbortOnDropHandle::new(listener),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_a_line_after_a_warning() {
        assert_eq!(warning_line("a\nError: b"), "Warning: a Error: b\n");
    }
}
