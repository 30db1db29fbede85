//! The output of the demo while it runs: the status and commands to try. A terminal is
//! cleared for each table; elsewhere tables follow one another.
//!
//! Not here: the table itself, which the mirror tools format.

use std::io::{IsTerminal, Write};

use crate::terminal::CLEAR;

/// Without a terminal, print one of this many tables.
const PLAIN_EVERY: u32 = 10;

/// Standard output of the demo.
pub(super) struct Screen {
    terminal: bool,
    draws: u32,
    /// Repeated after a terminal is cleared.
    heading: String,
}

impl Screen {
    pub(super) fn new(heading: String) -> Self {
        Self {
            terminal: std::io::stdout().is_terminal(),
            draws: 0,
            heading,
        }
    }

    /// Prints the table and `commands` to try; `samples` describes the sample producer and group.
    pub(super) fn draw(&mut self, status: &str, samples: &str, commands: &str) {
        let first = self.draws == 0;
        self.draws = self.draws.wrapping_add(1);
        if !self.terminal && !first && !self.draws.is_multiple_of(PLAIN_EVERY) {
            return;
        }
        let mut text = match self.terminal {
            true => format!("{CLEAR}{}\n", self.heading),
            false => "\n".into(),
        };
        text.push_str(status);
        text.push_str(samples);
        if self.terminal || first {
            text.push_str("\nPress Ctrl-C to stop. Try in another terminal:\n");
            text.push_str(commands);
        }
        let mut out = std::io::stdout().lock();
        // Output that cannot be written is dropped: the demo runs until its signal.
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}

/// The commands to try against the destination at `bootstrap`.
pub(super) fn commands_to_try(bootstrap: &str, topic: &str) -> String {
    let tool = format!("bin/tarn mirror -b {bootstrap}");
    format!(
        "  consume     kcat -C -e -b {bootstrap} -t {topic}\n\
         \x20             kafka-console-consumer.sh --bootstrap-server {bootstrap} --topic {topic} \
         --from-beginning\n\
         \x20 status      {tool} status demo\n\
         \x20 pause       {tool} pause demo {topic}\n\
         \x20 fail over   {tool} failover demo --all\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_name_the_destination_and_a_topic() {
        let text = commands_to_try("127.0.0.1:9", "orders");
        assert_eq!(text.lines().count(), 5);
        assert!(
            text.lines()
                .all(|l| l.starts_with("  ") && l.contains("127.0.0.1:9"))
        );
        assert!(text.contains("-t orders") && text.contains("failover demo --all"));
    }
}
