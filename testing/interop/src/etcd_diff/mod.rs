//! `cargo xtask compat etcd-diff`: makes the same requests to etcd and to Quorate, and compares the
//! responses.
//!
//! **Problem.** A compatible server responds exactly like etcd, and only etcd itself shows what
//! that is. **Idea.** One empty server of each system gets the same script: command lines of etcd's
//! client, and messages. The responses are compared, after masking values that differ in every
//! cluster. The script lists each intended difference with its reason. If one no longer occurs, the
//! run fails, so that the list stays correct.

mod client;
mod json_api;
mod mask;
mod options;
mod order;
mod report;
mod rpc;
mod script;

use crate::etcd::{self, Binaries, Servers, System};
use client::Client;
use json_api::{JsonApi, is_page};
use options::Options;
use report::Report;
use rpc::{Rpc, is_direct};
use script::Step;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};
use xtask::{binary, packages};

/// A stream counts as complete once it has been silent for this long.
const SILENCE: Duration = Duration::from_millis(900);

/// If two changes of members follow each other closely, etcd loses the second one, and never
/// responds.
const ETCD_SETTLES: Duration = Duration::from_millis(200);
/// On a busy machine, that pause is not always enough. A script that cannot continue without the
/// response is repeated.
const ETCD_TRIES: usize = 3;

/// How many pairs of servers run at a time: clients wait most of the time.
const PLAYS_AT_ONCE: usize = 3;

/// File names of the scripts. Each script gets its own servers.
const SCRIPTS: [&str; 6] = ["calls", "messages", "pages", "members", "auth", "locks"];

/// Reads the steps of a script. This happens at run time, so that a changed script needs no
/// compilation.
fn steps(root: &Path, script: &str) -> Result<Vec<Step>, String> {
    let file = root.join(format!("testing/interop/src/etcd_diff/{script}.txt"));
    let text = fs::read_to_string(&file);
    Ok(script::parse(&text.map_err(|source| format!("cannot read {}: {source}", file.display()))?))
}

/// A script, and the client that runs it.
struct Play<'a> {
    title: String,
    steps: &'a [Step],
    etcdctl: &'a Path,
}

/// The responses of both systems.
type Responses = Result<(Vec<String>, Vec<String>), String>;

/// Runs the scripts and prints the differences.
///
/// # Errors
/// If something could not be prepared, or responses differ unexpectedly.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let options = Options::parse(arguments)?;
    packages::need(&["etcd-client"])?;
    let etcd = etcd::fetch(root)?;
    let clients = options.clients(&etcd)?;
    let quorate = options.binary.clone().map_or_else(|| binary::build(root), Ok)?;
    let binaries = Binaries { etcd, quorate };
    let chosen: Vec<&str> = SCRIPTS.into_iter().filter(|script| options.wants(script)).collect();
    let scripts = chosen.iter().map(|script| Ok((*script, steps(root, script)?)));
    let scripts = scripts.collect::<Result<Vec<_>, String>>()?;
    let plays: Vec<Play<'_>> =
        scripts.iter().flat_map(|(script, steps)| plays_of(script, steps, &clients)).collect();
    let mut report = Report::new(options.only.clone());
    for (play, responses) in
        plays.iter().zip(perform(&plays, &binaries, &root.join("target/etcd-diff")))
    {
        let (theirs, ours) = responses.map_err(|reason| format!("{}: {reason}", play.title))?;
        report.add(&play.title, play.steps, &theirs, &ours);
    }
    report.end()
}

/// Command lines run with each client; messages do not depend on the client, so they are sent only
/// once.
fn plays_of<'a>(
    script: &str,
    steps: &'a [Step],
    clients: &'a [(String, PathBuf)],
) -> Vec<Play<'a>> {
    let is_direct = steps.iter().all(|step| is_direct(&step.call));
    let clients = if is_direct { &clients[..1] } else { clients };
    let title = |version: &str| {
        if is_direct { script.to_owned() } else { format!("{script}, etcdctl {version}") }
    };
    clients
        .iter()
        .map(|(version, etcdctl)| Play { title: title(version), steps, etcdctl })
        .collect()
}

/// Runs the scripts, several at a time, and returns the responses in the order of `plays`.
fn perform(plays: &[Play<'_>], binaries: &Binaries, dir: &Path) -> Vec<Responses> {
    let next = AtomicUsize::new(0);
    let act = || {
        let mut done = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(play) = plays.get(at) else { return done };
            done.push((at, self::play(play, binaries, &dir.join(at.to_string()))));
        }
    };
    let mut done: Vec<(usize, Responses)> = thread::scope(|scope| {
        let actors: Vec<_> = (0..PLAYS_AT_ONCE).map(|_| scope.spawn(act)).collect();
        actors.into_iter().flat_map(|actor| actor.join().expect("asking does not panic")).collect()
    });
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, responses)| responses).collect()
}

/// Whether a step changes the members.
fn changes_members(step: &Step) -> bool {
    let text = &step.call.text;
    text.starts_with("member ") || text.starts_with("Cluster.Member")
}

/// Runs a script against both systems at the same time.
fn play(play: &Play<'_>, binaries: &Binaries, dir: &Path) -> Responses {
    let responses = |system: System, name: &str| {
        let own: PathBuf = dir.join(name);
        let servers = Servers::start(system, binaries, &own, 1)?;
        let mut client = Client::new(play.etcdctl, servers.endpoints(), &own);
        let mut rpc = Rpc::new(&servers.endpoints())?;
        let mut json_api = JsonApi::new(servers.endpoints());
        let respond = |step: &Step| {
            if system == System::Etcd && changes_members(step) {
                thread::sleep(ETCD_SETTLES);
            }
            match () {
                () if is_page(&step.call) => json_api.run(step),
                () if is_direct(&step.call) => rpc.run(step),
                () => client.run(step),
            }
        };
        play.steps.iter().map(respond).collect::<Result<Vec<_>, String>>()
    };
    thread::scope(|scope| {
        let theirs = scope.spawn(|| {
            let again = (1..ETCD_TRIES).find_map(|_| responses(System::Etcd, "etcd").ok());
            again
                .map_or_else(|| responses(System::Etcd, "etcd"), Ok)
                .map_err(|reason| format!("etcd: {reason}"))
        });
        let ours =
            responses(System::Quorate, "quorate").map_err(|reason| format!("quorate: {reason}"));
        Ok((theirs.join().expect("asking etcd does not panic")?, ours?))
    })
}
