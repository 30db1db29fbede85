//! Replaces the standard print macros in this crate, because those panic when a write fails.
//!
//! A reader that closes the pipe (`| head`) must not stop a promote halfway, so the command
//! continues without output. Any other failure to write a result makes the exit code 1.
//!
//! Names and messages can come from anyone, so nothing that is printed can control a terminal.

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

/// The control characters with which results are laid out.
const LAYOUT: [char; 2] = ['\n', '\t'];

/// Escapes the control characters other than `kept`, in a form that has the same value in JSON.
pub(crate) fn escape_controls(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !character.is_control() || kept.contains(&character) => escaped.push(character),
            '\n' => escaped.push_str("\\n"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
        }
    }
    escaped
}

pub(crate) fn stdout(text: Arguments<'_>, end: &str) {
    let text = escape_controls(&text.to_string(), &LAYOUT);
    if let Err(error) = write!(io::stdout(), "{text}{end}")
        && error.kind() != ErrorKind::BrokenPipe
    {
        STDOUT_ERROR.get_or_init(|| error);
    }
}

pub(crate) fn stderr(text: Arguments<'_>, end: &str) {
    let text = escape_controls(&text.to_string(), &LAYOUT);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_escaped_and_json_keeps_its_value() {
        let name = "é\u{1b}[2J\r\u{7f}\u{9b}";
        let shown = escape_controls(&format!("{name}\t\n"), &LAYOUT);
        assert_eq!(shown, "é\\u001b[2J\\u000d\\u007f\\u009b\t\n");
        let json = escape_controls(&serde_json::json!(name).to_string(), &LAYOUT);
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), name);
    }
}
