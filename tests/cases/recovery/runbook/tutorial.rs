//! A new user follows `docs/tutorial.md` at a terminal, with only the `tarn` binary and Kafka's
//! scripts. Only the ports differ from the page. `TARN_TEST_RUNBOOK=write` records the output.
//! `tutorial/unprinted.txt` has the output that the page leaves out.
//! Between the steps, the user tries the other guides on the same cluster.

mod guides;
mod removal;

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use regex::Regex;
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::ports::free_port;
use tarn_tests::process::{Scratch, defect_in};
use tarn_tests::tarn::program;

use self::guides::{VISITS, Visit};
use super::page::{self, Step};
use super::terminal::{Outcome, QUESTION, Terminal};
use super::{CONSOLE_CONSUMER, LIMIT, steady};

const PAGE: &str = "tutorial.md";
const UNPRINTED: &str = "tests/cases/recovery/runbook/tutorial/unprinted.txt";
const REGENERATE: &str = "TARN_TEST_RUNBOOK=write bin/test.sh runbook::tutorial";
/// The scripts of a Kafka download, with their classes and log levels.
const KAFKA_SCRIPTS: [(&str, &str, &str); 4] = [
    ("kafka-storage.sh", "kafka.tools.StorageTool", "ERROR"),
    ("kafka-server-start.sh", "kafka.Kafka", "WARN"),
    (
        "kafka-console-producer.sh",
        "org.apache.kafka.tools.ConsoleProducer",
        "ERROR",
    ),
    ("kafka-console-consumer.sh", CONSOLE_CONSUMER, "ERROR"),
];
const ADDRESSES: [&str; 4] = [
    "localhost:9092",
    "localhost:9093",
    "localhost:9094",
    "localhost:9095",
];
/// Each cluster's data directory, and the ID that the page shows for the cluster.
const CLUSTER_IDS: [(&str, &str); 2] = [
    ("kafka-data", "AOPaZtEATgurio84wr4otg"),
    ("tarn-data", "M-eSBfnGRumrpaN9XfJvXg"),
];
const SHOWN_DIR: &str = "/srv/tutorial";
const PASSWORDS: [&str; 4] = [
    "kafka-secret",
    "tarn-secret",
    "shop-secret",
    "mirror-secret",
];
/// The orders that each consumer of the page receives: on Kafka, in the drill, after the failover,
/// after the replay, and on Kafka again. A new recording cannot change them.
const RECEIVED: [&[u32]; 5] = [&[1, 2, 3], &[4, 5], &[4, 5, 8], &[6, 7], &[9]];
/// The commands whose output must fit on a screen, and whether they show a plan and ask.
const SCREENS: [(&str, bool); 3] = [
    ("tarn mirror failover ", true),
    ("tarn mirror salvage ", false),
    ("tarn mirror failback ", true),
];
const SCREEN_LINES_MAX: usize = 25;
/// The failover must also fit when its lines wrap at this width.
const SCREEN_COLUMNS: usize = 80;
const REPEAT_PAUSE: Duration = Duration::from_millis(500);

pub(super) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn doc_path(name: &str) -> PathBuf {
    repository().join("docs").join(name)
}

fn read_doc(name: &str) -> String {
    fs::read_to_string(doc_path(name)).unwrap()
}

/// What the reader has installed before the tutorial begins.
pub(crate) struct Installation {
    /// The absolute path of the binary.
    pub(crate) tarn: PathBuf,
    /// The directory that the page calls `SAMPLES`.
    pub(crate) samples: PathBuf,
}

impl Installation {
    fn of_the_checkout() -> Installation {
        Installation {
            tarn: program().canonicalize().unwrap(),
            samples: repository().join("config"),
        }
    }
}

