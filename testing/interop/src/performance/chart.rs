//! Draws one metric of a section as SVG: one panel for each load, with one bar for each server. The
//! panels are in one column, so that a phone shows their text in nearly full size.

use super::results::{Results, THROUGHPUT, readable};

/// People with color blindness can tell these apart.
const COLORS: [&str; 4] = ["#0072b2", "#e69f00", "#cc79a7", "#009e73"];
const WIDTH: f64 = 380.0;
const MARGIN: f64 = 12.0;
const TOP: f64 = 50.0;
const ROW_HEIGHT: f64 = 20.0;
const NAME_WIDTH: f64 = 78.0;
const BAR_WIDTH: f64 = 215.0;

/// The chart. A bar shows the median, and a thin line the range of all rounds.
pub fn svg(results: &Results, section: &str, metric: &str) -> String {
    let loads = results.loads(section);
    let servers = results.servers(section);
    let panel_height = ROW_HEIGHT * (servers.len() + 2) as f64;
    let height = TOP + panel_height * loads.len() as f64;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    let better = if metric == THROUGHPUT { "more" } else { "less" };
    svg += &text(MARGIN, 20.0, "start", &format!("{metric} ({better} is better)"));
    svg += &text(MARGIN, 37.0, "start", "each panel has its own scale");
    for (at, load) in loads.iter().enumerate() {
        let top = TOP + panel_height * at as f64 + 14.0;
        svg += &format!(
            "<text x=\"{MARGIN}\" y=\"{top}\" font-weight=\"bold\">{}</text>\n",
            load.replace('`', "")
        );
        let summary = |server| results.summary([section, load, server, metric]);
        let highest =
            servers.iter().filter_map(|server| Some(summary(server)?.max)).fold(1e-9, f64::max);
        let x = |value: f64| MARGIN + NAME_WIDTH + BAR_WIDTH * value.max(0.0) / highest;
        for (row, (server, color)) in servers.iter().zip(COLORS).enumerate() {
            let Some(summary) = summary(server) else { continue };
            let y = top + ROW_HEIGHT * (row + 1) as f64 - 3.0;
            svg += &text(x(0.0) - 6.0, y + 4.5, "end", server);
            svg += &line(
                [(x(0.0), y), (x(summary.median), y)],
                &format!("stroke=\"{color}\" stroke-width=\"14\""),
            );
            svg += &line(
                [(x(summary.min), y), (x(summary.max), y)],
                "stroke=\"#222\" stroke-width=\"1.5\"",
            );
            svg += &text(x(summary.max) + 6.0, y + 4.5, "start", &readable(summary.median));
        }
    }
    svg + "</svg>\n"
}

fn line(points: impl IntoIterator<Item = (f64, f64)>, style: &str) -> String {
    let points: Vec<String> = points.into_iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    format!("<polyline points=\"{}\" fill=\"none\" {style}/>\n", points.join(" "))
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!(
        "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" fill=\"#555\">{text}</text>\n"
    )
}
