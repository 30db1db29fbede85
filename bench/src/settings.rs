//! Which settings serve MirrorMaker 2 better: a trial of its defaults against the tuned ones of
//! `mm2.rs`, kept with the stored results. `Scenario::rival_settings` chooses between them.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::goals::{self, Better, measure};
use crate::machine::{self, Machine};
use crate::runner::{self, Options};
use crate::scenario::{Ctx, RivalSettings, Scenario, Side};
use crate::scenarios;
use crate::stats::{Spread, figure};
use crate::store::{Record, Round};
use crate::table::measure_text;

/// What decides: the scenario that runs, and the figures of the rival that are compared. A scenario
/// runs once for all its lines.
const DECIDING: [Deciding; 2] = [
    deciding("mirror-copy", "X1", "", measure::PROCESSOR_S_PER_GB),
    deciding("mirror-copy", "X3", "", measure::MB_PER_S),
];
/// Below the folder of the records, in a folder of its own: it is no record of a scenario.
const FILE: &str = "settings/trials.json";

#[derive(Clone, Copy, Debug)]
struct Deciding {
    scenario: &'static str,
    goal: &'static str,
    case: &'static str,
    measure: &'static str,
}

const fn deciding(
    scenario: &'static str,
    goal: &'static str,
    case: &'static str,
    measure: &'static str,
) -> Deciding {
    Deciding {
        scenario,
        goal,
        case,
        measure,
    }
}

/// A round of a rival with one of its settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Trial {
    scenario: String,
    settings: RivalSettings,
    round: Round,
}

/// All trials, the newest of each scenario.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Trials {
    machine: Machine,
    trials: Vec<Trial>,
}

/// Whether `scenario` has a part in the trial.
#[must_use]
pub fn decides(scenario: &dyn Scenario) -> bool {
    DECIDING.iter().any(|d| d.scenario == scenario.name())
}

/// Runs the rival of `scenario` with its defaults and with the tuned settings, `options.rounds` (or
/// one) of each in turn, and keeps the rounds below `folder`; those of the scenario that were there
/// are replaced.
///
/// # Errors
/// What is missing or went wrong, in a sentence; what was there stays.
pub fn run(
    scenario: &dyn Scenario,
    ctx: &Ctx,
    options: &Options,
    folder: &Path,
    repository: &Path,
) -> Result<()> {
    let rival = scenario
        .rival()
        .context("the scenario runs Tarn alone, so it has no settings to compare")?;
    runner::check(scenario, ctx)?;
    runner::quiet_machine(ctx, options)?;
    ctx.set_rival_settings(scenario.rival_settings());
    let mut setup = runner::guarded(|| scenario.setup(ctx))?;
    let commit = machine::commit(repository);
    let mut fresh = Vec::new();
    for number in 1..=options.rounds.unwrap_or(1) {
        let mut order = [RivalSettings::Default, RivalSettings::Tuned];
        if number % 2 == 0 {
            order.reverse();
        }
        for settings in order {
            ctx.progress(format!("{} with {}", rival.title(), settings.title()));
            ctx.set_rival_settings(settings);
            runner::guarded(|| setup.prepare(ctx, rival))?;
            let before = runner::quiet_machine(ctx, options)?;
            let round = runner::one_round(setup.as_mut(), ctx, (number, rival), before, &commit)?;
            fresh.push(Trial {
                scenario: scenario.name().to_owned(),
                settings,
                round,
            });
        }
    }
    drop(setup);
    let mut all = load(folder)?.unwrap_or_default();
    all.machine = Machine::read();
    all.trials.retain(|t| t.scenario != scenario.name());
    all.trials.extend(fresh);
    let file = file(folder);
    fs::create_dir_all(file.parent().unwrap_or(folder))?;
    fs::write(&file, serde_json::to_string_pretty(&all)? + "\n")
        .with_context(|| format!("{} could not be written", file.display()))
}

