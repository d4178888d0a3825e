//! Drops and delays packets of this machine, with the kernel's help.
//!
//! **Problem.** A rule of a firewall that stays behind after a test breaks the machine. **Idea.**
//! Another process holds the fault, and ends when its input closes, however this process ends. For
//! dropped packets, that is `nft`: the kernel removes its table together with it. **Invariant.**
//! The fault is over when [`Running`] is gone.

use std::net::IpAddr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

/// The programs only talk to the kernel.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Its errors come over the same pipe as its output.
const NFT: &str = "exec nft -i 2>&1";
/// Arguments: the device, and what `netem` does. It removes only what it has added.
const TC: &str = r#"trap "" INT TERM HUP
device=$1; shift
tc qdisc add dev "$device" root netem "$@" 2>&1 || exit 1
echo ready; cat >/dev/null; tc qdisc del dev "$device" root"#;

/// What happens to packets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PacketFault {
    Drop(DroppedPackets),
    /// All packets that leave through a network device are late. Needs the kernel module
    /// `sch_netem`.
    Delay {
        device: String,
        delay: Duration,
        jitter: Duration,
    },
}

/// Which packets are dropped: those from and to all these hosts and ports. An empty list means all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DroppedPackets {
    pub hosts: Vec<IpAddr>,
    pub ports: Vec<u16>,
    /// The percentage of matching packets to drop.
    pub percent: u8,
    pub direction: Direction,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    In,
    Out,
    Both,
}

/// Why packets cannot be dropped or delayed. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PacketError {
    #[error("cannot run `{program}`: {reason}; Debian has it in the package {package}")]
    Missing { program: &'static str, package: &'static str, reason: String },
    #[error(
        "this needs the right to change the network (CAP_NET_ADMIN): run it as root, or in `unshare -rn`"
    )]
    NotPermitted,
    #[error("this kernel has no netem: use the toxic `latency` of a proxy instead")]
    NoNetem,
    #[error("`{0}` does not work: {1}")]
    Failed(&'static str, String),
}

/// A fault that lasts until this is dropped.
pub struct Running {
    program: &'static str,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    process: Child,
}

impl PacketFault {
    /// Starts the fault.
    ///
    /// # Errors
    /// [`PacketError`].
    pub async fn start(&self) -> Result<Running, PacketError> {
        match self {
            PacketFault::Drop(packets) => {
                let mut running = Running::spawn("nft", "nftables", &[NFT])?;
                let table = packets.table();
                running.say(&format!("{table}\nlist table inet {}\n", name())).await?;
                running.read_table().await?;
                Ok(running)
            }
            PacketFault::Delay { device, delay, jitter } => {
                let [delay, jitter] = [delay, jitter].map(|time| format!("{}us", time.as_micros()));
                let script = [TC, "netem", device, "delay", &delay, &jitter];
                let mut running = Running::spawn("tc", "iproute2", &script)?;
                match running.line().await? {
                    Some(line) if line == "ready" => Ok(running),
                    line => Err(running.failure(&line.unwrap_or_default())),
                }
            }
        }
    }
}

/// The name of this process' table.
fn name() -> String {
    format!("quorate_chaos_{}", std::process::id())
}

impl DroppedPackets {
    fn table(&self) -> String {
        let mut table = format!("table inet {} {{ flags owner; ", name());
        let chains = [(Direction::In, "input", 's', 'd'), (Direction::Out, "output", 'd', 's')];
        for (direction, hook, peer, own) in chains {
            if ![direction, Direction::Both].contains(&self.direction) {
                continue;
            }
            let start = format!("chain {hook} {{ type filter hook {hook} priority -10; ");
            table += &start;
            if self.direction == Direction::Both && hook == "input" {
                // These packets were in the other chain before.
                table += "iifname \"lo\" accept; ";
            }
            // The kernel's numbers go up to 99.
            let share = match self.percent {
                100.. => String::new(),
                percent => format!("numgen random mod 100 < {percent} "),
            };
            for condition in self.conditions(peer, own) {
                table += &format!("{condition}{share}counter drop; ");
            }
            table += "}; ";
        }
        table + "}"
    }

    /// A packet matches one of these. `peer` and `own` are the letters for source and destination.
    fn conditions(&self, peer: char, own: char) -> Vec<String> {
        let hosts = self.hosts.iter().map(|host| {
            let family = if host.is_ipv4() { "ip" } else { "ip6" };
            format!("{family} {peer}addr {host} ")
        });
        let hosts: Vec<String> =
            if self.hosts.is_empty() { vec![String::new()] } else { hosts.collect() };
        let ports: Vec<String> = self.ports.iter().map(ToString::to_string).collect();
        let ports = match ports.join(", ") {
            none if none.is_empty() => vec![String::new()],
            some => [own, peer]
                .map(|side| format!("meta l4proto {{ tcp, udp }} th {side}port {{ {some} }} "))
                .to_vec(),
        };
        hosts
            .iter()
            .flat_map(|host| ports.iter().map(move |port| format!("{host}{port}")))
            .collect()
    }
}

