//! Simulates clusters of up to 100 nodes, and writes the chart for the page on sizing.
//!
//! ```text
//! cargo run --release -p quorate-sim --example scale > docs/images/scale.svg
//! ```

use quorate_sim::scale::{Figures, Options, run};

const NODES: [u64; 5] = [3, 15, 30, 60, 100];
const SHARDS_PER_NODE: u64 = 20;
const PANEL_HEIGHT: u64 = 170;

fn main() -> Result<(), String> {
    let mut all = Vec::new();
    for nodes in NODES {
        let figures =
            run(Options { nodes, shards: SHARDS_PER_NODE * nodes, workers_max: 1, seed: 1 })?;
        eprintln!("{nodes} nodes: {figures:?}");
        all.push(figures);
    }
    let height = 3 * PANEL_HEIGHT;
    println!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='380' viewBox='0 0 380 {height}' font-family='sans-serif' font-size='13'>"
    );
    println!("<rect width='100%' height='100%' fill='white'/>");
    print_panel(0, "Messages per second of an idle node", &all, |figures| {
        figures.idle_messages_per_s
    });
    print_panel(1, "Metadata in KiB", &all, |figures| figures.metadata_bytes >> 10);
    print_panel(2, "Recovery from a lost zone in ms", &all, |figures| {
        figures.recovery.as_millis() as u64
    });
    println!("</svg>");
    Ok(())
}

fn print_panel(number: u64, title: &str, all: &[Figures], value_of: fn(&Figures) -> u64) {
    let top = number * PANEL_HEIGHT;
    let axis = top + 140;
    let highest = all.iter().map(value_of).fold(1, u64::max);
    println!("<text x='12' y='{}' font-weight='bold'>{title} (simulated)</text>", top + 22);
    println!("<path d='M55 {axis}H365' stroke='#888'/><text x='12' y='{}'>nodes</text>", axis + 17);
    let mut points = Vec::new();
    for (nodes, value) in NODES.into_iter().zip(all.iter().map(value_of)) {
        let x = 55 + 3 * nodes;
        let y = axis - 88 * value / highest;
        println!(
            "<circle cx='{x}' cy='{y}' r='3' fill='#0072b2'/><text x='{x}' y='{}' text-anchor='middle'>{value}</text>",
            y - 9
        );
        println!("<text x='{x}' y='{}' text-anchor='middle'>{nodes}</text>", axis + 17);
        points.push(format!("{x},{y}"));
    }
    println!(
        "<polyline points='{}' fill='none' stroke='#0072b2' stroke-width='2'/>",
        points.join(" ")
    );
}
