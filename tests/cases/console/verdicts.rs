//! Every front end gives the same verdict in each situation, and the commands that the verdicts
//! name lead through a failover and back.

use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Output, Process};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::api::Console;
use crate::security::acls::{PASSWORD, guarded};

struct Site {
    kafka: Kafka,
    source: Settings,
    tarn: Tarn,
    console: Console,
    /// A failback that is suspended before its end.
    failback: Option<Process>,
}

/// One situation: how it comes about, and what the operator is told.
struct Step {
    situation: &'static str,
    enter: fn(&mut Site),
    state: &'static str,
    command: &'static str,
    /// Whether the preview of a failover names the promote as the safer step.
    warns: bool,
}

const STEPS: [Step; 7] = [
    Step {
        situation: "healthy",
        enter: Site::mirror,
        state: "Mirror m is up to date with its source.",
        command: "",
        warns: true,
    },
    Step {
        situation: "rejected",
        enter: |site| site.set_password("wrong"),
        state: "The source of mirror m is up, but the mirror cannot authenticate.",
        command: "config m --config-file FILE",
        warns: true,
    },
    Step {
        situation: "lagging",
        enter: Site::fall_behind,
        state: "Mirror m has not caught up with its source.",
        command: "",
        warns: true,
    },
    Step {
        situation: "sourceDown",
        enter: |site| site.kafka.kill(),
        state: "The source of mirror m has been unreachable since ",
        command: "failover m --all",
        warns: false,
    },
    Step {
        situation: "failedOver",
        enter: Site::fail_over,
        state: "Mirror m has failed over, and its topics accept writes.",
        // No step is due while Kafka is down.
        command: "",
        warns: false,
    },
    Step {
        situation: "failingBack",
        enter: Site::begin_failback,
        state: "Mirror m is failing back to Kafka.",
        command: "failback m --all --to-command-config FILE",
        warns: false,
    },
    Step {
        situation: "healthy",
        enter: Site::fail_back,
        state: "Mirror m is up to date with its source.",
        command: "truncated export m --salvaged --output FILE",
        warns: true,
    },
];

fn command(tarn: &Tarn, line: &str) -> Command {
    let mut command = Command::new(program());
    command
        .args(["mirror", "--bootstrap-server", &tarn.bootstrap()])
        .args(line.split(' '))
        .env_remove("TARN_COMMAND_CONFIG")
        .current_dir(tarn.dir());
    command
}

