//! Decides which files mdBook gets, and rewrites the links between them.
//!
//! The pages are the files that `docs/SUMMARY.md` lists. They keep their paths below `docs/`. Other
//! files of the repository go below `repository/`, so the site needs no address of the repository.

use crate::tree::{File, Tree, resolve};
use std::collections::{BTreeMap, BTreeSet};

const SUMMARY: &str = "docs/SUMMARY.md";
const IMAGES: [&str; 4] = [".svg", ".png", ".jpg", ".gif"];
/// What comes before the target of a link, and what can end it.
const LINK_SYNTAX: [(&str, &[char]); 2] = [("](", &[')', ' ']), ("<img src=\"", &['"'])];

/// What a file of the site is made of.
#[derive(PartialEq, Eq, Debug)]
pub enum Content {
    /// Markdown with rewritten links.
    Page(String),
    /// A copy of the file at this path.
    Image(String),
    /// A web page that shows the source file or directory at this path.
    Listing(String),
}

/// The files for mdBook by their paths, and what is wrong. It checks the links of all documents,
/// not only of pages.
pub fn collect(tree: &Tree) -> (BTreeMap<String, Content>, Vec<String>) {
    let mut pages = BTreeSet::from([SUMMARY.to_owned()]);
    if let Some(summary) = tree.file(SUMMARY) {
        rewrite(summary, |link| {
            pages.insert(resolve(SUMMARY, link));
            String::new()
        });
    }
    let mut files = BTreeMap::new();
    let mut problems = Vec::new();
    for file in tree.ending(".md") {
        let is_page = pages.contains(&file.path);
        let own_path = site_path(&file.path);
        if !is_page && file.path.starts_with("docs/") {
            problems.push(format!("{}: add this page to {SUMMARY}", file.path));
        }
        let text = rewrite(file, |link| {
            let (path, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
            let target = resolve(&file.path, path);
            if !tree.paths.contains(&target) {
                problems.push(format!("{}: dead link to `{link}`", file.path));
                return link.to_owned();
            }
            let (path, content) = on_site(&pages, target);
            files.extend(content.filter(|_| is_page).map(|content| (path.clone(), content)));
            format!("{}{path}{anchor}", "../".repeat(own_path.matches('/').count()))
        });
        if is_page {
            files.insert(own_path, Content::Page(text));
        }
    }
    (files, problems)
}

/// Where the target of a link is on the site, and its content unless it is a page.
fn on_site(pages: &BTreeSet<String>, target: String) -> (String, Option<Content>) {
    if let Some(page) = pages.get(&target).or_else(|| pages.get(&format!("{target}/README.md"))) {
        (site_path(page), None)
    } else if IMAGES.iter().any(|end| target.ends_with(end)) {
        (site_path(&target), Some(Content::Image(target)))
    } else {
        // mdBook changes links with `.md`, and web servers hide names that start with a dot.
        (format!("{}.html", site_path(&target).replace('.', "-")), Some(Content::Listing(target)))
    }
}

fn site_path(path: &str) -> String {
    let path =
        path.strip_prefix("docs/").map_or_else(|| format!("repository/{path}"), str::to_owned);
    path.replace("README.md", "index.md")
}

/// The text of a document, with each link to another file of the repository replaced. Code stays
/// unchanged.
fn rewrite(file: &File, mut replace: impl FnMut(&str) -> String) -> String {
    let mut text = String::new();
    let mut in_block = false;
    let mut in_span = false;
    for line in file.text.split_inclusive('\n') {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        if in_block || is_fence || line.trim().is_empty() {
            in_span = false;
            text.push_str(line);
            continue;
        }
        for part in line.split_inclusive('`') {
            text.push_str(&if in_span {
                part.to_owned()
            } else {
                rewrite_prose(part, &mut replace)
            });
            in_span ^= part.ends_with('`');
        }
    }
    text
}

fn rewrite_prose(prose: &str, replace: &mut impl FnMut(&str) -> String) -> String {
    let mut text = prose.to_owned();
    for (start, ends) in LINK_SYNTAX {
        let mut parts: Vec<String> = text.split(start).map(str::to_owned).collect();
        for part in &mut parts[1..] {
            let (link, rest) = part.split_at(part.find(ends).unwrap_or(0));
            if !link.is_empty() && !link.starts_with('#') && !link.contains(':') {
                *part = replace(link) + rest;
            }
        }
        text = parts.join(start);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{Content, SUMMARY, collect};
    use crate::tree::Tree;

    const FILES: [(&str, &str); 6] = [
        (SUMMARY, "[a](README.md)\n- [b](using/b.md)\n- [c](../ARCHITECTURE.md)"),
        ("docs/README.md", ""),
        ("docs/images/a.svg", ""),
        ("ARCHITECTURE.md", "[b](docs/using/b.md#top)"),
        ("store/lib.rs", ""),
        (".ci/run", ""),
    ];

    fn tree(more: &[(&str, &str)]) -> Tree {
        Tree::of(&[&FILES[..], more].concat())
    }

    #[test]
    fn links_lead_to_files_of_the_site() {
        for (text, expected) in [
            ("[a](../README.md#x) [`a`](..)", "[a](../index.md#x) [`a`](../index.md)"),
            ("[c](../../ARCHITECTURE.md)", "[c](../repository/ARCHITECTURE.md)"),
            ("[s](../../store/lib.rs)", "[s](../repository/store/lib-rs.html)"),
            ("[s](../../.ci/run)", "[s](../repository/-ci/run.html)"),
            ("<img src=\"../../docs/images/a.svg\">", "<img src=\"../images/a.svg\">"),
            ("[a](#x) [b](https://example.org)", "[a](#x) [b](https://example.org)"),
            ("`a\n[0](b)`\n```\n[0](b)\n```", "`a\n[0](b)`\n```\n[0](b)\n```"),
        ] {
            let (files, problems) = collect(&tree(&[("docs/using/b.md", text)]));
            assert_eq!(problems, [""; 0]);
            assert_eq!(files["using/b.md"], Content::Page(expected.to_owned()));
            assert_eq!(
                files["repository/ARCHITECTURE.md"],
                Content::Page("[b](../using/b.md#top)".to_owned())
            );
        }
    }

    #[test]
    fn linked_files_are_part_of_the_site() {
        let (files, _) =
            collect(&tree(&[("docs/using/b.md", "![a](../images/a.svg) [s](../../store)")]));
        assert_eq!(files["images/a.svg"], Content::Image("docs/images/a.svg".to_owned()));
        assert_eq!(files["repository/store.html"], Content::Listing("store".to_owned()));
    }

    #[test]
    fn unlisted_pages_and_missing_files_are_problems() {
        let more = [
            ("docs/using/b.md", "[a](a.md)"),
            ("docs/new.md", ""),
            ("store/README.md", "[a](a.rs)"),
        ];
        let expected = [
            "docs/using/b.md: dead link to `a.md`",
            "docs/new.md: add this page to docs/SUMMARY.md",
            "store/README.md: dead link to `a.rs`",
        ];
        assert_eq!(collect(&tree(&more)).1, expected);
    }
}
