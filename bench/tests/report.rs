//! The generator of docs/performance.md, and that the committed page matches the stored results.

use std::fs;
use std::path::Path;

use tarn_bench::busy::Others;
use tarn_bench::goals::measure::{MB_PER_S, PARTITIONS_HELD, SECONDS};
use tarn_bench::report::{build, render};
use tarn_bench::scenario::Sample;
use tarn_bench::scenario::Side::{self, Kafka, Tarn};
use tarn_bench::store::{Record, Round};

#[test]
fn the_committed_report_is_what_the_committed_figures_make() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let docs = repository.join("docs");
    let files = build(&repository).unwrap();
    for plot in fs::read_dir(docs.join("performance")).unwrap() {
        let path = Path::new("performance").join(plot.unwrap().file_name());
        let name = path.display();
        assert!(files.contains_key(&path), "docs/{name} is unused");
    }
    for (path, text) in files {
        let name = path.display();
        assert!(
            fs::read_to_string(docs.join(&path)).unwrap_or_default() == text,
            "docs/{name} is stale: run bin/bench.sh report and commit the result"
        );
        assert!(
            !text.contains("(no result)"),
            "docs/{name} refers to a figure that is not in bench/results"
        );
    }
}

fn record(measure: &'static str, values: &[(Side, f64)]) -> Record {
    let rounds = values.iter().map(|&(side, value)| Round {
        round: 1,
        side,
        started_unix_s: 0,
        ended_unix_s: 30,
        commit: "0123456789".to_owned(),
        scale: 1.0,
        forced: false,
        load_average: 0.0,
        others_before: Others::default(),
        others_during: Others::default(),
        replaced: false,
        remarks: Vec::new(),
        samples: vec![Sample::new("P1", "", measure, value).into()],
    });
    Record {
        scenario: "broker".to_owned(),
        rounds: rounds.collect(),
        ..Record::default()
    }
}

fn page(template: &str, record: &Record) -> String {
    let mut files = render(template, vec![record.clone()]).unwrap();
    files.remove(Path::new("performance.md")).unwrap()
}

#[test]
fn a_loss_is_bold_and_the_direction_depends_on_the_measure() {
    let values = [(Tarn, 1.0), (Kafka, 4.0)];
    assert_eq!(
        page("{{compare broker:P1::MB/s}}", &record(MB_PER_S, &values)),
        "1.00 | 4.00 | **4.0× worse**"
    );
    assert_eq!(
        page("{{compare broker:P1::s}}", &record(SECONDS, &values)),
        "1.00 | 4.00 | 4.0× better"
    );
}

#[test]
fn overlapping_ranges_are_marked() {
    let record = record(SECONDS, &[(Tarn, 1.0), (Tarn, 5.0), (Kafka, 4.5)]);
    assert_eq!(
        page("{{compare broker:P1::s}}", &record),
        "3.00 (1.00–5.00) | 4.50 | 1.5× better†"
    );
}

#[test]
fn a_missing_side_and_a_smoke_run_give_no_figure() {
    let mut record = record(SECONDS, &[(Tarn, 1.0), (Kafka, 4.0)]);
    record.rounds[1].scale = 0.1;
    assert_eq!(
        page("{{compare broker:P1::s}}", &record),
        "1.00 | (no result) | (no result)"
    );
}

#[test]
fn a_reduced_case_reports_its_real_size_and_only_the_rounds_of_that_size() {
    let mut record = record(SECONDS, &[(Tarn, 9.0), (Tarn, 2.0)]);
    let held = Sample::new("P1", "", PARTITIONS_HELD, 7900.0);
    record.rounds[1].samples.push(held.into());
    assert_eq!(
        page(
            "{{partitions broker:P1::s}}: {{value broker:P1::s}}",
            &record
        ),
        "7,900 partitions: 2.00"
    );
}

#[test]
fn a_run_names_its_commit_and_a_busy_machine() {
    let mut record = record(SECONDS, &[(Tarn, 1.0)]);
    assert!(!page("{{runs}}", &record).contains("busy"));
    record.rounds[0].others_during.percent_of_a_core = 50.0;
    for template in ["{{runs}}", "{{run broker}}"] {
        let text = page(template, &record);
        assert!(text.contains("`0123456789`"), "{text}");
        assert!(text.contains("busy machine"), "{text}");
    }
}

#[test]
fn a_plot_has_a_bar_per_side_and_a_dot_per_round() {
    let record = record(SECONDS, &[(Tarn, 1.0), (Tarn, 2.0), (Kafka, 4.0)]);
    let files = render("{{plot a\nTime = broker:P1::s}}", vec![record]).unwrap();
    assert_eq!(files[Path::new("performance.md")], "performance/a.svg");
    let svg = &files[Path::new("performance/a.svg")];
    assert_eq!(svg.matches("<rect x=").count(), 2);
    assert_eq!(svg.matches("<circle").count(), 3);
    assert!(svg.contains(">1.50<") && svg.contains(">Kafka<"), "{svg}");
}

#[test]
fn a_conditional_section_appears_once_its_scenario_has_run() {
    let template = "a\n{{if broker}}\n{{value broker:P1::s}}\n{{end}}\nb";
    let mut record = record(SECONDS, &[(Tarn, 1.0)]);
    assert_eq!(page(template, &record), "a\n1.00\nb");
    record.rounds[0].scale = 0.1;
    assert_eq!(page(template, &record), "a\nb");
}

#[test]
fn a_conditional_section_can_wait_for_one_key_of_a_scenario() {
    let template = "{{if broker:P1}}\na\n{{end}}\n{{if broker:P2}}\nb\n{{end}}\n";
    assert_eq!(page(template, &record(SECONDS, &[(Tarn, 1.0)])), "a\n");
}

#[test]
fn a_note_about_one_build_goes_when_another_build_is_measured() {
    let template = "{{if broker@0123456789}}\na\n{{end}}\n";
    let mut record = record(SECONDS, &[(Tarn, 1.0)]);
    assert_eq!(page(template, &record), "a\n");
    record.rounds[0].commit = "9876543210".to_owned();
    assert_eq!(page(template, &record), "");
}

#[test]
fn a_malformed_template_is_an_error() {
    for template in [
        "{{runs",
        "{{if broker}}\n",
        "{{end}}\n",
        "{{mean a:b::s}}",
        "{{value a:b}}",
        "{{plot a\nb}}",
    ] {
        assert!(render(template, Vec::new()).is_err(), "{template}");
    }
}