fn file(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

fn load(folder: &Path) -> Result<Option<Trials>> {
    let file = file(folder);
    if !file.exists() {
        return Ok(None);
    }
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let trials = serde_json::from_str(&text)
        .with_context(|| format!("{} holds no trials of settings", file.display()))?;
    Ok(Some(trials))
}

/// The trial rounds that ran with default configs, as one record `SCENARIO+defaults` per scenario.
///
/// # Errors
/// The file cannot be read.
pub fn default_config_records(folder: &Path) -> Result<Vec<Record>> {
    let mut all = load(folder)?.unwrap_or_default();
    all.trials.retain(|t| t.settings == RivalSettings::Default);
    let scenarios = all.trials.chunk_by(|a, b| a.scenario == b.scenario);
    let records = scenarios.map(|trials| Record {
        scenario: format!("{}+defaults", trials[0].scenario),
        machine: all.machine.clone(),
        rounds: trials.iter().map(|t| t.round.clone()).collect(),
        ..Record::default()
    });
    Ok(records.collect())
}

/// The medians of the trials stored in `folder`, as a table; `None` if there are none.
///
/// # Errors
/// The file cannot be read.
pub fn table(folder: &Path) -> Result<Option<String>> {
    let Some(all) = load(folder)? else {
        return Ok(None);
    };
    let mut text = String::from(
        "| system | benchmark | measure | defaults | tuned | better | in use |\n\
         |---|---|---|---|---|---|---|\n",
    );
    for line in DECIDING {
        let scenario = scenarios::ALL.iter().find(|s| s.name() == line.scenario);
        let Some((side, scenario)) = side_of(&all, &line).zip(scenario) else {
            continue;
        };
        let figures = [RivalSettings::Default, RivalSettings::Tuned]
            .map(|settings| median(&all, &line, settings));
        let [Some(default), Some(tuned)] = figures else {
            continue;
        };
        let better = if goals::ratio(Better::of(line.measure), tuned, default) > 1.0 {
            RivalSettings::Tuned
        } else {
            RivalSettings::Default
        };
        let what = if line.case.is_empty() {
            measure_text(line.measure)
        } else {
            format!("{}, {}", line.case, measure_text(line.measure))
        };
        writeln!(
            text,
            "| {} | {} | {what} | {} | {} | {} | {} |",
            side.title(),
            goals::find(line.goal).map_or("", |goal| goal.title),
            figure(default),
            figure(tuned),
            better.title(),
            scenario.rival_settings().title(),
        )?;
    }
    Ok(Some(text.trim_end().to_owned()))
}

fn side_of(all: &Trials, line: &Deciding) -> Option<Side> {
    let trial = all.trials.iter().find(|t| t.scenario == line.scenario)?;
    Some(trial.round.side)
}

fn median(all: &Trials, line: &Deciding, settings: RivalSettings) -> Option<f64> {
    let of_scenario = all
        .trials
        .iter()
        .filter(|t| t.scenario == line.scenario && t.settings == settings);
    let values: Vec<f64> = of_scenario
        .flat_map(|t| &t.round.samples)
        .filter(|s| s.goal == line.goal && s.case == line.case && s.measure == line.measure)
        .map(|s| s.value)
        .collect();
    Some(Spread::of(&values)?.median)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::round;

    fn trial(settings: RivalSettings, value: f64) -> Trial {
        Trial {
            scenario: "mirror-copy".to_owned(),
            settings,
            round: round(1, Side::Mm2, "X3", measure::MB_PER_S, value),
        }
    }

    #[test]
    fn the_table_names_the_better_settings_and_those_that_ran() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(table(folder.path()).unwrap(), None);
        let all = Trials {
            machine: Machine::default(),
            trials: vec![
                trial(RivalSettings::Default, 500.0),
                trial(RivalSettings::Tuned, 400.0),
            ],
        };
        fs::create_dir_all(folder.path().join("settings")).unwrap();
        fs::write(file(folder.path()), serde_json::to_string(&all).unwrap()).unwrap();
        let text = table(folder.path()).unwrap().unwrap();
        let line = "| MirrorMaker 2 | Mirroring throughput | MB/s | 500 | 400 | defaults | tuned |";
        assert!(text.contains(line), "{text}");
    }

    #[test]
    fn everything_that_decides_is_a_goal_of_a_scenario_with_a_rival() {
        for line in DECIDING {
            let known = scenarios::ALL;
            let scenario = known.iter().find(|s| s.name() == line.scenario).unwrap();
            assert!(scenario.rival().is_some() && scenario.goals().contains(&line.goal));
            let goal = goals::find(line.goal).unwrap();
            let decides = |c: &goals::Case| c.name == line.case && c.measure == line.measure;
            assert!(goal.cases.iter().any(decides), "{line:?}");
        }
    }
}
