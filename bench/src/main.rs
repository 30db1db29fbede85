//! The command line of the harness. `bin/bench.sh` builds everything and calls it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::Parser;
use tarn_bench::runner::{self, Options, ROUNDS_MAX};
use tarn_bench::scenario::{Ctx, Scenario, Side};
use tarn_bench::store::{Record, Store};
use tarn_bench::{goals, machine, report, scenarios, settings, table};

/// Benchmarks Tarn against Apache Kafka and MirrorMaker 2 in alternating rounds, and regenerates
/// docs/performance.md from the results.
///
/// Every round is saved in bench/results/SCENARIO.json, so an interrupted run resumes with the
/// remaining rounds.
#[derive(Parser, Debug)]
#[command(name = "bench.sh")]
struct Arguments {
    /// Scenario names or "all"; "list" shows them; "report" only regenerates the page;
    /// "settings [SCENARIO...]" compares default and tuned configs of MirrorMaker 2
    #[arg(required = true, value_name = "SCENARIO")]
    what: Vec<String>,
    /// Systems to compare with: a comma-separated list of kafka and mm2, or none
    #[arg(long, default_value = "kafka,mm2")]
    against: String,
    /// Rounds per system (default: 3)
    #[arg(long)]
    rounds: Option<u32>,
    /// Also write the results of this run to one file
    #[arg(long)]
    json: Option<PathBuf>,
    /// Below 1: a smoke run with less load, whose results are never published
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Run only these comma-separated rows of a scenario; the results are never published
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// Run even if the machine is busy; the results are marked
    #[arg(long)]
    force: bool,
    /// Discard the stored rounds instead of resuming
    #[arg(long)]
    again: bool,
    /// Run one round of Tarn and write a CPU profile to target/profiles instead of results
    #[arg(long)]
    profile: bool,
    /// Exit with 1 unless every target is met; the results are never published
    #[arg(long)]
    check: bool,
}

impl Arguments {
    fn is_published(&self) -> bool {
        self.scale == 1.0 && !self.profile && !self.check && self.rows.is_empty()
    }

    fn check_rows(&self, scenario: &dyn Scenario) -> Result<()> {
        let known = scenario.rows();
        match self.rows.iter().find(|row| !known.contains(&row.as_str())) {
            Some(row) => bail!("{} has no row {row:?}; it has {known:?}", scenario.name()),
            None => Ok(()),
        }
    }
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("bench: {e:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let published = repository.join("bench/results");
    if arguments.what.iter().any(|what| what == "list") {
        list();
        return Ok(true);
    }
    if arguments.what == ["report"] {
        report::write(&repository)?;
        return Ok(true);
    }
    let options = options(arguments)?;
    let (tries_settings, chosen) = match arguments.what.split_first() {
        Some((first, of)) if first == "settings" => (true, with_settings(of)?),
        _ => (false, choose(&arguments.what)?),
    };
    chosen.iter().try_for_each(|it| arguments.check_rows(*it))?;
    if let Some(sentence) = machine::raise_descriptor_limit() {
        eprintln!("bench: {sentence}");
    }
    let store = if arguments.is_published() {
        Store::at(&published)
    } else {
        Store::at(&std::env::temp_dir().join("tarn-bench-smoke"))
    };
    let mut records = Vec::new();
    let mut failed = Vec::new();
    for (at, scenario) in chosen.iter().enumerate() {
        let ctx = context(arguments, *scenario, (at + 1, chosen.len()), &repository);
        if tries_settings {
            if let Err(e) = settings::run(*scenario, &ctx, &options, store.folder(), &repository) {
                eprintln!("bench: {}: {e:#}", scenario.name());
                failed.push(scenario.name());
            }
            continue;
        }
        match runner::run(*scenario, &ctx, &options, &store, &repository) {
            Ok(record) => {
                print!("{}", table::text(&record));
                if arguments.check && !table::meets_targets(&record) {
                    failed.push(scenario.name());
                }
                records.push(record);
            }
            Err(e) => {
                eprintln!("bench: {}: {e:#}", scenario.name());
                failed.push(scenario.name());
            }
        }
        if store.folder() == published {
            report::write(&repository)?;
        }
    }
    if tries_settings {
        println!("{}", settings::table(store.folder())?.unwrap_or_default());
        report::write(&repository)?;
    }
    write_json(arguments, &records)?;
    if !failed.is_empty() {
        eprintln!("bench: failed: {}", failed.join(", "));
    }
    Ok(failed.is_empty())
}

fn list() {
    for scenario in scenarios::ALL {
        let goals = scenario.goals().iter().filter_map(|id| goals::find(id));
        let titles: Vec<&str> = goals.map(|goal| goal.title).collect();
        println!("{:<24} {}", scenario.name(), titles.join("; "));
    }
}

fn options(arguments: &Arguments) -> Result<Options> {
    if arguments
        .rounds
        .is_some_and(|rounds| !(1..=ROUNDS_MAX).contains(&rounds))
    {
        bail!("--rounds must be from 1 to {ROUNDS_MAX}");
    }
    if !(arguments.scale > 0.0 && arguments.scale <= 1.0) {
        bail!("--scale must be more than 0 and at most 1");
    }
    let mut against = Vec::new();
    for name in arguments.against.split(',') {
        match name {
            "kafka" => against.push(Side::Kafka),
            "mm2" => against.push(Side::Mm2),
            "none" => {}
            other => bail!("--against knows kafka, mm2 and none, not {other:?}"),
        }
    }
    let smoke = !arguments.is_published();
    Ok(Options {
        against: if arguments.profile {
            Vec::new()
        } else {
            against
        },
        rounds: if smoke {
            Some(arguments.rounds.unwrap_or(1))
        } else {
            arguments.rounds
        },
        force: arguments.force || arguments.profile,
        again: arguments.again || smoke,
    })
}

/// The scenarios that names of scenarios and goals stand for, each once, in the order of the
/// registry.
fn choose(what: &[String]) -> Result<Vec<&'static dyn Scenario>> {
    let all = scenarios::ALL.to_vec();
    let is = |scenario: &dyn Scenario, name: &str| {
        matches!(name, "all" | "published")
            || name == scenario.name()
            || scenario
                .goals()
                .iter()
                .any(|goal| goal.eq_ignore_ascii_case(name))
    };
    for name in what {
        if !all.iter().any(|scenario| is(*scenario, name)) {
            let known: Vec<&str> = all.iter().map(|s| s.name()).collect();
            bail!(
                "unknown scenario {name:?}; choose from: all, {}",
                known.join(", ")
            );
        }
    }
    Ok(all
        .into_iter()
        .filter(|scenario| what.iter().any(|name| is(*scenario, name)))
        .collect())
}

