//! Shows a run as an HTML page.
//!
//! **Idea:** the page is a single file. It shows the violation as text, and a timeline with one
//! track for each node and client.

mod data;

use crate::explain::{liars, text};
use crate::trace::Explanation;
use data::Page;
use quorate_page::{PageFile, escape_html};
use std::fmt::Write;

pub use data::MAX_DRAWN;

const STYLE: &str = include_str!("page.css");
const BODY: &str = include_str!("body.html");
const PROGRAM: &str = concat!(
    include_str!("model.js"),
    include_str!("draw.js"),
    include_str!("marks.js"),
    include_str!("view.js"),
    include_str!("list.js")
);
/// A self-contained page with a space–time diagram of the run. If the run has more than
/// [`MAX_DRAWN`] events, the page omits the earliest messages and says so.
#[must_use]
pub fn html(story: &Explanation<'_>) -> String {
    let page = Page::of(story);
    let title = match story.violation {
        Some(violation) => {
            format!("Broken: {}", violation.invariant.guarantee_in(story.scenario.protocol))
        }
        None => "No violation found".to_owned(),
    };
    let mut out = String::new();
    header(&mut out, story, &escape_html(&title), page.left_out);
    out.push_str(BODY);
    let _ = writeln!(out, "<noscript><pre>{}</pre></noscript>", escape_html(&text(story)));
    PageFile { title: &title, style: STYLE, body: &out, program: PROGRAM }.html(&page)
}

/// The violation, the command that repeats the run, and its size.
fn header(out: &mut String, story: &Explanation<'_>, title: &str, left_out: usize) {
    let class = if story.violation.is_some() { "broken" } else { "held" };
    let _ = writeln!(out, "<header>\n<h1 class=\"{class}\">{title}</h1>");
    if let Some(violation) = story.violation {
        let description = escape_html(&violation.description);
        let at = violation.at;
        let _ = writeln!(
            out,
            "<p class=\"description\">{description} <span class=\"at\">at {at}</span></p>"
        );
    }

    let command = escape_html(story.command);
    let _ = writeln!(
        out,
        "<div class=\"command\"><span>Run again</span> <code id=\"command\">{command}</code> \
         <button type=\"button\" id=\"copy\">Copy</button></div>"
    );

    let size = escape_html(&text::size(story.scenario));
    let protocol = story
        .scenario
        .protocol
        .map_or_else(String::new, |protocol| format!("<b>{}</b> · ", protocol.title()));
    let _ = write!(out, "<p class=\"facts\">{protocol}{size} · {} events", story.events.len());
    if left_out > 0 {
        let _ = write!(
            out,
            " (the earliest {left_out} messages, writes and applied entries are left out)"
        );
    }
    if let Some(bug) = &story.scenario.bug {
        let _ = write!(out, " · injected bug: <b>{}</b>", escape_html(bug));
    }
    if !story.scenario.note.is_empty() {
        let _ = write!(out, " · {}", escape_html(&story.scenario.note));
    }
    out.push_str("</p>\n");

    let liars = liars(story.scenario, story.events);
    if !liars.is_empty() {
        let _ = writeln!(out, "<p class=\"facts\"><b>Liars:</b> {}</p>", liars.join("<br>"));
    }

    if !story.coverage.is_empty() {
        let _ = write!(
            out,
            "<details class=\"coverage\"><summary>{} rare situations covered</summary><ul>",
            story.coverage.len()
        );
        for (point, count) in story.coverage {
            let _ = write!(out, "<li>{} <b>{count}</b></li>", escape_html(point));
        }
        out.push_str("</ul></details>\n");
    }

    out.push_str("</header>\n");
}
