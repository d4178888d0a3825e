//! Builds the released program with profile-guided optimization (PGO).
//!
//! **Problem.** The time of a request is spread over hundreds of functions, so tuning one of them
//! gains nothing. **Idea.** A first build counts its branches during a training load. The second
//! build uses these counts for inlining, and for the layout of its code.
//!
//! Source: "Profile-guided Optimization" in the rustc book.

use crate::{binary, conda, interop, steps};
use std::path::{Path, PathBuf};
use std::process::Command;

const MERGER: &str = "llvm-profdata";

/// Returns the program. It is built without a profile, with a warning, if no `llvm-profdata` can be
/// installed. `work` is an empty directory.
///
/// # Errors
/// The failed command.
pub fn build(root: &Path, work: &Path) -> Result<PathBuf, String> {
    let compiler = rustc(&["--version", "--verbose"])?;
    let field = |name: &str| {
        let value = compiler.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.ok_or_else(|| format!("rustc does not print its {name}"))
    };
    let host = field("host")?;

    let merger = match find_merger(root, host, field("LLVM version")?) {
        Ok(merger) => merger,
        Err(reason) => {
            let program = compile(root, host, &[])?;
            eprintln!(
                "warning: this release has no profile-guided optimization, and needs more CPU time, because \
                 {reason}. To get `{MERGER}`, run `rustup component add llvm-tools`"
            );
            return Ok(program);
        }
    };

    println!("1 of 3: building a program that counts its branches");
    let counts = work.join("counts");
    let generate = format!("-Cprofile-generate={}", counts.display());
    // The counters are placed before link-time optimization, so this build can save its time.
    // Another cargo profile would rename all functions.
    let counting = compile(root, host, &[&generate, "-Clto=off", "-Clinker-plugin-lto=no"])?;

    println!("2 of 3: running the training load");
    let mut training =
        interop::command(root, "training", &["--binary", &counting.to_string_lossy()]);
    steps::run(training.env("LLVM_PROFILE_FILE", counts.join("%p.profraw")))?;
    let profile = work.join("quorate.profdata");
    steps::run(Command::new(merger).args(["merge", "--output"]).arg(&profile).arg(&counts))?;

    println!("3 of 3: building the program with this profile");
    compile(root, host, &[&format!("-Cprofile-use={}", profile.display())])
}

/// With a target, cargo passes the flags to no macro and no build script.
fn compile(root: &Path, host: &str, flags: &[&str]) -> Result<PathBuf, String> {
    let build = ["build", "--locked", "--profile=dist", "--package=quorate-cli", "--target", host];
    steps::cargo(root, &build, &[("CARGO_ENCODED_RUSTFLAGS", &flags.join("\x1f"))])?;
    Ok(binary::dir(root, Some(host)).join("dist/quorate"))
}

/// The format of the counts changes with the major version of LLVM.
fn find_merger(root: &Path, host: &str, llvm_version: &str) -> Result<PathBuf, String> {
    let libraries = PathBuf::from(rustc(&["--print", "target-libdir", "--target", host])?.trim());
    let of_toolchain = libraries.with_file_name("bin").join(MERGER);
    if !of_toolchain.exists() {
        // Without rustup, or if it fails, conda-forge is next.
        let _ = Command::new("rustup").args(["component", "add", "llvm-tools"]).output();
    }
    if of_toolchain.exists() {
        return Ok(of_toolchain);
    }

    let major = llvm_version.split('.').next().unwrap_or(llvm_version);
    Ok(conda::install(root, &format!("llvm-tools={major}"))?.join(MERGER))
}

fn rustc(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("rustc").args(arguments).output();
    let output = output.map_err(|source| format!("rustc: {source}"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
