//! A chart of latency over time, as SVG.

use super::meter::Second;
use crate::svg::Svg;

const WIDTH: f64 = 960.0;
const HEIGHT: f64 = 400.0;
const MARGIN: f64 = 60.0;
/// The range of the logarithmic axis, in microseconds.
const RANGE_US: (f64, f64) = (100.0, 10_000_000.0);

/// A line in the chart.
struct Line {
    name: &'static str,
    color: &'static str,
    of: fn(&Second) -> u64,
}

const LINES: [Line; 3] = [
    Line { name: "updates, p99", color: "#c0392b", of: |second| second.updates_us[1] },
    Line { name: "updates, p50", color: "#e59866", of: |second| second.updates_us[0] },
    Line { name: "reads, p99", color: "#2471a3", of: |second| second.reads_us[1] },
];

fn x(second: f64, seconds: usize) -> f64 {
    MARGIN + (WIDTH - 2.0 * MARGIN) * second / (seconds as f64).max(1.0)
}

fn y(us: f64) -> f64 {
    let low = RANGE_US.0.log10();
    let high = RANGE_US.1.log10();
    let part = (us.clamp(RANGE_US.0, RANGE_US.1).log10() - low) / (high - low);
    HEIGHT - MARGIN - (HEIGHT - 2.0 * MARGIN) * part
}

/// Draws the seconds. `events` have their time in seconds from the start.
pub(super) fn draw(title: &str, seconds: &[Second], events: &[(f64, String)]) -> String {
    let mut svg = Svg::new(WIDTH, HEIGHT);
    let bottom = HEIGHT - MARGIN;
    svg.text((MARGIN, 24.0), "font-size=\"16\"", title);
    for (us, label) in [
        (1e2, "0.1 ms"),
        (1e3, "1 ms"),
        (1e4, "10 ms"),
        (1e5, "100 ms"),
        (1e6, "1 s"),
        (1e7, "10 s"),
    ] {
        svg.grid_line(MARGIN, WIDTH - MARGIN, y(us), label);
    }
    for second in (0..=seconds.len()).step_by((seconds.len() / 10).max(1)) {
        let at = x(second as f64, seconds.len());
        svg.text((at, bottom + 18.0), "text-anchor=\"middle\"", format_args!("{second} s"));
    }
    for (at, what) in events {
        let at = x(*at, seconds.len());
        svg.moment(at, MARGIN, bottom);
        svg.text((at + 4.0, MARGIN + 12.0), "", what);
    }
    for (position, Line { name, color, of }) in LINES.iter().enumerate() {
        let points = seconds.iter().enumerate().filter(|(_, second)| of(second) > 0);
        let points =
            points.map(|(at, second)| (x(at as f64 + 0.5, seconds.len()), y(of(second) as f64)));
        svg.curve(points, color);
        let at = MARGIN + 260.0 * position as f64;
        svg.text((at, HEIGHT - 12.0), &format!("fill=\"{color}\""), name);
    }
    svg.finish()
}

#[cfg(test)]
mod tests {
    use super::Second;

    #[test]
    fn slower_is_higher_and_nothing_is_left_out() {
        assert!(super::y(1e6) < super::y(1e3));
        let second =
            Second { updates: 10, updates_us: [900, 2_000], reads: 5, reads_us: [100, 300] };
        let svg =
            super::draw("t", &[second, Second::default()], &[(1.0, "n1 is killed".to_owned())]);
        assert_eq!(svg.matches("<polyline").count(), 3);
        assert!(svg.contains("n1 is killed") && svg.ends_with("</svg>\n"));
    }
}
