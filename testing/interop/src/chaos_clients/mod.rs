//! `cargo xtask compat chaos-clients`: runs client libraries for Toxiproxy, unmodified, against
//! `quorate chaos`, and the same experiments with Chaos Toolkit and `quorate chaos experiment`.

use crate::libraries::Libraries;
use quorate_processes::{Process, free_address};
use std::fs;
use std::io::copy;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::thread;
use xtask::binary;

const PYTHON: [&str; 2] = ["toxiproxy-python==0.1.1", "chaostoolkit==1.19.0"];
const JAVASCRIPT: [&str; 1] = ["toxiproxy-node-client@4.1.0"];

/// Runs the libraries with the binary given with `--binary`, or with one that it builds.
///
/// # Errors
/// If something could not be prepared, or a library did not do its job.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let binary = match arguments {
        [] => binary::build(root)?,
        [option, binary] if option == "--binary" => binary.into(),
        _ => {
            return Err(
                "options: --binary FILE   test this binary instead of building one".to_owned()
            );
        }
    };
    let dir = root.join("target/chaos-clients");
    let libraries = Libraries::install(&dir, &PYTHON, &JAVASCRIPT)?;
    let echo = echo().map_err(|error| format!("cannot listen: {error}"))?;
    let address = free_address();
    let mut chaos = Command::new(&binary);
    let mut server =
        Process::start(chaos.args(["chaos", "--listen", &address]), &dir.join("server.log"));
    server.wait_for("The API listens");
    let port = address.rsplit(':').next().unwrap_or_default().to_owned();
    let programs = root.join("testing/interop/src/chaos_clients");
    let binary =
        fs::canonicalize(&binary).map_err(|error| format!("{}: {error}", binary.display()))?;
    libraries.run_python(&programs.join("experiments.py"), &[binary.display().to_string()])?;
    libraries.run(&programs.join("client.py"), &programs.join("client.js"), &[port, echo])
}

/// Starts an echo server. Returns its address.
fn echo() -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            // A client that leaves ends its own thread.
            thread::spawn(move || {
                socket.try_clone().and_then(|mut to| copy(&mut &socket, &mut to))
            });
        }
    });
    Ok(address)
}
