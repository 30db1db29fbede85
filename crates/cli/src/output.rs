//! Replaces the standard print macros in this crate, because those panic when a write fails.
//!
//! A reader that closes the pipe (`| head`) must not stop a promote halfway, so the command
//! continues without output. Any other failure to write a result makes the exit code 1.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

macro_rules! print {
    ($($format:tt)+) => { $crate::output::stdout(format_args!($($format)+), "") };
}

macro_rules! println {
    ($($format:tt)+) => { $crate::output::stdout(format_args!($($format)+), "\n") };
}

macro_rules! eprint {
    ($($format:tt)+) => { $crate::output::stderr(format_args!($($format)+), "") };
}

macro_rules! eprintln {
    ($($format:tt)+) => { $crate::output::stderr(format_args!($($format)+), "\n") };
}

pub(crate) fn stdout(text: Arguments<'_>, end: &str) {
    if let Err(error) = write!(io::stdout(), "{text}{end}")
        && error.kind() != ErrorKind::BrokenPipe
    {
        STDOUT_ERROR.get_or_init(|| error);
    }
}

pub(crate) fn stderr(text: Arguments<'_>, end: &str) {
    // There is nowhere left to report a failure.
    let _ = write!(io::stderr(), "{text}{end}");
}

/// The exit code of a command that has ended with `code`.
pub(crate) fn exit_code(code: ExitCode) -> ExitCode {
    let Some(error) = STDOUT_ERROR.get().filter(|_| code == ExitCode::SUCCESS) else {
        return code;
    };
    eprintln!("The command succeeded, but its output could not be written: {error}");
    ExitCode::FAILURE
}