impl Site {
    fn run(&self, line: &str) -> Output {
        process::run(command(&self.tarn, line), 2 * SETTLE_LIMIT).unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).stdout).unwrap()
    }

    /// The command with which the verdict of the status ends, if any.
    fn next_command(&self) -> String {
        let status = self.ok("status m");
        let verdict = status.split("\n\n").next().unwrap();
        let advice = verdict.lines().last().unwrap();
        let (_, command) = advice.split_once("tarn mirror ").unwrap_or_default();
        command.to_owned()
    }

    /// Waits until the verdict ends with a command that begins with these words.
    fn await_command(&self, words: &str) -> String {
        wait::until(SETTLE_LIMIT, words, || {
            let command = self.next_command();
            match command.starts_with(words) {
                true => Ok(command),
                false => Err(command),
            }
        })
    }

    fn write_credentials(&self, password: &str) {
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.\
             kafka.common.security.plain.PlainLoginModule required username=\"super\" \
             password=\"{password}\";\n"
        );
        std::fs::write(self.tarn.dir().join("FILE"), properties).unwrap();
    }

    fn set_password(&mut self, password: &str) {
        self.write_credentials(password);
        self.ok("config m --config-file FILE");
    }

    fn check_item(&self, id: &str) -> Value {
        let report = self.json("check m");
        let mut items = report["items"].as_array().unwrap().iter();
        items.find(|item| item["id"] == id).unwrap().clone()
    }

    fn mirror(&mut self) {
        let kafka = self.kafka.cluster();
        kafka.create_topic("t", 1, json!({}));
        kafka.produce_many("t", 1, 1, 10, json!({}));
        self.write_credentials(PASSWORD);
        let source = self.source.bootstrap("USERS");
        let public = "--set mirror.acl.sync.enable=false";
        self.ok(&format!(
            "create m --source {source} --config-file FILE {public}"
        ));
        self.ok(&format!("{} --yes", self.next_command()));
        let configs = self.console.call("GET", "mirrors/m/configs", "");
        let configs = configs.unwrap().to_string();
        assert!(configs.contains("sasl.jaas.config") && !configs.contains(PASSWORD));
        // A group that reads only the copy endangers no failover.
        let commit = json!({"group": "reader", "topic": "t", "partition": 0, "offset": 1});
        self.tarn.cluster().call("commit_offset", commit);
        wait::until(SETTLE_LIMIT, "the groups pass", || {
            let item = self.check_item("groups");
            let names_it = item["details"].to_string().contains("Group reader");
            (item["status"] == "pass" && names_it)
                .then_some(())
                .ok_or(item.to_string())
        });
    }

    /// At one byte a second, the mirror gets only the first few records.
    fn fall_behind(&mut self) {
        self.ok("config m --set mirror.throttled.rate=1");
        let kafka = self.kafka.cluster();
        kafka.produce_many("t", 1, 100, 200_000, json!({}));
        self.set_password(PASSWORD);
        self.await_situation("lagging");
        // A match of the little that was copied is no evidence.
        self.ok("verify m");
        assert_eq!(self.check_item("verify")["status"], "warn");
    }

    fn fail_over(&mut self) {
        let check = self.run("check m");
        assert!(check.stdout.lines().count() <= 24, "{check:?}");
        let errors = check
            .stdout
            .lines()
            .filter(|line| line.contains("cannot connect"));
        assert_eq!(errors.count(), 1, "{check:?}");
        let preview = self.run("promote m --all --dry-run");
        assert_eq!(preview.code, 0, "{preview:?}");
        let needs_source = "A promote needs the source, and changes nothing without it.";
        assert!(preview.stdout.contains(needs_source), "{preview:?}");
        let unchecked = "The promote was not fully checked";
        assert!(preview.stderr.contains(unchecked), "{preview:?}");
        let request = json!({"action": "promote", "mirror": "m", "all": true});
        let plan = self.console.post("plans", request).unwrap();
        assert!(plan["warnings"].to_string().contains(unchecked), "{plan}");
        let preview = self.run("promote m --all --dry-run --lease 2h");
        assert!(preview.stderr.contains("a lease between"), "{preview:?}");
        let promote = self.run("promote m --all --yes --quiet-period 1s --timeout 2s");
        assert_eq!(promote.code, 2, "{promote:?}");
        assert!(
            promote
                .stderr
                .contains("fail over: tarn mirror failover m --all")
        );

        let result = self.ok(&format!("{} --yes", self.next_command()));
        let address = format!("bootstrap.servers={}", self.tarn.bootstrap());
        assert!(result.contains(&address), "{result}");
        assert!(result.ends_with("tarn mirror status m\n"), "{result}");
        self.tarn.cluster().produce_many("t", 1, 5, 10, json!({}));
        self.ok("config m --unset mirror.throttled.rate");
    }

    fn begin_failback(&mut self) {
        self.kafka.restart();
        wait::until(SETTLE_LIMIT, "an add names the failback", || {
            let add = self.run("add m t --dry-run");
            let names_it = add.stderr.contains("tarn mirror failback m --all");
            names_it.then_some(()).ok_or(format!("{add:?}"))
        });
        self.ok(&self.await_command("salvage m --all"));
        let advised = self.await_command("failback m --all --to-command-config FILE");
        let line = format!("{advised} --quiet-period 5s --yes");
        let log = self.tarn.dir().join("failback.log");
        let failback = Process::spawn("failback", command(&self.tarn, &line), &log).unwrap();
        self.await_situation("failingBack");
        failback.freeze(true);
        self.failback = Some(failback);
    }

    fn fail_back(&mut self) {
        if let Some(mut interrupted) = self.failback.take() {
            interrupted.kill();
        }
        let line = self.next_command();
        self.ok(&format!("{line} --quiet-period 0s --yes"));
    }

    fn await_situation(&self, situation: &str) {
        wait::until(SETTLE_LIMIT, situation, || {
            let status = self.json("status m");
            let is_reached = status["mirrors"][0]["verdict"]["situation"] == situation;
            is_reached.then_some(()).ok_or(status.to_string())
        });
    }

    /// The first paragraph of each front end, by its name.
    fn verdicts(&self) -> Result<Vec<(&'static str, String)>, String> {
        let first = |text: String| text.split("\n\n").next().unwrap().to_owned();
        let worded = |verdict: &Value| {
            let text = |field: &str| verdict[field].as_str().unwrap_or_default().to_owned();
            let [state, loss, advice] = ["state", "loss", "advice"].map(text);
            match verdict["action"]["command"].as_str() {
                Some(command) => format!("{state}\n{loss}\n{advice} {command}"),
                None => format!("{state}\n{loss}\n{advice}"),
            }
        };
        let mut verdicts = Vec::new();
        for line in ["status m", "check m"] {
            verdicts.push((line, first(self.run(line).stdout)));
        }
        // The text of a preview states the loss and the advice in its own lines.
        for line in [
            "failover m --all --dry-run",
            "promote m --all --dry-run --force",
        ] {
            let json = self.run(&format!("{line} --json")).stdout;
            let report: Value = serde_json::from_str(&json).map_err(|e| format!("{e}: {json}"))?;
            let verdict = worded(&report["verdict"]);
            let text = self.run(line).stdout;
            let state = text.lines().next().unwrap_or_default();
            let (_, rest) = verdict.split_once('\n').unwrap();
            verdicts.push((line, format!("{state}\n{rest}")));
        }
        let overview = self.console.call("GET", "mirrors", "")?;
        verdicts.push(("the console", worded(&overview["mirrors"][0]["verdict"])));
        for action in ["failover", "promote"] {
            let mut request = json!({"action": action, "mirror": "m", "all": true});
            if action == "promote" {
                request["force"] = json!(true);
            }
            let plan = self.console.post("plans", request)?;
            verdicts.push((action, worded(&plan["report"]["verdict"])));
        }
        Ok(verdicts)
    }
}