/// The scenarios of `what`, or all, whose rivals have settings to try.
fn with_settings(what: &[String]) -> Result<Vec<&'static dyn Scenario>> {
    let all = ["all".to_owned()];
    let mut chosen = choose(if what.is_empty() { &all } else { what })?;
    chosen.retain(|scenario| settings::decides(*scenario));
    if chosen.is_empty() {
        bail!(
            "{} has no MirrorMaker 2 settings to compare",
            what.join(", ")
        );
    }
    Ok(chosen)
}

/// A context that shows progress with the time since the start of the scenario.
fn context(
    arguments: &Arguments,
    scenario: &dyn Scenario,
    (at, of): (usize, usize),
    repository: &Path,
) -> Ctx {
    let (started, name) = (Instant::now(), scenario.name());
    let say = move |text: &str| {
        let s = started.elapsed().as_secs();
        eprintln!("[{at}/{of} {name} {:02}:{:02}] {text}", s / 60, s % 60);
    };
    let ctx = Ctx::new(arguments.scale, say).with_rows(arguments.rows.clone());
    if arguments.profile {
        return ctx.with_profiles(&repository.join("target/profiles"));
    }
    ctx
}

fn write_json(arguments: &Arguments, records: &[Record]) -> Result<()> {
    let Some(file) = &arguments.json else {
        return Ok(());
    };
    std::fs::write(file, serde_json::to_string_pretty(records)? + "\n")
        .with_context(|| format!("{} could not be written", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_chooses_the_scenario_that_fills_it() {
        let chosen = choose(&["x11".to_owned()]).unwrap();
        assert_eq!(chosen[0].name(), "mirror-failover");
    }

    #[test]
    fn only_scenarios_whose_rival_has_settings_are_tried() {
        let names = |what: &[&str]| {
            let what: Vec<String> = what.iter().map(|&name| name.to_owned()).collect();
            with_settings(&what).map(|all| all.iter().map(|s| s.name()).collect::<Vec<_>>())
        };
        assert!(!names(&[]).unwrap().contains(&"untuned"));
        assert_eq!(names(&["X1", "untuned"]).unwrap(), ["mirror-copy"]);
        let said = names(&["untuned"]).unwrap_err().to_string();
        assert_eq!(said, "untuned has no MirrorMaker 2 settings to compare");
    }

    #[test]
    fn an_unknown_name_is_answered_with_the_known_ones() {
        let said = choose(&["P99".to_owned()]).err().unwrap().to_string();
        assert!(
            said.starts_with("unknown scenario \"P99\"; choose from: all, standby,"),
            "{said}"
        );
    }

    #[test]
    fn every_scenario_fills_known_goals_and_has_a_name_of_its_own() {
        let mut names: Vec<&str> = scenarios::ALL.iter().map(|s| s.name()).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        for scenario in scenarios::ALL {
            for goal in scenario.goals() {
                assert!(goals::find(goal).is_some(), "{goal}");
            }
        }
    }
}
