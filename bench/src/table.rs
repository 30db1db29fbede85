//! The results of a scenario as a table for the terminal, with verdicts against the targets.

use std::fmt::Write as _;

use crate::goals::{self, Better, Case, Verdict, measure};
use crate::scenario::Side;
use crate::stats::{Spread, figure};
use crate::store::Record;

/// One figure of a goal: both sides, and how it came out.
#[derive(Clone, Debug)]
pub struct Line {
    /// The case of the goal.
    pub case: String,
    /// What is counted, with its unit.
    pub measure: String,
    /// Tarn's rounds.
    pub own: Option<Spread>,
    /// The rival's.
    pub rival: Option<Spread>,
    /// How many times better Tarn is; `None` without a rival or without knowing which way is
    /// better.
    pub ratio: Option<f64>,
    /// `None`: shown without a target.
    pub verdict: Option<Verdict>,
}

/// The figures of a goal: those with targets first, whether measured or not, then what else was
/// measured.
#[must_use]
pub fn lines(record: Option<&Record>, id: &str) -> Vec<Line> {
    let cases = goals::find(id).map_or_else(Vec::new, |goal| goal.cases);
    let mut lines: Vec<Line> = cases
        .iter()
        .map(|case| with_target(record, id, case))
        .collect();
    let measured = record.map_or_else(Vec::new, |record| record.cases(id));
    for (case, measure) in measured {
        if cases.iter().any(|c| c.name == case && c.measure == measure) {
            continue;
        }
        // What shares its measure with a target is better in the same direction.
        let better = cases
            .iter()
            .find(|case| case.measure == measure)
            .map(|case| Better::of(case.measure));
        lines.push(line(record, id, (&case, &measure), better));
    }
    lines
}

/// Whether every target of the record's goals was measured and met.
#[must_use]
pub fn meets_targets(record: &Record) -> bool {
    let all = record.goals.iter().flat_map(|id| lines(Some(record), id));
    all.filter_map(|line| line.verdict)
        .all(|verdict| verdict >= Verdict::Met)
}

fn with_target(record: Option<&Record>, id: &str, case: &Case) -> Line {
    let better = Better::of(case.measure);
    let mut line = line(record, id, (case.name, case.measure), Some(better));
    let held = record.and_then(|it| it.spread(Side::Tarn, id, case.name, measure::PARTITIONS_HELD));
    if let Some(held) = held {
        // The target is for the nominal size, so a smaller run gets no verdict.
        line.case = format!("{} (only {} ran)", case.name, figure(held.median));
        return line;
    }
    let median = |spread: Option<Spread>| spread.map(|s| s.median);
    line.verdict = Some(case.verdict(median(line.own), median(line.rival)));
    line
}

fn line(
    record: Option<&Record>,
    id: &str,
    (case, measure): (&str, &str),
    better: Option<Better>,
) -> Line {
    let spread = |side| record.and_then(|record| record.spread(side, id, case, measure));
    let own = spread(Side::Tarn);
    let rival = [Side::Kafka, Side::Mm2].into_iter().find_map(spread);
    let ratio = match (better, own, rival) {
        (Some(better), Some(own), Some(rival)) => {
            Some(goals::ratio(better, own.median, rival.median))
        }
        _ => None,
    };
    Line {
        case: case.to_owned(),
        measure: measure.to_owned(),
        own,
        rival,
        ratio,
        verdict: None,
    }
}

/// A spread as "0.61 (0.58–0.70)"; "–" when there is none.
#[must_use]
pub fn spread_text(spread: Option<Spread>) -> String {
    spread.map_or_else(
        || "–".to_owned(),
        |s| match s.count {
            1 => figure(s.median),
            _ => format!("{} ({}–{})", figure(s.median), figure(s.min), figure(s.max)),
        },
    )
}

/// The table of one record.
#[must_use]
pub fn text(record: &Record) -> String {
    let row = |[case, measure, own, other, ratio, target]: [&str; 6]| {
        format!("  {case:<38} {measure:<30} {own:<26} {other:<26} {ratio:>8}  {target}\n")
    };
    let others = record.sides().into_iter().filter(|it| *it != Side::Tarn);
    let other = &Vec::from_iter(others.map(Side::title)).join(" or ");
    let mut text = format!("\n{}\n", record.scenario);
    text.push_str(&row(["case", "measure", "Tarn", other, "ratio", "target"]));
    for id in &record.goals {
        if let Some(goal) = goals::find(id) {
            writeln!(text, "{}", goal.title).ok();
        }
        for line in lines(Some(record), id) {
            let ratio = line.ratio.map(|ratio| format!("{}×", figure(ratio)));
            text.push_str(&row([
                &line.case,
                &measure_text(&line.measure),
                &spread_text(line.own),
                &spread_text(line.rival),
                &ratio.unwrap_or_default(),
                line.verdict.map_or("", Verdict::word),
            ]));
        }
    }
    text
}

/// A measure as it is printed. The stored names are keys of the results and cannot change.
#[must_use]
pub fn measure_text(measure: &str) -> String {
    measure.replace("processor", "CPU")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::round;

    #[test]
    fn a_line_compares_medians_and_names_the_verdict() {
        let of =
            |number, side, value| round(number, side, "P14", measure::PROCESSOR_S_PER_GB, value);
        let record = Record {
            goals: vec!["P14".to_owned()],
            rounds: vec![
                of(1, Side::Tarn, 0.5),
                of(1, Side::Kafka, 4.2),
                of(2, Side::Kafka, 4.0),
                of(2, Side::Tarn, 0.7),
            ],
            ..Record::default()
        };
        let line = lines(Some(&record), "P14").remove(0);
        assert!((line.ratio.unwrap() - 4.1 / 0.6).abs() < 1e-9);
        assert_eq!(line.verdict, Some(Verdict::Stretch));
        assert!(text(&record).contains("0.600 (0.500–0.700)"));
    }

    #[test]
    fn a_check_fails_for_a_missed_target_and_for_a_missing_figure() {
        let record = |counts: &[f64]| {
            let counted = |count: &f64| round(1, Side::Tarn, "I1", measure::INSTRUCTIONS, *count);
            Record {
                goals: vec!["I1".to_owned()],
                rounds: counts.iter().map(counted).collect(),
                ..Record::default()
            }
        };
        assert!(meets_targets(&record(&[1_000.0])));
        assert!(!meets_targets(&record(&[1_000_000.0])));
        assert!(!meets_targets(&record(&[])));
    }

    #[test]
    fn a_goal_that_was_not_measured_says_so() {
        let lines = lines(None, "X11");
        assert_eq!(lines.len(), 2);
        assert!(
            lines
                .iter()
                .all(|line| line.verdict == Some(Verdict::NotMeasured))
        );
    }

    #[test]
    fn a_run_below_the_nominal_size_gets_no_verdict() {
        let mut run = round(1, Side::Tarn, "X11", measure::SECONDS, 2.0);
        let held = round(1, Side::Tarn, "X11", measure::PARTITIONS_HELD, 7900.0);
        run.samples.extend(held.samples);
        for sample in &mut run.samples {
            sample.case = "10,000 partitions".to_owned();
        }
        let record = Record {
            rounds: vec![run],
            ..Record::default()
        };
        let line = lines(Some(&record), "X11").remove(1);
        assert_eq!(line.case, "10,000 partitions (only 7,900 ran)");
        assert_eq!(line.verdict, None);
    }
}
