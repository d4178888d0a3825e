//! The common style of web pages, and files that contain a whole page.
//!
//! **Idea.** A file contains data, styles and script, and loads nothing; a content security policy
//! enforces this.
//!
//! **Invariant:** data never becomes markup. Text is escaped ([`escape_html`]), and the embedded
//! data contains no `<`, so no value can close its element.

#![forbid(unsafe_code)]

use serde::Serialize;

/// Colors and common elements.
pub const STYLE: &str = include_str!("style.css");
const CANVAS: &str = include_str!("canvas.js");
/// The page must not load anything.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; base-uri 'none'; form-action 'none'";

/// The parts of a file.
pub struct PageFile<'a> {
    /// Plain text.
    pub title: &'a str,
    /// It follows [`STYLE`].
    pub style: &'a str,
    /// HTML.
    pub body: &'a str,
    /// It can use the functions of `canvas.js`.
    pub program: &'a str,
}

impl PageFile<'_> {
    /// The content of the file. The program finds `data` as JSON in the element with the id `data`.
    ///
    /// # Panics
    /// If `data` has keys that are not strings.
    #[must_use]
    pub fn html(&self, data: &impl Serialize) -> String {
        let PageFile { title, style, body, program } = self;
        let title = escape_html(title);
        let data = embedded_json(data);
        format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"{POLICY}\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{title}</title>\n\
             <style>\n{STYLE}{style}</style>\n</head>\n<body>\n{body}\
             <script type=\"application/json\" id=\"data\">{data}</script>\n\
             <script>\n{CANVAS}{program}</script>\n</body>\n</html>\n"
        )
    }
}

/// Escapes text for HTML, also in quoted attributes.
#[must_use]
pub fn escape_html(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '&' => escaped.push_str("&amp;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            c => escaped.push(c),
        }
    }
    escaped
}

/// JSON that is safe in HTML. `<` occurs only within strings, where it can be escaped.
fn embedded_json(data: &impl Serialize) -> String {
    let json = serde_json::to_string(data).expect("the keys are strings");
    json.replace('<', "\\u003c").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}
