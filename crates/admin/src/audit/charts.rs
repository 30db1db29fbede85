//! The charts of a report, as inline SVG.

use tarn_mirror_model::timeline::{DAY_MS, HOUR_MS, MINUTE_MS, step_start};
use tarn_types::TimeMs;

use super::markup::{Html, byte_rate, duration, time_as};
use super::timeline::{Series, Status, Summary};

const LEFT: f64 = 68.0;
const RIGHT: f64 = 854.0;
const TOP: f64 = 10.0;
/// A measured 0 still has a bar, unlike a step without data.
const BAR_HEIGHT_MIN: f64 = 4.0;
const TIME_TICKS_MAX: i64 = 13;
const TIME_TICK_MINUTES: [i64; 9] = [1, 5, 15, 60, 180, 1440, 4320, 10_080, 20_160];
/// The bottom of the logarithmic axis.
const RPO_MS_MIN: i64 = 30;
const RPO_TICKS_MS: [i64; 9] = [
    100,
    1_000,
    10_000,
    MINUTE_MS,
    10 * MINUTE_MS,
    HOUR_MS,
    6 * HOUR_MS,
    DAY_MS,
    7 * DAY_MS,
];

/// The area of a chart. A level is 0 at its bottom and 1 at its top.
struct Plot<'a> {
    html: &'a mut Html,
    series: &'a Series,
    bottom: f64,
}

impl Plot<'_> {
    fn x(&self, time_ms: i64) -> f64 {
        let length_ms = (self.series.until_ms - self.series.since_ms).max(1);
        LEFT + (RIGHT - LEFT) * (time_ms - self.series.since_ms) as f64 / length_ms as f64
    }

    fn y(&self, level: f64) -> f64 {
        self.bottom - (self.bottom - TOP) * level.clamp(0.0, 1.0)
    }

    fn bar(&mut self, tag: &'static str, step: &Summary, level: f64) {
        let x = self.x(step.time_ms);
        let y = self.y(level).min(self.bottom - BAR_HEIGHT_MIN);
        // Neighbours overlap a little, or seams would show. A short step must stay visible.
        let width = (self.x(step.end_ms) - x + 0.2).max(2.0);
        let area = [
            ("x", x),
            ("y", y),
            ("width", width),
            ("height", self.bottom - y),
        ];
        self.html.shape(tag, &area, "");
    }

    fn line(&mut self, tag: &'static str, left: f64, right: f64, level: f64) {
        let y = self.y(level);
        self.html.shape(
            tag,
            &[("x1", left), ("x2", right), ("y1", y), ("y2", y)],
            "",
        );
    }

    fn grid_line(&mut self, level: f64, label: &str) {
        self.line("line class='grid'", LEFT, RIGHT, level);
        let position = [("x", LEFT - 8.0), ("y", self.y(level) + 4.0)];
        self.html.shape("text text-anchor='end'", &position, label);
    }

    /// Draws the time axis, and closes the chart.
    fn finish(mut self) {
        self.line("line class='axis'", LEFT, RIGHT, 0.0);
        let shortest_ms = (self.series.until_ms - self.series.since_ms) / TIME_TICKS_MAX;
        let mut choices = TIME_TICK_MINUTES.iter().map(|minutes| minutes * MINUTE_MS);
        let tick_ms = choices.find(|ms| *ms >= shortest_ms).unwrap_or(35 * DAY_MS);
        let first_ms = step_start(TimeMs(self.series.since_ms + tick_ms - 1), tick_ms);
        for time_ms in (first_ms..=self.series.until_ms).step_by(tick_ms as usize) {
            let x = self.x(time_ms);
            let tick = [
                ("x1", x),
                ("x2", x),
                ("y1", self.bottom),
                ("y2", self.bottom + 4.0),
            ];
            self.html.shape("line class='axis'", &tick, "");
            let format = if time_ms % DAY_MS == 0 {
                "%b %-d"
            } else {
                "%H:%M"
            };
            let position = [("x", x), ("y", self.bottom + 18.0)];
            self.html.shape(
                "text text-anchor='middle'",
                &position,
                &time_as(format, time_ms),
            );
        }
        self.html.markup("</svg>\n");
    }
}

pub(super) fn rpo(html: &mut Html, series: &Series) {
    html.markup(
        "<svg id='rpo' viewBox='0 0 880 235' role='img' aria-label='The worst RPO over time'>\
         <pattern id='hatch' width='5' height='5' patternUnits='userSpaceOnUse' \
         patternTransform='rotate(45)'><rect width='5' height='5' fill='#eef0f2'/>\
         <rect width='1.5' height='5' fill='#a5adb7'/></pattern>\n",
    );
    let steps = &series.samples;
    let values = steps
        .iter()
        .filter_map(|step| step.rpo_ms.max(step.target_ms));
    let top_ms = values.fold(MINUTE_MS, i64::max).saturating_mul(2);
    let logarithm = |ms: i64| (ms.max(RPO_MS_MIN) as f64 / RPO_MS_MIN as f64).ln();
    let level = |ms: i64| logarithm(ms) / logarithm(top_ms);
    let mut plot = Plot {
        html,
        series,
        bottom: 210.0,
    };
    for tick_ms in RPO_TICKS_MS.into_iter().filter(|ms| *ms <= top_ms) {
        plot.grid_line(level(tick_ms), &duration(tick_ms));
    }
    for step in steps {
        if step.unknown_ms > 0 {
            plot.bar("rect class='unknown'", step, 1.0);
        } else if step.inactive_ms > 0 {
            plot.bar("rect class='inactive'", step, 1.0);
        }
        let tag = match step.status {
            Status::Missed => "rect class='missed'",
            Status::Met => "rect class='met'",
            Status::Unknown | Status::Inactive => "rect class='partial'",
        };
        if let Some(rpo_ms) = step.rpo_ms {
            plot.bar(tag, step, level(rpo_ms));
        }
    }
    for run in steps.chunk_by(|earlier, later| earlier.target_ms == later.target_ms) {
        if let Some(target_ms) = run[0].target_ms {
            let left = plot.x(run[0].time_ms);
            let right = plot.x(run[run.len() - 1].end_ms);
            plot.line("line class='target'", left, right, level(target_ms));
        }
    }
    plot.finish();
    html.markup(
        "<ul class='legend'><li class='met'>Met</li><li class='missed'>Missed</li>\
         <li class='unknown'>Unknown, wholly or in part</li>\
         <li class='inactive'>No topic mirrored</li><li class='target'>Target</li></ul>\n",
    );
}

pub(super) fn throughput(html: &mut Html, series: &Series) {
    html.markup(
        "<svg id='throughput' viewBox='0 0 880 125' role='img' \
         aria-label='The throughput over time'>\n",
    );
    let rates = series
        .samples
        .iter()
        .filter_map(|step| step.bytes_per_second);
    let highest = rates.fold(10.0, f64::max);
    let magnitude = 10_f64.powf(highest.log10().floor());
    let top = (highest / magnitude).ceil() * magnitude;
    let mut plot = Plot {
        html,
        series,
        bottom: 100.0,
    };
    for level in [0.0, 0.5, 1.0] {
        plot.grid_line(level, &byte_rate(top * level));
    }
    for step in &series.samples {
        if step.unknown_ms > 0 || step.bytes_per_second.is_none() {
            plot.bar("rect class='unknown'", step, 1.0);
        }
        if let Some(rate) = step.bytes_per_second {
            plot.bar("rect class='rate'", step, rate / top);
        }
    }
    plot.finish();
}