/// Puts the one file that `cargo install` installs, and Kafka's scripts, into `dir`.
fn install(tarn: &Path, dir: &Path) {
    fs::create_dir(dir).unwrap();
    symlink(tarn, dir.join("tarn")).unwrap();
    for (name, class, level) in KAFKA_SCRIPTS {
        let configs = dir.join(class);
        fs::create_dir(&configs).unwrap();
        let java = jars::java(KAFKA_CURRENT, 512, &Logging::write(&configs, level));
        let words = [java.get_program()].into_iter().chain(java.get_args());
        let java: String = words.map(|word| format!("'{}' ", word.display())).collect();
        let script = dir.join(name);
        fs::write(&script, format!("#!/bin/sh\nexec {java}{class} \"$@\"\n")).unwrap();
        fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// The machine of the reader.
struct Machine {
    terminal: Terminal,
    /// Each address of the page, and the one that it has here.
    addresses: [(&'static str, String); 4],
    /// The directory that the page creates.
    dir: PathBuf,
    _scratch: Scratch,
}

impl Machine {
    fn new(installation: &Installation) -> Machine {
        let scratch = Scratch::new("tutorial");
        let home = scratch.path().canonicalize().unwrap();
        let programs = home.join("programs");
        install(&installation.tarn, &programs);
        let mut machine = Machine {
            terminal: Terminal::open(&home, &programs),
            addresses: ADDRESSES.map(|shown| (shown, format!("localhost:{}", free_port()))),
            dir: home.join("tutorial"),
            _scratch: scratch,
        };
        machine.install_samples(&installation.samples, &home.join("samples/tutorial"));
        machine.enter("SAMPLES=$PWD/samples\n").unwrap();
        machine
    }

    /// Copies the samples with their permissions, and with the addresses of this machine.
    fn install_samples(&self, samples: &Path, dir: &Path) {
        fs::create_dir_all(dir).unwrap();
        for entry in fs::read_dir(samples.join("tutorial")).unwrap() {
            let sample = entry.unwrap();
            let copy = dir.join(sample.file_name());
            fs::copy(sample.path(), &copy).unwrap();
            let text = fs::read_to_string(&copy).unwrap();
            fs::write(copy, self.with_addresses(&text)).unwrap();
        }
    }

    fn with_addresses(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (shown, actual) in &self.addresses {
            text = text.replace(shown, actual);
        }
        text
    }

    /// A file of the tutorial, which is empty until a step has written it.
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap_or_default()
    }

    /// The output with the addresses, the directory and the cluster IDs of the page.
    fn as_shown(&self, output: &str) -> String {
        let mut text = output.replace(self.dir.to_str().unwrap(), SHOWN_DIR);
        for (shown, actual) in &self.addresses {
            text = text.replace(actual, shown);
        }
        for (data, shown) in CLUSTER_IDS {
            let meta = self.read(&format!("{data}/meta.properties"));
            if let Some(id) = meta.lines().find_map(|it| it.strip_prefix("cluster.id=")) {
                text = text.replace(id, shown);
            }
        }
        text
    }

    /// Runs commands of a page with the addresses of this machine.
    fn enter(&mut self, commands: &str) -> Outcome {
        let commands = self.with_addresses(commands);
        self.terminal.run(&commands)
    }

    /// Runs commands that the tutorial lacks, and returns their output.
    fn visit(&mut self, visit: &Visit) -> String {
        let commands = visit.commands();
        print!("--- A visit\n{commands}");
        let outcome = self.enter(&commands);
        let output = outcome.unwrap_or_else(|it| panic!("This visit fails:\n{commands}{it}"));
        print!("--- It printed:\n{output}");
        let words = visit.prints;
        assert!(
            output.contains(words),
            "This visit does not print {words}:\n{commands}{output}"
        );
        output
    }

    fn run_once(&mut self, step: &Step) -> String {
        match self.enter(&step.commands) {
            Ok(output) => self.as_shown(&output),
            Err(output) => panic!("{}", describe(step, "fails", &output)),
        }
    }

    /// Returns the output of a step. A step that the reader repeats runs until its output has the
    /// step's pattern, and equals the `expected` text if there is one.
    fn run(&mut self, step: &Step, expected: Option<&str>) -> String {
        let deadline = Instant::now() + LIMIT;
        loop {
            let output = self.run_once(step);
            let Some(until) = &step.until else {
                return output;
            };
            let is_reached = until.is_match(&output);
            let is_expected = expected.is_none_or(|it| is_same(it, &output));
            let is_late = Instant::now() > deadline;
            if is_reached && (is_expected || is_late) {
                return output;
            }
            if is_late {
                let problem = format!("never prints {until}");
                panic!("{}", describe(step, &problem, &output));
            }
            thread::sleep(REPEAT_PAUSE);
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for log in ["kafka.log", "tarn.log"] {
            let text = self.read(log);
            let lines = Vec::from_iter(text.lines());
            let tail = lines[lines.len().saturating_sub(25)..].join("\n");
            eprintln!("--- end of {log} ---\n{tail}");
        }
    }
}

fn describe(step: &Step, problem: &str, output: &str) -> String {
    let Step { line, commands, .. } = step;
    format!("docs/{PAGE}:{line}: this step {problem}\n{commands}--- It printed:\n{output}")
}

/// Whether two outputs are equal except for times, sizes and IDs.
fn is_same(shown: &str, printed: &str) -> bool {
    static VARYING: LazyLock<Regex> = LazyLock::new(|| {
        let kinds = [
            r"\b\d[\d.,]* ?([kKMGT]?i?B|bytes?|seconds?)\b",
            // A killed Kafka first resets its connections, and then refuses new ones.
            r"(?i:connection (refused|reset|closed)).*",
        ];
        Regex::new(&kinds.join("|")).unwrap()
    });
    steady(&VARYING.replace_all(shown, "#")) == steady(&VARYING.replace_all(printed, "#"))
}

fn orders_in(output: &str) -> Vec<u32> {
    let number = |line: &str| line.strip_prefix("order-")?.parse().ok();
    output.lines().filter_map(number).collect()
}

fn assert_screens(steps: &[Step], outputs: &[String]) {
    for (command, asks) in SCREENS {
        let mut screens = Vec::new();
        for (step, output) in steps.iter().zip(outputs) {
            if step.commands.starts_with(command) {
                let lines = output.lines().count();
                assert!(
                    lines <= SCREEN_LINES_MAX,
                    "{command}prints {lines} lines:\n{output}"
                );
                screens.push(output);
            }
        }
        let first = screens.first().expect(command);
        if command == "tarn mirror failover " {
            let rows_of = |line: &str| line.len().div_ceil(SCREEN_COLUMNS).max(1);
            let rows: usize = first.lines().map(rows_of).sum();
            assert!(rows <= SCREEN_LINES_MAX, "{rows} rows:\n{first}");
        }
        if asks {
            let (plan, _) = first.split_once(QUESTION).unwrap_or_default();
            assert!(
                plan.contains("orders"),
                "{command}shows no plan and question:\n{first}"
            );
        }
    }
}

#[test(Long)]
fn the_tutorial_works_as_printed() {
    follow(&Installation::of_the_checkout());
}

pub(crate) fn follow(installation: &Installation) {
    let writes = env::var("TARN_TEST_RUNBOOK").is_ok_and(|it| it == "write");
    let text = read_doc(PAGE);
    let unprinted = fs::read_to_string(repository().join(UNPRINTED)).unwrap();
    let mut unprinted_steps = page::steps(&unprinted).into_iter().peekable();
    let mut unprinted_outputs = Vec::new();
    let mut machine = Machine::new(installation);
    let mut outputs = Vec::new();
    let mut differences = Vec::new();
    let mut visited = Vec::new();
    for step in page::steps(&text) {
        for visit in VISITS.iter().filter(|it| it.precedes(&step)) {
            visited.push(machine.visit(visit));
        }
        print!("--- docs/{PAGE}:{}\n{}", step.line, step.commands);
        let is_this_step = |it: &Step| step.output.is_none() && it.commands == step.commands;
        let recorded = unprinted_steps.next_if(is_this_step);
        let recorded = recorded.map(|it| &unprinted[it.output.unwrap()]);
        let shown = step.output.clone().map(|range| &text[range]).or(recorded);
        let output = machine.run(&step, shown.filter(|_| !writes));
        print!("--- It printed:\n{output}");
        if let Some(shown) = shown.filter(|it| !is_same(it, &output)) {
            let difference = describe(&step, "prints other text than is recorded", &output);
            differences.push(format!("{difference}--- The record has:\n{shown}"));
        }
        if recorded.is_some() {
            unprinted_outputs.push(output.clone());
        }
        outputs.push(output);
    }
    let unknown = unprinted_steps.next().map(|it| it.commands);
    assert_eq!(unknown, None, "the page lacks this step of {UNPRINTED}");
    // All blocks come from one run, so that their times fit together.
    if writes && !differences.is_empty() {
        fs::write(doc_path(PAGE), page::with_outputs(&text, &outputs)).unwrap();
        let updated = page::with_outputs(&unprinted, &unprinted_outputs);
        fs::write(repository().join(UNPRINTED), updated).unwrap();
        differences.clear();
    }
    assert_eq!(visited.len(), VISITS.len(), "each visit precedes one step");
    assert_screens(&page::steps(&text), &outputs);
    let mut received = Vec::from_iter(outputs.iter().map(|it| orders_in(it)));
    received.retain(|orders| !orders.is_empty());
    assert_eq!(received, RECEIVED);
    let tarn_log = machine.read("tarn.log");
    assert_eq!(defect_in(&tarn_log), None);
    let published = outputs.concat() + &visited.concat() + &tarn_log + &machine.read("prod.html");
    for password in PASSWORDS {
        assert!(!published.contains(password), "{password} was printed");
    }
    assert!(
        differences.is_empty(),
        "{}\nIf that is intended, run: {REGENERATE}",
        differences.join("\n")
    );
}

#[test]
fn the_tutorial_runs_the_commands_of_the_setup_guide() {
    // The tutorial keeps the secrets in its own directory.
    let wanted = page::commands(&read_doc("setup.md").replace("/etc/tarn/", ""));
    assert!(!wanted.is_empty());
    // It answers the question about the offset gap in advance.
    let tutorial = read_doc(PAGE).replace(" --offset-gap 0\n", "\n");
    let mut run = page::commands(&tutorial).into_iter();
    for command in wanted {
        let is_run = run.any(|it| it == command);
        assert!(is_run, "{PAGE} lacks this command of setup.md: {command}");
    }
}
