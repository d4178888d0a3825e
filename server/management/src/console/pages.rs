//! The files of the console.

/// A file that the browser loads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Page {
    pub content_type: &'static str,
    pub text: &'static str,
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// Findings link to its sections, and the browser may reach no other host.
const GUIDE: &str = include_str!("../../../../docs/reference/findings.md");

macro_rules! pages {
    ($($path:literal => $file:literal: $content_type:ident,)*) => {
        /// The file at a path below `/console/`.
        #[must_use]
        pub fn page(path: &str) -> Option<Page> {
            match path {
                "style.css" => Some(Page { content_type: CSS, text: quorate_page::STYLE }),
                "guide.md" => Some(Page { content_type: TEXT, text: GUIDE }),
                $($path => Some(Page { content_type: $content_type, text: include_str!(concat!("../../console/", $file)) }),)*
                _ => None,
            }
        }
    };
}

pages! {
    "" => "overview.html": HTML,
    "console.css" => "console.css": CSS,
    "overview.js" => "overview.js": JAVASCRIPT,
    "users.js" => "users.js": JAVASCRIPT,
    "charts.js" => "charts.js": JAVASCRIPT,
    "uplot/uPlot.esm.js" => "uplot/uPlot.esm.js": JAVASCRIPT,
    "uplot/uPlot.min.css" => "uplot/uPlot.min.css": CSS,
    "uplot/LICENSE" => "uplot/LICENSE": TEXT,
    "findings.js" => "findings.js": JAVASCRIPT,
    "clients.js" => "clients.js": JAVASCRIPT,
    "shards.js" => "shards.js": JAVASCRIPT,
    "guide.html" => "guide.html": HTML,
    "guide.js" => "guide.js": JAVASCRIPT,
    "data.html" => "data.html": HTML,
    "data.js" => "data.js": JAVASCRIPT,
    "services.html" => "services.html": HTML,
    "services.js" => "services.js": JAVASCRIPT,
    "sagas.js" => "sagas.js": JAVASCRIPT,
    "jobs.html" => "jobs.html": HTML,
    "jobs.js" => "jobs.js": JAVASCRIPT,
    "keys.js" => "keys.js": JAVASCRIPT,
    "pattern.js" => "pattern.js": JAVASCRIPT,
    "tree.js" => "tree.js": JAVASCRIPT,
    "editor.js" => "editor.js": JAVASCRIPT,
    "json.js" => "json.js": JAVASCRIPT,
    "collections.js" => "collections.js": JAVASCRIPT,
    "expiry.js" => "expiry.js": JAVASCRIPT,
    "deletion.js" => "deletion.js": JAVASCRIPT,
    "commands.js" => "commands.js": JAVASCRIPT,
    "keyspaces.js" => "keyspaces.js": JAVASCRIPT,
    "bytes.js" => "bytes.js": JAVASCRIPT,
    "api.js" => "api.js": JAVASCRIPT,
    "lab.html" => "lab.html": HTML,
    "lab.js" => "lab.js": JAVASCRIPT,
    "lessons.json" => "lessons.json": JSON,
    "placement.js" => "placement.js": JAVASCRIPT,
    "tour.js" => "tour.js": JAVASCRIPT,
    "draw.js" => "draw.js": JAVASCRIPT,
    "session.js" => "session.js": JAVASCRIPT,
}