#[test]
fn every_front_end_leads_with_the_same_verdict_and_its_commands_lead_there_and_back() {
    let source = guarded(&["super"]);
    let (tarn, console) = Console::start();
    let mut site = Site {
        kafka: Kafka::start_with(KAFKA_CURRENT, &source.pairs()),
        source,
        tarn,
        console,
        failback: None,
    };
    // The age of the oldest record, and the time of the source's last response after a failover.
    let moving = regex::Regex::new(r"them \S+ old|as of \S+").unwrap();
    for step in &STEPS {
        (step.enter)(&mut site);
        site.await_situation(step.situation);
        // The console shows a snapshot, and the figures take a moment to settle.
        let verdict = wait::until(SETTLE_LIMIT, step.situation, || {
            let verdicts = site.verdicts()?;
            let mut texts = verdicts
                .iter()
                .map(|(_, text)| moving.replace_all(text, ""));
            let first = texts.next().unwrap();
            match texts.all(|text| text == first) {
                true => Ok(verdicts[0].1.clone()),
                false => Err(format!("{verdicts:#?}")),
            }
        });
        assert!(verdict.starts_with(step.state), "{verdict}");
        assert!(verdict.lines().count() >= 3, "{verdict}");
        // A verdict that cannot read a fact in time advises a more cautious command.
        wait::until(SETTLE_LIMIT, step.situation, || {
            let command = site.next_command();
            (command == step.command).then_some(()).ok_or(command)
        });
        let preview = site.ok("failover m --all --dry-run");
        assert_eq!(preview.contains("(a split brain)"), step.warns, "{preview}");
    }
    let kafka = site.kafka.cluster();
    site.tarn.await_caught_up(&kafka, "t", 1, SETTLE_LIMIT);
    assert_eq!(site.tarn.cluster().consume("t", 0, true).len(), 106);
}

#[test]
fn a_failover_names_the_client_listeners_and_not_the_one_for_brokers() {
    let settings = Settings::default()
        .listener("INSIDE", "PLAINTEXT")
        .listener("OUTSIDE", "PLAINTEXT")
        .set("inter.broker.listener.name", "PLAINTEXT");
    let tarn = Tarn::start_with(&settings.pairs());
    let source = Tarn::start_with(&[("mirror.enable", "false")]);
    source.cluster().create_topic("t", 1, json!({}));
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    let run = |line: &str| process::run(command(&tarn, line), 2 * SETTLE_LIMIT).unwrap();
    assert_eq!(run("add m t").code, 0);
    let wrong = run(&format!(
        "config m --set bootstrap.servers=127.0.0.1:{}",
        free_port()
    ));
    let warning = format!("It responded at {}", source.bootstrap());
    assert!(
        wrong.code == 0 && wrong.stderr.contains(&warning),
        "{wrong:?}"
    );
    for line in ["failover m --all --yes", "status m"] {
        let text = run(line).stdout;
        for name in ["INSIDE", "OUTSIDE"] {
            let address = format!(":{} (listener {name})", settings.port(name));
            assert!(text.contains(&address), "{text}");
        }
        assert!(!text.contains(&tarn.bootstrap()), "{text}");
    }
}