impl Running {
    fn spawn(
        program: &'static str,
        package: &'static str,
        script: &[&str],
    ) -> Result<Running, PacketError> {
        let mut command = Command::new("sh");
        command.arg("-c").args(script).stdin(Stdio::piped()).stdout(Stdio::piped());
        // Ctrl-C must not end it before this process has read what it did.
        let spawned = command.process_group(0).spawn();
        let missing = |error: std::io::Error| PacketError::Missing {
            program,
            package,
            reason: error.to_string(),
        };
        let mut process = spawned.map_err(missing)?;
        let (Some(input), Some(output)) = (process.stdin.take(), process.stdout.take()) else {
            unreachable!("both were asked for")
        };
        Ok(Running { program, input, output: BufReader::new(output).lines(), process })
    }

    async fn say(&mut self, text: &str) -> Result<(), PacketError> {
        let written = self.input.write_all(text.as_bytes()).await;
        // If it has ended, its output says why.
        if written.is_err() {
            let line = self.line().await?.unwrap_or_default();
            return Err(self.failure(&line));
        }
        Ok(())
    }

    /// The next line, unless the program has ended.
    async fn line(&mut self) -> Result<Option<String>, PacketError> {
        match timeout(TIMEOUT, self.output.next_line()).await {
            Ok(line) => line.map_err(|error| PacketError::Failed(self.program, error.to_string())),
            Err(_) => Err(PacketError::Failed(
                self.program,
                format!("it does not respond within {TIMEOUT:?}"),
            )),
        }
    }

    fn failure(&self, line: &str) -> PacketError {
        let program = self.program;
        let reason = line.trim().to_owned();
        match line {
            line if line.contains("not found") => {
                let package = if program == "nft" { "nftables" } else { "iproute2" };
                PacketError::Missing { program, package, reason }
            }
            line if line.contains("not permitted") => PacketError::NotPermitted,
            line if line.contains("qdisc kind is unknown") => PacketError::NoNetem,
            _ => PacketError::Failed(program, reason),
        }
    }

    /// Reads the table as `nft` lists it, and returns how many packets it has dropped.
    async fn read_table(&mut self) -> Result<u64, PacketError> {
        let mut dropped = 0;
        loop {
            let Some(line) = self.line().await? else { return Err(self.failure("it has ended")) };
            if line.contains("Error:") || line.contains("not found") {
                return Err(self.failure(&line));
            }
            dropped += packets(&line);
            if line == "}" {
                return Ok(dropped);
            }
        }
    }

    /// Ends the fault. Returns how many packets were dropped; `None` if nobody counts them.
    ///
    /// # Errors
    /// [`PacketError`], if the counters cannot be read. The fault is over all the same.
    pub async fn end(mut self) -> Result<Option<u64>, PacketError> {
        let dropped = if self.program == "nft" {
            self.say(&format!("list table inet {}\n", name())).await?;
            Some(self.read_table().await?)
        } else {
            None
        };
        drop(self.input);
        // It removes the fault now.
        let _ = timeout(TIMEOUT, self.process.wait()).await;
        Ok(dropped)
    }
}

/// The number in `counter packets 3 bytes 180 drop`.
fn packets(line: &str) -> u64 {
    let number = line
        .split_once("counter packets ")
        .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    number.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::{Direction, DroppedPackets, packets};

    #[test]
    fn rules_name_hosts_and_ports() {
        let check = |hosts: &[&str], ports: &[u16], direction, expect: &[&str], rules: usize| {
            let hosts = hosts.iter().map(|host| host.parse().expect("an address")).collect();
            let table =
                DroppedPackets { hosts, ports: ports.to_vec(), percent: 30, direction }.table();
            assert!(expect.iter().all(|part| table.contains(part)), "{table}");
            assert_eq!(table.matches("mod 100 < 30 counter drop").count(), rules, "{table}");
        };
        check(
            &["10.0.0.7"],
            &[],
            Direction::Both,
            &["ip saddr 10.0.0.7 ", "ip daddr 10.0.0.7 "],
            2,
        );
        check(&["::1"], &[], Direction::In, &["hook input", "ip6 saddr ::1 "], 1);
        check(
            &[],
            &[80, 81],
            Direction::Out,
            &["hook output", "th sport { 80, 81 }", "th dport"],
            2,
        );
        check(&["10.0.0.7", "10.0.0.8"], &[80], Direction::Both, &[], 8);
    }

    #[test]
    fn counters_are_read() {
        assert_eq!(packets("\t\ttcp dport 9 counter packets 12 bytes 720 drop"), 12);
        assert_eq!(packets("\tchain input {"), 0);
    }
}
