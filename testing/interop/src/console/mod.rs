//! `cargo xtask trial console`: uses the console and the lab in Chromium, as a person would, and
//! checks the types of their scripts.

use crate::libraries::Libraries;
use quorate_processes::{Launcher, Process, free_address};
use std::fs;
use std::path::Path;
use std::process::Command;
use xtask::{binary, packages, steps};

const LIBRARIES: [&str; 4] =
    ["puppeteer-core@26.3.0", "axe-core@4.14.2", "typescript@7.1.2", "uplot@1.6.32"];
const PAGES: &str = "server/management/console";
/// The files of the chart library among the pages, and in its package.
const EMBEDDED: [(&str, &str); 4] = [
    ("uplot/LICENSE", "uplot/LICENSE"),
    ("uplot/uPlot.esm.d.ts", "uplot/dist/uPlot.d.ts"),
    ("uplot/uPlot.esm.js", "uplot/dist/uPlot.esm.js"),
    ("uplot/uPlot.min.css", "uplot/dist/uPlot.min.css"),
];
/// For the page with the data. The keyspaces of the lab have no shards, and only one database each.
const KEYSPACES: &str = r#"
    keyspace = [
        { name = "redis", level = "linearizable", data = "redis", shards = 4 },
        { name = "cart", level = "causal", data = "redis", select = 1 },
        { name = "small", level = "linearizable", data = "redis", select = 2, maxmemory = "1mb" },
    ]
"#;
/// The options of the TypeScript compiler, which only checks.
const TYPES: [&str; 13] = [
    "--allowJs",
    "--checkJs",
    "--noEmit",
    "--strict",
    "--target",
    "es2023",
    "--module",
    "esnext",
    "--moduleResolution",
    "bundler",
    "--lib",
    "es2023,dom,dom.iterable",
    "--pretty",
];

/// Tests the binary given with `--binary`, or one that it builds. With `--smoke`, a machine without
/// Chromium is no error.
///
/// # Errors
/// If something could not be prepared, or the pages do not work.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (is_smoke, arguments) = match arguments {
        [rest @ .., last] if last == "--smoke" => (true, rest),
        all => (false, all),
    };
    let binary = match arguments {
        [] => binary::build(root)?,
        [option, binary] if option == "--binary" => binary.into(),
        _ => {
            return Err(
                "options: --binary FILE   test this binary instead of building one".to_owned()
            );
        }
    };
    match packages::need(&["chromium"]) {
        Err(reason) if is_smoke => {
            quorate_processes::skip(reason);
            return Ok(());
        }
        installed => installed?,
    }
    let dir = root.join("target/console");
    let libraries = Libraries::install(&dir, &[], &LIBRARIES)?;
    for (embedded, released) in EMBEDDED {
        let paths = [root.join(PAGES).join(embedded), dir.join("node_modules").join(released)];
        steps::run(Command::new("cmp").args(paths))?;
    }

    let scripts = fs::read_dir(root.join(PAGES)).map_err(|error| format!("{PAGES}: {error}"))?;
    let scripts = scripts.filter_map(|file| Some(file.ok()?.path()));
    let scripts =
        scripts.filter(|path| path.extension().is_some_and(|extension| extension == "js"));
    let compiler = dir.join("node_modules/typescript/bin/tsc");
    steps::run(Command::new("node").arg(compiler).args(TYPES).args(scripts))?;

    let address = free_address();
    let port = address.rsplit(':').next().unwrap_or_default();
    let log = dir.join("lab.log");
    let binary =
        fs::canonicalize(&binary).map_err(|error| format!("{}: {error}", binary.display()))?;
    let mut lab = Command::new(&binary);
    // The data of the lab stays here if the process is killed.
    let data = dir.join("data");
    let _ = fs::remove_dir_all(&data);
    fs::create_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
    let mut lab =
        Process::start(lab.args(["up", "--lab", "--port", port]).env("TMPDIR", &data), &log);
    let single = Launcher::new(&binary)
        .without_logins()
        .nodes(1)
        .dir(data.join("single"))
        .config(KEYSPACES)
        .start();
    lab.wait_for("The lab is ready");
    let urls = [format!("http://{address}/"), format!("http://{}", single.endpoints())];
    let done = libraries.node(&root.join("testing/interop/src/console/browser.js"), &urls)?;
    print!("{done}");
    Ok(())
}
