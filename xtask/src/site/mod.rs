//! `cargo xtask docs`: builds the documentation site with mdBook, and checks its links.
//!
//! **Problem.** The documents must work in the repository and on the site, but mdBook sees only one
//! directory, and does not check links. **Idea.** Copy the pages and everything that they link to
//! into one directory, and rewrite the links on the way. Then check the HTML, because only there
//! are the anchors known.

mod html;
mod sources;

use crate::tree::Tree;
use crate::{conda, steps};
use sources::Content;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

const MDBOOK_VERSION: &str = "0.5.2";
/// `book.toml` names these two directories, too.
const SOURCE_DIR: &str = "target/site-source";
const SITE_DIR: &str = "target/site";

/// Builds and checks the site. With `--serve`, then serves it until it is stopped; further
/// arguments go to mdBook.
///
/// # Errors
/// If a page is not in the table of contents, a link is dead, or mdBook fails.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let serve_arguments = match arguments {
        [] => None,
        [first, rest @ ..] if first == "--serve" => Some(rest),
        [other, ..] => return Err(format!("{other}: the only option is --serve")),
    };
    let tree =
        Tree::read(root).map_err(|source| format!("cannot read {}: {source}", root.display()))?;
    let (files, mut problems) = sources::collect(&tree);
    write(root, &files).map_err(|source| format!("cannot write {SOURCE_DIR}: {source}"))?;
    problems.iter().for_each(|problem| println!("{problem}"));
    let program = conda::install_or_build(root, "mdbook", MDBOOK_VERSION)?;
    let mdbook = |command| {
        let mut mdbook = Command::new(&program);
        mdbook.arg(command).current_dir(root);
        mdbook
    };
    steps::run(mdbook("build").env("MDBOOK_LOG", "warn"))?;
    // A missing file would be reported a second time.
    if problems.is_empty() {
        let site = Tree::read(&root.join(SITE_DIR));
        problems =
            html::dead_links(&site.map_err(|source| format!("cannot read {SITE_DIR}: {source}"))?);
        problems.iter().for_each(|problem| println!("{SITE_DIR}/{problem}"));
    }
    if !problems.is_empty() {
        return Err(format!("the documents have {} problems; see above", problems.len()));
    }
    println!("built {SITE_DIR}/index.html; no link is dead");
    serve_arguments.map_or(Ok(()), |arguments| steps::run(mdbook("serve").args(arguments)))
}

fn write(root: &Path, files: &BTreeMap<String, Content>) -> io::Result<()> {
    let dir = root.join(SOURCE_DIR);
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    for (path, content) in files {
        let bytes = match content {
            Content::Page(text) => text.clone().into_bytes(),
            Content::Image(source) => fs::read(root.join(source))?,
            Content::Listing(source) => {
                html::listing(source, &read(&root.join(source))?).into_bytes()
            }
        };
        let path = dir.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&dir))?;
        fs::write(path, bytes)?;
    }
    Ok(())
}

/// The text of a file, or the names in a directory.
fn read(path: &Path) -> io::Result<String> {
    if !path.is_dir() {
        return Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned());
    }
    let names =
        fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names.join("\n"))
}
