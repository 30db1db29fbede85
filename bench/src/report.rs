//! Generates docs/performance.md and its plots from the template `bench/report.md` and the stored
//! results. The template holds the text; every measurement is a `{{directive argument}}` that is
//! expanded here. docs/development/benchmarking.md lists the directives.

mod figure;
mod plot;
mod runs;
mod svg;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::figure::Figure;
use crate::settings;
use crate::store::{Record, Store};

/// The generated files, by their path below `docs`.
pub type Files = BTreeMap<PathBuf, String>;

/// Regenerates the page and its plots in `repository`.
///
/// # Errors
/// The template or a result is unreadable or malformed, or a file cannot be written.
pub fn write(repository: &Path) -> Result<()> {
    for (path, text) in build(repository)? {
        let file = repository.join("docs").join(path);
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

/// Generates the files from the template and the results in `repository`.
///
/// # Errors
/// The template or a result is unreadable or malformed.
pub fn build(repository: &Path) -> Result<Files> {
    let template = repository.join("bench/report.md");
    let template = fs::read_to_string(&template)
        .with_context(|| format!("cannot read {}", template.display()))?;
    let results = repository.join("bench/results");
    let mut records = Store::at(&results).load_all()?;
    if template.contains("+defaults:") {
        records.extend(settings::default_config_records(&results)?);
    }
    render(&template, records)
}

/// Expands the directives of `template` from `records`.
///
/// # Errors
/// A directive is malformed.
pub fn render(template: &str, mut records: Vec<Record>) -> Result<Files> {
    for record in &mut records {
        // Smoke runs are never published.
        record.rounds.retain(|round| round.scale == 1.0);
    }
    let mut files = Files::new();
    let page = expand_all(template, &records, &mut files)?;
    files.insert(PathBuf::from("performance.md"), page);
    Ok(files)
}

fn expand_all(template: &str, records: &[Record], files: &mut Files) -> Result<String> {
    let mut page = String::new();
    let mut rest = template;
    while let Some((text, tail)) = rest.split_once("{{") {
        let (directive, tail) = tail
            .split_once("}}")
            .context("unclosed {{ in the template")?;
        if let Some(condition) = directive.strip_prefix("if ") {
            let (section, tail) = tail
                .strip_prefix('\n')
                .and_then(|tail| tail.split_once("{{end}}\n"))
                .context("{{if}} and its {{end}} must each end a line")?;
            page.push_str(text);
            if records.iter().any(|it| has_results(it, condition)) {
                page.push_str(&expand_all(section, records, files)?);
            }
            rest = tail;
            continue;
        }
        let expanded = expand(directive, records, files)
            .with_context(|| format!("invalid directive {directive:?} in the template"))?;
        page.push_str(text);
        page.push_str(&expanded);
        rest = tail;
    }
    page.push_str(rest);
    Ok(page)
}

/// `condition` is `SCENARIO`, `SCENARIO:KEY` or `SCENARIO@COMMIT`.
fn has_results(record: &Record, condition: &str) -> bool {
    if let Some((scenario, commit)) = condition.split_once('@') {
        return record.scenario == scenario && record.counted().any(|it| it.commit == commit);
    }
    match condition.split_once(':') {
        Some((scenario, key)) => record.scenario == scenario && !record.cases(key).is_empty(),
        None => record.scenario == condition && !record.rounds.is_empty(),
    }
}

fn expand(directive: &str, records: &[Record], files: &mut Files) -> Result<String> {
    let (name, argument) = directive.split_once(' ').unwrap_or((directive, ""));
    let figure = || Figure::find(records, argument);
    Ok(match name {
        "compare" => figure()?.comparison(),
        "value" => figure()?.value(),
        "partitions" => figure()?.partitions(),
        "run" => runs::summary(records, argument),
        "runs" => runs::table(records),
        "plot" => {
            let mut lines = argument.lines();
            let path = format!("performance/{}.svg", lines.next().unwrap_or_default());
            let panels = lines.map(|line| {
                let (title, address) = line.split_once(" = ").context("expected TITLE = FIGURE")?;
                Ok((title.trim(), Figure::find(records, address)?))
            });
            let panels = panels.collect::<Result<Vec<_>>>()?;
            files.insert(PathBuf::from(&path), plot::draw(&panels));
            path
        }
        _ => bail!("unknown directive"),
    })
}
