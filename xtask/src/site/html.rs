//! The HTML of the site: checks its links, and shows source files.

use crate::tree::{Tree, resolve};
use std::collections::{BTreeMap, BTreeSet};

/// The links within the site whose file or anchor does not exist. Links to other sites are not
/// checked.
pub fn dead_links(site: &Tree) -> Vec<String> {
    let anchors: BTreeMap<&str, BTreeSet<&str>> = site
        .ending(".html")
        .map(|page| (&*page.path, values(&page.text, " id=\"").collect()))
        .collect();
    let mut found = BTreeSet::new();
    for page in site.ending(".html") {
        let links = values(&page.text, " href=\"").chain(values(&page.text, " src=\""));
        for link in links.filter(|link| !link.contains(':')) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if path.is_empty() { page.path.clone() } else { resolve(&page.path, path) };
            if !site.paths.contains(&target) {
                found.insert(format!("{}: dead link to `{link}`", page.path));
            } else if !anchor.is_empty()
                && !anchors.get(&*target).is_some_and(|ids| ids.contains(anchor))
            {
                found.insert(format!("{}: {target} has no anchor `#{anchor}`", page.path));
            }
        }
    }
    found.into_iter().collect()
}

/// The values of an attribute in all tags. `start` ends with the opening quote. It skips `<base>`,
/// whose address depends on the server.
fn values<'a>(html: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    let tags = html.split('<').skip(1).filter_map(|rest| rest.split('>').next());
    tags.filter(|tag| !tag.starts_with("base "))
        .filter_map(move |tag| tag.split_once(start)?.1.split('"').next())
}

/// A web page that shows a source file.
pub fn listing(path: &str, text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    format!(
        r#"<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{path} - Quorate</title>
<body style="margin: 1.5em; font-family: sans-serif">
<h1 style="font-size: 1.2em; overflow-wrap: anywhere">{path}</h1>
<pre style="overflow-x: auto; line-height: 1.4">{text}</pre>
"#
    )
}

#[cfg(test)]
mod tests {
    use super::{dead_links, listing};
    use crate::tree::Tree;

    fn check(html: &str, expected: &[&str]) {
        let site =
            Tree::of(&[("index.html", "<h2 id=\"top\">"), ("a.svg", ""), ("using/b.html", html)]);
        assert_eq!(dead_links(&site), expected, "{html}");
    }

    #[test]
    fn existing_files_and_anchors_pass() {
        check(r##"<a href="../index.html#top"><img src="../a.svg"><a id="own" href="#own">"##, &[]);
        check(
            r#"<base href="/quorate/"><a href="https://example.org/a"><code> href="b"</code>"#,
            &[],
        );
        check(&listing("a.js", r#"<a href="gone.html">"#), &[]);
    }

    #[test]
    fn missing_files_and_anchors_fail() {
        check(r#"<a href="index.html">"#, &["using/b.html: dead link to `index.html`"]);
        check(r#"<img alt="" src="a.svg">"#, &["using/b.html: dead link to `a.svg`"]);
        check(
            r#"<a href="../index.html#end">"#,
            &["using/b.html: index.html has no anchor `#end`"],
        );
        check(r##"<a href="#top">"##, &["using/b.html: using/b.html has no anchor `#top`"]);
    }
}
