//! `quorate demo orders --html FILE`: every order with what happened to it.

use super::{Ended, took_ms};
use crate::svg::Svg;
use quorate_command::output::grouped;
use quorate_page::escape_html;
use quorate_saga::{Saga, Status};
use std::cmp::Reverse;
use std::fmt::Write;

/// The corners of the chart.
const LEFT: f64 = 60.0;
const RIGHT: f64 = 880.0;
const TOP: f64 = 20.0;
const BOTTOM: f64 = 260.0;
/// Its vertical axis is logarithmic.
const TIMES_MS: [(u64, &str); 6] = [
    (1, "1 ms"),
    (10, "10 ms"),
    (100, "100 ms"),
    (1_000, "1 s"),
    (10_000, "10 s"),
    (100_000, "100 s"),
];
const STYLE: &str = "body{font:15px sans-serif;max-width:900px;margin:2em auto}summary{cursor:pointer}\
                     table:target{background:#ffc}td{padding:0 1em 0 0}td:first-child{text-align:right}";

/// How an order ended, and the color of its dot.
fn outcome(saga: &Saga) -> (&'static str, &'static str) {
    match (saga.status == Status::Completed, saga.was_taken_over()) {
        (true, false) => ("confirmed", "#2a7"),
        (true, true) => ("confirmed; another node had taken over", "#06c"),
        (false, false) => ("rolled back", "#d70"),
        (false, true) => ("rolled back; another node had taken over", "#a0a"),
    }
}

/// The whole page.
pub(super) fn page(ended: &Ended) -> String {
    let mut sagas: Vec<&Saga> = ended.sagas.values().collect();
    let mut page = format!(
        "<!doctype html>\n<meta charset=\"utf-8\">\n<title>Orders</title>\n<style>{STYLE}</style>\n<h1>{} orders, none half \
         done</h1>\n<p>Each dot is an order: when it was placed, and how long it took. Click it to see what happened.</p>\n",
        grouped(sagas.len() as u64)
    );
    page += &chart(&sagas, &ended.faults);
    for color in ["#2a7", "#06c", "#d70", "#a0a"] {
        let mut alike = sagas.iter().filter(|saga| outcome(saga).1 == color);
        let name = |saga| outcome(saga).0;
        if let Some(name) = alike.next().map(|saga| name(saga)) {
            let count = grouped(alike.count() as u64 + 1);
            write!(page, "<span style=\"color:{color}\">●</span> {count} {name} &nbsp; ")
                .expect(INFALLIBLE);
        }
    }
    page += "<h2>All orders, the slowest first</h2>\n";
    sagas.sort_by_key(|saga| Reverse(took_ms(saga)));
    sagas.into_iter().for_each(|saga| add_order(&mut page, saga));
    page
}

const INFALLIBLE: &str = "a string takes everything";

fn add_order(page: &mut String, saga: &Saga) {
    let id = escape_html(&saga.id);
    let took = grouped(took_ms(saga));
    writeln!(
        page,
        "<details><summary>{id}: {took} ms, {}</summary><table id=\"{id}\">",
        outcome(saga).0
    )
    .expect(INFALLIBLE);
    for moment in saga.timeline() {
        let after = grouped(moment.after_ms);
        let text = escape_html(&moment.text);
        writeln!(page, "<tr><td>{after} ms<td>{text}").expect(INFALLIBLE);
    }
    page.push_str("</table></details>\n");
}

/// `faults` have their Unix times in milliseconds.
fn chart(sagas: &[&Saga], faults: &[(u64, &str)]) -> String {
    let mut svg = Svg::new(RIGHT + 20.0, BOTTOM + 20.0 + 16.0 * faults.len() as f64);
    let created = || sagas.iter().map(|saga| saga.created_at_ms);
    let first = created().min().unwrap_or(0);
    let last = created().max().unwrap_or(0);
    let x = |at_ms: u64| {
        let share = at_ms.saturating_sub(first) as f64 / (last - first).max(1) as f64;
        LEFT + (RIGHT - LEFT) * share.min(1.0)
    };
    let y = |time_ms: u64| BOTTOM - (BOTTOM - TOP) * (time_ms.max(1) as f64).log10().min(5.0) / 5.0;
    for (time_ms, label) in TIMES_MS {
        svg.grid_line(LEFT, RIGHT, y(time_ms), label);
    }
    for (row, (at_ms, text)) in faults.iter().enumerate() {
        let bottom = BOTTOM + 16.0 * (row as f64 + 1.0);
        svg.moment(x(*at_ms), TOP, bottom);
        let anchor = if x(*at_ms) > RIGHT / 2.0 { "text-anchor=\"end\"" } else { "" };
        let shift = if anchor.is_empty() { 4.0 } else { -4.0 };
        svg.text((x(*at_ms) + shift, bottom), anchor, text);
    }
    for saga in sagas {
        let place = (x(saga.created_at_ms), y(took_ms(saga)));
        svg.link(&format!("#{}", escape_html(&saga.id)), |svg| svg.dot(place, outcome(saga).1));
    }
    svg.finish()
}
