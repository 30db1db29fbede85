//! Bar charts: one panel per figure, one bar per system at its median, one dot per round.
//!
//! Drawn without a plotting crate because a test compares the committed plots byte for byte, and
//! any upgrade of such a crate would change all of them.

use super::figure::{Figure, MISSING};
use super::svg::{Anchor, Canvas};
use crate::goals::Better;
use crate::scenario::Side;
use crate::stats::{Spread, figure};

const COLUMNS: usize = 2;
const MARGIN: f64 = 16.0;
const PANEL_WIDTH: f64 = 380.0;
const PANEL_HEIGHT: f64 = 108.0;
const TITLE_HEIGHT: f64 = 38.0;
const NAME_WIDTH: f64 = 88.0;
const MEDIAN_WIDTH: f64 = 52.0;
/// Length that the largest value of a panel is scaled to.
const BAR_LENGTH: f64 = 210.0;
const BAR_HEIGHT: f64 = 20.0;
const BAR_PITCH: f64 = 26.0;

/// Draws titled figures as an SVG document.
pub(super) fn draw(panels: &[(&str, Figure)]) -> String {
    let rows = panels.len().div_ceil(COLUMNS);
    let mut canvas = Canvas::new(
        MARGIN + PANEL_WIDTH * COLUMNS as f64,
        MARGIN + PANEL_HEIGHT * rows as f64,
    );
    for (at, (title, figure)) in panels.iter().enumerate() {
        let x = MARGIN + PANEL_WIDTH * (at % COLUMNS) as f64;
        let y = MARGIN + PANEL_HEIGHT * (at / COLUMNS) as f64;
        panel(&mut canvas, (x, y), title, figure);
    }
    canvas.finish()
}

fn panel(canvas: &mut Canvas, (x, y): (f64, f64), title: &str, data: &Figure) {
    let hint = match data.better {
        _ if data.sides.is_empty() => MISSING,
        Better::Less => "lower is better",
        Better::More => "higher is better",
    };
    canvas.text((x, y + 10.0), Anchor::Title, title);
    canvas.text((x, y + 26.0), Anchor::Start, hint);
    let values = data.sides.iter().flat_map(|(_, values)| values);
    let largest = values.copied().fold(f64::MIN_POSITIVE, f64::max);
    let left = x + NAME_WIDTH + MEDIAN_WIDTH;
    let length = |value: f64| BAR_LENGTH * value / largest;
    for (at, (side, values)) in data.sides.iter().enumerate() {
        let Some(spread) = Spread::of(values) else {
            continue;
        };
        let top = y + TITLE_HEIGHT + BAR_PITCH * at as f64;
        let baseline = top + BAR_HEIGHT / 2.0 + 4.0;
        canvas.text((x, baseline), Anchor::Start, side.title());
        canvas.text((left - 6.0, baseline), Anchor::End, &figure(spread.median));
        let size = (length(spread.median), BAR_HEIGHT);
        canvas.bar((left, top), size, color(*side));
        for (round, value) in values.iter().enumerate() {
            let offset = BAR_HEIGHT * (round as f64 + 0.5) / values.len() as f64;
            canvas.dot((left + length(*value), top + offset));
        }
    }
}

fn color(side: Side) -> &'static str {
    match side {
        Side::Tarn => "#4c9bd4",
        Side::Kafka | Side::Mm2 => "#e5a361",
    }
}
