//! The chart: what users got from both shops, and what the database had to do for it.

use super::{Phases, Second};
use crate::svg::Svg;

const WIDTH: f64 = 960.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 70.0;
const PANEL_HEIGHT: f64 = 170.0;
const GAP: f64 = 50.0;
const COLORS: [&str; 2] = ["#c0392b", "#1e8449"];
const NAMES: [&str; 2] = ["without policies", "with policies"];

/// A measure, drawn over time for both shops.
struct Panel {
    title: &'static str,
    unit: &'static str,
    value: fn(&Second) -> f64,
}

const PANELS: [Panel; 2] = [
    Panel {
        title: "requests that were served in time",
        unit: " %",
        value: |second| 100.0 * second.served as f64 / second.requests.max(1) as f64,
    },
    Panel {
        title: "database queries for each request",
        unit: "",
        value: |second| second.queries as f64 / second.requests.max(1) as f64,
    },
];

/// Draws the seconds of the shops without and with policies as SVG.
pub(super) fn draw(shops: [&[Second]; 2], phases: &Phases) -> String {
    let height = TOP + PANELS.len() as f64 * (PANEL_HEIGHT + GAP);
    let x = |second: f64| LEFT + (WIDTH - LEFT - RIGHT) * second / phases.end as f64;
    let slow = x(phases.slow as f64);
    let repaired = x(phases.repaired as f64);
    let mut svg = Svg::new(WIDTH, height);
    svg.rect((slow, 34.0), repaired - slow, height - 60.0, "#f4f4f4");
    svg.text((slow + 6.0, 48.0), "fill=\"#555\"", "one query is slow");
    svg.text((20.0, 22.0), "font-size=\"16\"", "One slow query, and what it does to six services");
    for (shop, (name, color)) in NAMES.iter().zip(COLORS).enumerate() {
        let style = format!("fill=\"{color}\" font-weight=\"bold\"");
        svg.text((WIDTH - 270.0 + 130.0 * shop as f64, 22.0), &style, name);
    }
    for (number, Panel { title, unit, value }) in PANELS.iter().enumerate() {
        let top = TOP + number as f64 * (PANEL_HEIGHT + GAP);
        let highest =
            shops.iter().flat_map(|seconds| seconds.iter().map(value)).fold(1.0, f64::max).ceil();
        let y = |value: f64| top + PANEL_HEIGHT * (1.0 - value / highest);
        svg.text((LEFT, top - 8.0), "font-weight=\"bold\"", title);
        for value in [0.0, 0.5, 1.0].map(|part| highest * part) {
            svg.grid_line(LEFT, WIDTH - RIGHT, y(value), format_args!("{value}{unit}"));
        }
        for (seconds, color) in shops.iter().zip(COLORS) {
            let points = seconds.iter().enumerate();
            svg.curve(points.map(|(at, second)| (x(at as f64 + 0.5), y(value(second)))), color);
        }
    }
    for second in (0..=phases.end).step_by(2) {
        let style = "text-anchor=\"middle\" fill=\"#555\"";
        svg.text((x(second as f64), height - 10.0), style, format_args!("{second} s"));
    }
    svg.finish()
}

#[cfg(test)]
mod tests {
    use super::super::{PHASES, Second};
    use super::draw;

    #[test]
    fn both_shops_are_in_both_panels() {
        let second = |served| Second { requests: 10, served, queries: 30, wasted: 0 };
        let svg = draw([&[second(0)], &[second(10)]], &PHASES);
        assert_eq!(svg.matches("<polyline").count(), 4);
        // 0 % is at the bottom of the panel, and 100 % at its top.
        assert!(svg.contains(",240.0\"") && svg.contains(",70.0\""), "{svg}");
    }
}
