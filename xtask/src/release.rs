//! `cargo xtask release`: builds the files of a release in `target/release-files`.
//!
//! **Problem.** Compiling takes ten minutes, and leaves neither a service nor an image. **Idea.**
//! Known tools package one stripped program: cargo-deb, umoci for the container image, and
//! cargo-cyclonedx for the list of dependencies (SBOM). Missing ones are installed. The other files
//! of the packages are in `packaging/`.

use crate::steps::{self, run as execute};
use crate::{packages, profile_guided};
use std::env::consts::ARCH;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const USAGE: &str = "options:
  --binary FILE   package this program instead of building one";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The user of the container image. Volumes must be writable for it.
const IMAGE_USER: &str = "65532";
/// How the container starts, unless it gets other arguments.
const SERVE: &str =
    "serve --data-dir /var/lib/quorate --listen-client 0.0.0.0:2379 --listen-redis 0.0.0.0:6379";

/// Builds the program with profile-guided optimization, and packages it.
///
/// # Errors
/// The failed command, or an invalid option.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let program = match arguments {
        [] => profile_guided::build(root, &empty(root.join("target/profile"))?)?,
        [flag, program] if flag == "--binary" => PathBuf::from(program),
        _ => return Err(USAGE.to_owned()),
    };
    packages::need(&["ca-certificates", "dpkg-dev", "umoci"])?;
    let [deb, list] = [("cargo-deb", "3.8.0"), ("cargo-cyclonedx", "0.5.10")]
        .map(|(name, version)| install(root, name, version));

    let files = empty(root.join("target/release-files"))?;
    let name = format!("quorate-{VERSION}-linux-{ARCH}");
    let file = |ending: &str| files.join(format!("{name}.{ending}"));
    // `cli/Cargo.toml` names what the Debian package takes from here.
    let contents = empty(root.join("target/package"))?;
    collect(root, &program, &contents)?;
    let mut archive = Command::new("tar");
    archive.args([
        &format!("--transform=s/^package/{name}/"),
        "--numeric-owner",
        "--owner=0",
        "--group=0",
    ]);
    archive.arg("-czf").arg(file("tar.gz"));
    execute(archive.arg("-C").arg(root.join("target")).arg("package"))?;
    let mut deb = Command::new(deb?);
    deb.args(["deb", "--quiet", "--no-build", "--no-strip", "--package=quorate-cli", "--output"]);
    execute(deb.arg(&files).current_dir(root))?;
    image(&contents.join("quorate"), &root.join("target/image"), &file("oci.tar"))?;
    list_dependencies(root, &list?, &file("cdx.json"))?;
    let sums = format!("sha256sum * > {name}.sha256 && ls -sh");
    execute(Command::new("sh").args(["-c", &sums]).current_dir(&files))
}

/// Installs a tool of cargo below `target/tools`, unless it is there.
fn install(root: &Path, name: &str, version: &str) -> Result<PathBuf, String> {
    let dir = root.join("target/tools").join(format!("{name}-{version}"));
    let program = dir.join("bin").join(name);
    if !program.exists() {
        let dir = dir.to_string_lossy();
        steps::cargo(
            root,
            &["install", "--quiet", "--locked", "--root", &dir, name, "--version", version],
            &[],
        )?;
    }
    Ok(program)
}

/// The stripped program, its license, man pages and completions.
fn collect(root: &Path, program: &Path, contents: &Path) -> Result<(), String> {
    let stripped = contents.join("quorate");
    execute(Command::new("strip").arg("--strip-all").arg("-o").arg(&stripped).arg(program))?;
    execute(Command::new("cp").arg(root.join("LICENSE")).arg(contents))?;
    execute(Command::new(&stripped).args(["man", "--dir"]).arg(contents.join("man")))?;
    for shell in ["bash", "fish", "zsh"] {
        let path = contents.join(format!("quorate.{shell}"));
        let script =
            File::create(&path).map_err(|source| format!("{}: {source}", path.display()))?;
        execute(Command::new(&stripped).args(["completions", shell]).stdout(script))?;
    }
    Ok(())
}

