//! `quorate sim --list`.

use quorate_sim::Invariant;
use quorate_sim::bugs;
use quorate_sim::draw::{FaultClass, Workload};
use quorate_sim::protocols::{self, Protocol};
use serde_json::{Value, json};
use std::io::{self, Write};

/// Prints the names that can be used on the command line, and the guarantees that are checked.
pub(super) fn print() -> io::Result<()> {
    let mut out = io::stdout().lock();
    let names = |names: Vec<&str>| names.join(", ");
    let faults = names(FaultClass::ALL.iter().map(|class| class.name()).collect());
    let workloads = names(Workload::ALL.iter().map(|workload| workload.name()).collect());
    writeln!(out, "--faults     {faults}")?;
    writeln!(out, "--workload   {workloads}")?;
    writeln!(out, "--scenario   {}", names(super::built_in::names().collect()))?;
    writeln!(out, "\nChecked guarantees:")?;
    for invariant in Invariant::ALL {
        writeln!(out, "  {}", invariant.guarantee())?;
    }
    writeln!(
        out,
        "\n--inject-bug, in a build with known bugs (cargo xtask sim --inject-bug NAME):"
    )?;
    for bug in bugs::all() {
        writeln!(out, "  {:<32}{}", bug.name(), bug.about())?;
    }
    for protocol in Protocol::ALL.into_iter().filter(|protocol| *protocol != Protocol::Raft) {
        writeln!(
            out,
            "\n--inject-bug with --protocol {} ({}), in any build:",
            protocol.name(),
            protocol.title()
        )?;
        for bug in protocols::Bug::ALL.iter().filter(|bug| bug.concerns(protocol)) {
            writeln!(out, "  {:<32}{}", bug.name(), bug.about())?;
        }
    }
    Ok(())
}

/// The same as JSON.
pub(super) fn json() -> Value {
    let of_protocol = |protocol: Protocol| {
        let bugs = protocols::Bug::ALL.iter().filter(|bug| bug.concerns(protocol));
        let bugs: Value = bugs.map(|bug| (bug.name(), bug.about())).collect();
        (protocol.name(), bugs)
    };
    let others = Protocol::ALL.into_iter().filter(|protocol| *protocol != Protocol::Raft);
    json!({
        "faults": FaultClass::ALL.iter().map(|class| class.name()).collect::<Value>(),
        "workloads": Workload::ALL.iter().map(|workload| workload.name()).collect::<Value>(),
        "scenarios": super::built_in::names().collect::<Value>(),
        "guarantees": Invariant::ALL.iter().map(|invariant| invariant.guarantee()).collect::<Value>(),
        "bugs": bugs::all().map(|bug| (bug.name(), bug.about())).collect::<Value>(),
        "bugs_of_protocols": others.map(of_protocol).collect::<Value>(),
    })
}
