//! Shows a history and its report as an HTML page.
//!
//! **Idea.** The page is a single file. Results and explanations are also included as text, for
//! browsers without scripts. The script draws everything else.

mod data;

use crate::history::{History, Order};
use crate::level::Level;
use crate::verdict::{Refutation, Report, Verdict, VerdictKind, Witness};
use data::Page;
use quorate_page::{PageFile, escape_html};
use std::fmt::Write;

pub use data::MAX_DRAWN;

const STYLE: &str = include_str!("page.css");
const PROGRAM: &str =
    concat!(include_str!("page.js"), include_str!("drawing.js"), include_str!("pointing.js"));
/// A self-contained page. If the history has more than [`MAX_DRAWN`] operations, the page shows
/// those that the violations name and their neighbors, and says so.
pub fn html(history: &History, report: &Report, title: &str) -> String {
    let page = Page::of(history, report);
    let mut out = format!("<header>\n<h1>{}</h1>\n", escape_html(title));
    statistics(&mut out, history, report);
    levels(&mut out, report, &page);
    if page.ops.len() < history.ops.len() {
        let drawn = page.ops.len();
        let all = history.ops.len();
        let _ = writeln!(
            out,
            "<p class=\"note\">This page shows {drawn} of {all} operations: those that the violations name, and the ones around \
             them.</p>"
        );
    }
    if history.order == Order::Sessions {
        out.push_str(
            "<p class=\"note\">This history orders operations only within sessions: positions of bars in different rows cannot \
             be compared.</p>\n",
        );
    }
    out.push_str(BODY_TOP);
    out.push_str("<noscript>\n");
    for view in &page.views {
        let name = escape_html(&view.name);
        let text = escape_html(&view.text);
        let _ = writeln!(out, "<section class=\"card\"><h2>{name}</h2><pre>{text}</pre></section>");
    }
    out.push_str("</noscript>\n</main>\n");
    PageFile { title, style: STYLE, body: &out, program: PROGRAM }.html(&page)
}

const BODY_TOP: &str = r#"</header>
<main>
<div class="bar">
<label id="view-label">Explain <select id="view"></select></label>
<label id="scope-label" hidden>Order of <select id="scope"></select></label>
<label id="only-label" hidden><input type="checkbox" id="only"> only relevant operations</label>
<span><button id="fit" title="Key: 0">Fit all</button>
<button id="near" title="Key: v">Fit relevant operations</button>
<button id="closer" title="Key: +" aria-label="Zoom in">+</button>
<button id="farther" title="Key: -" aria-label="Zoom out">−</button></span>
</div>
<div class="drawing">
<div class="time" id="time">
<canvas id="head" height="24"></canvas>
<div id="scroll"><canvas id="lines" tabindex="0" role="application" aria-describedby="keys"
 aria-label="Operations on time lines. Arrow keys move from one to the next; details of the selected one are below."></canvas></div>
</div>
<div id="circle" hidden></div>
</div>
<div class="legend" id="keys"><span class="l-ok">happened</span><span class="l-info">outcome unknown</span>
<span class="l-fail">did not happen</span><span class="l-fault">fault</span>
<div>wheel zooms, dragging pans, a click selects; <kbd>←</kbd> <kbd>→</kbd> <kbd>↑</kbd> <kbd>↓</kbd> next operation,
<kbd>+</kbd> <kbd>-</kbd> zoom, <kbd>0</kbd> all, <kbd>v</kbd> relevant operations, <kbd>Esc</kbd> none</div></div>
<div class="below">
<section class="card"><h2>Why</h2><pre id="why"></pre></section>
<section class="card" id="detail"><h2>Selected operation</h2><div id="chosen" aria-live="polite"></div><ul id="ops"></ul></section>
</div>
<div id="tip" role="tooltip" hidden></div>
"#;

fn statistics(out: &mut String, history: &History, report: &Report) {
    let ops = history.ops.len();
    let processes = history.processes.len();
    let model = escape_html(report.model);
    let _ =
        write!(out, "<p class=\"facts\"><b>{model}</b> · {ops} operations · {processes} processes");
    for (name, figure) in &report.statistics {
        let _ = write!(out, " · {} {}", escape_html(name), escape_html(figure));
    }
    let strongest: Vec<&str> = strongest(report).into_iter().map(Level::name).collect();
    let strongest = if strongest.is_empty() { "none".to_owned() } else { strongest.join(", ") };
    let _ = writeln!(out, " · strongest level that held: <b>{strongest}</b></p>");
}

/// The levels that hold and are not implied by another level that holds.
fn strongest(report: &Report) -> Vec<Level> {
    let levels = report.levels.iter().filter(|(_, verdict)| verdict.kind() == VerdictKind::Holds);
    let holds: Vec<Level> = levels.map(|(level, _)| *level).collect();
    let is_top =
        |level: &Level| holds.iter().all(|other| other == level || !other.is_at_least(*level));
    holds.iter().copied().filter(is_top).collect()
}

fn levels(out: &mut String, report: &Report, page: &Page) {
    out.push_str("<ul class=\"levels\" aria-label=\"Verdicts, strongest level first\">\n");
    for ((level, verdict), view) in report.levels.iter().zip(&page.level_views) {
        let verdict_kind = verdict.kind();
        let why = match verdict {
            Verdict::Holds(Witness::Orders(_) | Witness::Views(_)) => String::new(),
            Verdict::Holds(Witness::Argument(why)) => (*why).to_owned(),
            Verdict::Holds(Witness::Implied(by)) => format!("{by} holds"),
            Verdict::Violated(violation) => match violation.refutation {
                Refutation::Implied(by) => format!("{by} is violated"),
                _ => violation.anomaly.to_owned(),
            },
            Verdict::Unknown(unknown) => unknown.to_string(),
        };
        let why = escape_html(&why);
        let text = format!("<span>{level}</span> <b>{verdict_kind}</b>");
        // A result that follows from another level opens the explanation of that level. It is not
        // the initial view.
        let own = if is_own(verdict) { "data-own" } else { "data-of" };
        let _ = match view {
            Some(view) => writeln!(
                out,
                "<li><button class=\"level {verdict_kind}\" type=\"button\" data-view=\"{view}\" {own}=\"{view}\" title=\"{why}\">{text}</button></li>"
            ),
            None => {
                writeln!(
                    out,
                    "<li><span class=\"level {verdict_kind}\" title=\"{why}\">{text}</span></li>"
                )
            }
        };
    }
    out.push_str("</ul>\n");
}

fn is_own(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Holds(witness) => !matches!(witness, Witness::Implied(_)),
        Verdict::Violated(violation) => !matches!(violation.refutation, Refutation::Implied(_)),
        Verdict::Unknown(_) => true,
    }
}