/// A container image in OCI's format: the program, its libraries, and the certificate authorities
/// for HTTPS.
fn image(program: &Path, dir: &Path, archive: &Path) -> Result<(), String> {
    let tree = dir.join("tree");
    let layer = dir.join("layer.tar");
    let layout = dir.join("layout");
    empty(dir.to_owned())?;
    execute(Command::new("install").arg("-D").arg(program).arg(tree.join("usr/bin/quorate")))?;
    let linked =
        Command::new("ldd").arg(program).output().map_err(|source| format!("ldd: {source}"))?;
    let linked = String::from_utf8_lossy(&linked.stdout);
    let libraries = linked.split_whitespace().filter(|word| word.starts_with('/'));
    execute(Command::new("cp").args(["-L", "--parents", CERTIFICATES]).args(libraries).arg(&tree))?;
    let tar = |action, user, path| {
        let mut tar = Command::new("tar");
        tar.args([action, "--numeric-owner", "--owner", user, "--group", user, "--file"])
            .arg(&layer);
        execute(tar.arg("-C").arg(&tree).arg(path))
    };
    tar("--create", "0", ".")?;
    // Nobody else may write anywhere.
    for path in ["tmp", "var/lib/quorate", "etc/quorate/state"] {
        execute(Command::new("mkdir").arg("-p").arg(tree.join(path)))?;
        tar("--append", IMAGE_USER, path)?;
    }

    let image = format!("{}:quorate:{VERSION}", layout.display());
    let umoci = |command: &[&str]| execute(Command::new("umoci").args(command));
    umoci(&["init", "--layout", &layout.to_string_lossy()])?;
    umoci(&["new", "--image", &image])?;
    execute(Command::new("umoci").args(["raw", "add-layer", "--image", &image]).arg(&layer))?;
    let mut config = Command::new("umoci");
    config.args([
        "config",
        "--image",
        &image,
        "--config.user",
        &format!("{IMAGE_USER}:{IMAGE_USER}"),
    ]);
    config.args([
        "--config.entrypoint=quorate",
        "--config.env=PATH=/usr/bin",
        "--config.volume=/var/lib/quorate",
    ]);
    config.args([
        "--config.exposedports=2379",
        "--config.exposedports=2380",
        "--config.exposedports=6379",
    ]);
    execute(config.args(SERVE.split(' ').map(|word| format!("--config.cmd={word}"))))?;
    execute(Command::new("tar").arg("-cf").arg(archive).arg("-C").arg(&layout).arg("."))
}

/// Writes the list of dependencies. The tool writes one beside the manifest of each crate.
fn list_dependencies(root: &Path, tool: &Path, list: &Path) -> Result<(), String> {
    const NAME: &str = "dependencies.cdx";
    let mut command = Command::new(tool);
    command.args([
        "cyclonedx",
        "--quiet",
        "--manifest-path=cli/Cargo.toml",
        "--format=json",
        "--spec-version=1.5",
        "--override-filename",
        NAME,
    ]);
    execute(command.current_dir(root))?;
    let name = format!("{NAME}.json");
    execute(Command::new("mv").arg(root.join("cli").join(&name)).arg(list))?;
    execute(
        Command::new("find")
            .arg(root)
            .args(["-name", "target", "-prune", "-o", "-name", &name, "-exec", "rm", "{}", "+"]),
    )
}

/// Creates an empty directory, and deletes its old content.
fn empty(dir: PathBuf) -> Result<PathBuf, String> {
    let failed = |source| format!("cannot create {}: {source}", dir.display());
    if dir.exists() {
        fs::remove_dir_all(&dir).map_err(failed)?;
    }
    fs::create_dir_all(&dir).map_err(failed)?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    /// dpkg asks about each file of the package below `/etc` that both sides have changed.
    #[test]
    fn an_upgrade_keeps_the_settings_without_a_question() {
        assert!(!include_str!("../../cli/Cargo.toml").contains("\"etc/quorate"));

        let root = tempfile::tempdir().unwrap();
        let config = root.path().join("etc/quorate/quorate.toml");
        let install = |packaged: &str| {
            let share = root.path().join("usr/share/quorate");
            fs::create_dir_all(&share).unwrap();
            fs::write(share.join("quorate.toml"), packaged).unwrap();

            let script = include_str!("../../packaging/debian/postinst");
            let mut postinst = Command::new("sh");
            postinst.args(["-c", script, "postinst", "configure"]).env("DPKG_ROOT", root.path());
            assert!(postinst.status().unwrap().success());
            fs::read_to_string(&config).unwrap()
        };

        assert_eq!(install("first"), "first");
        fs::write(&config, "edited").unwrap();
        assert_eq!(install("second"), "edited");
    }
}
