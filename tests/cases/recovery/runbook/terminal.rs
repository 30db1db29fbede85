//! One shell on a pseudo-terminal, so that commands print and ask as they do for a person.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;
use rustix::process::{Pid, Signal, kill_process_group};
use tarn_tests::process::Process;
use tarn_tests::wait;

const LIMIT: Duration = Duration::from_secs(240);
const SESSION: &str = include_str!("session.sh");
/// What the shell prints when it waits for more commands.
const PROMPT: &str = "@prompt@";
pub(super) const QUESTION: &str = "[y/N]";
/// The end of each kind of question, and its answer. The second kind asks about the applications.
const ANSWERS: [(&str, &str); 2] = [(QUESTION, "y"), ("[y/n]", "n")];
/// The width that `session.sh` sets.
const COLUMNS: usize = 100;

/// What commands have left on the screen. It is an error if one of them has failed.
pub(super) type Outcome = Result<String, String>;

pub(super) struct Terminal {
    script: Process,
    /// The file from which the shell reads its next commands.
    input: PathBuf,
    shell: Pid,
    runs: usize,
}

impl Terminal {
    /// Starts a shell in `dir`, with the `programs` directory at the start of its `PATH`.
    pub(super) fn open(dir: &Path, programs: &Path) -> Terminal {
        fs::write(dir.join("session.sh"), SESSION).unwrap();
        let input = dir.join("input");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let shell = r#"exec bash session.sh "$SESSION_INPUT" "$SESSION_PROMPT""#;
        let mut command = Command::new("script");
        command
            .args(["--quiet", "--flush", "--command", shell, "/dev/null"])
            .current_dir(dir)
            .envs([("SHELL", "/bin/sh"), ("TERM", "xterm")])
            .env("PATH", path)
            .env("SESSION_INPUT", &input)
            .env("SESSION_PROMPT", PROMPT)
            .env_remove("JAVA_TOOL_OPTIONS");
        let script = Process::spawn("terminal", command, &dir.join("terminal.log")).unwrap();
        wait::until(LIMIT, "the shell starts", || {
            let output = transcript(&script);
            output.contains(PROMPT).then_some(()).ok_or(output)
        });
        let pid = fs::read_to_string(dir.join("input.pid")).unwrap();
        Terminal {
            script,
            input,
            shell: Pid::from_raw(pid.trim().parse().unwrap()).unwrap(),
            runs: 0,
        }
    }

    /// Runs the commands up to the first that fails, and gives the [`ANSWERS`].
    pub(super) fn run(&mut self, commands: &str) -> Outcome {
        fs::write(&self.input, commands).unwrap();
        self.script.write_line("");
        self.runs += 1;
        let mut answered = [0; ANSWERS.len()];
        let what = format!("these commands end:\n{commands}");
        wait::until(LIMIT, &what, || {
            let has_failed = self.script.check_running().is_err();
            let all = transcript(&self.script);
            let mut outputs = all.split(PROMPT).skip(self.runs);
            let output = outputs.next().unwrap_or_default();
            let shown = screen(output);
            if outputs.next().is_some() {
                return Ok(Ok(shown));
            }
            if has_failed {
                return Ok(Err(shown));
            }
            for ((question, answer), count) in ANSWERS.into_iter().zip(&mut answered) {
                if output.matches(question).count() > *count {
                    self.script.write_line(answer);
                    *count += 1;
                }
            }
            Err(format!("\n{shown}"))
        })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // A shell that has failed has already ended its process group.
        if self.script.check_running().is_ok() {
            kill_process_group(self.shell, Signal::KILL).ok();
        }
    }
}

/// The log without its first line, which is the command line and so contains the prompt.
fn transcript(script: &Process) -> String {
    let log = script.output();
    let (_, output) = log.split_once('\n').unwrap_or_default();
    output.to_owned()
}

/// One row of the screen.
#[derive(Clone, Default)]
struct Row {
    text: String,
    /// The line of the previous row has wrapped into this one.
    is_continuation: bool,
}

/// The text that remains after progress bars have been drawn and erased. A bar reaches its second
/// row only by wrapping, so lines wrap as on a terminal. The result joins their rows again.
fn screen(output: &str) -> String {
    static TOKEN: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\x1b\[([\d;?]*)([A-Za-z])|[^\x1b]").unwrap());
    let mut rows = vec![Row::default()];
    let mut row = 0_usize;
    let mut column = 0;
    for token in TOKEN.captures_iter(output) {
        let count = token.get(1).and_then(|it| it.as_str().parse().ok());
        let count: usize = count.unwrap_or(1);
        let control = token.get(2).map(|it| it.as_str());
        match (control, &token[0]) {
            (Some("A"), _) => row = row.saturating_sub(count),
            (Some("B"), _) => row += count,
            (Some("K"), _) => rows[row] = Row::default(),
            (Some(_), _) => {}
            (None, "\r") => column = 0,
            (None, "\n") => row += 1,
            (None, character) => {
                if column == COLUMNS {
                    row += 1;
                    column = 0;
                    rows.resize(rows.len().max(row + 1), Row::default());
                    rows[row].is_continuation = true;
                }
                if column == 0 {
                    rows[row].text.clear();
                }
                rows[row].text.push_str(character);
                column += 1;
            }
        }
        rows.resize(rows.len().max(row + 1), Row::default());
    }
    let mut text = String::new();
    for row in rows {
        if !row.is_continuation {
            text.push('\n');
        }
        text += &row.text;
    }
    let visible = text.trim_start_matches('\n').trim_end().lines();
    visible.map(|it| format!("{}\n", it.trim_end())).collect()
}

#[test]
fn a_screen_keeps_the_text_and_drops_an_erased_progress_bar() {
    let bar = "  1s ##-- 2 of 4\r\nwaiting   ";
    let erase = "\x1b[1A\r\x1b[2K\x1b[1B\r\x1b[2K\x1b[1A";
    let output = format!("\r\nContinue? [y/N] y\r\n{bar}{erase}\x1b[1mDone\x1b[0m.\r\n");
    assert_eq!(screen(&output), "Continue? [y/N] y\nDone.\n");
}

#[test]
fn a_progress_bar_that_wraps_erases_no_line_of_the_plan() {
    let plan = "plan ".repeat(30) + "ends";
    let bar = format!("{:COLUMNS$}{:COLUMNS$}", "  1s ##-- 2 of 4", "waiting");
    let erase = "\x1b[1A\r\x1b[2K\x1b[1B\r\x1b[2K\x1b[1A";
    let output =
        format!("{plan}\r\nContinue? [y/N] y\r\n{bar}{erase}{bar}{erase}Done.\r\nNext\r\n");
    let expected = format!("{plan}\nContinue? [y/N] y\nDone.\nNext\n");
    assert_eq!(screen(&output), expected);
}
