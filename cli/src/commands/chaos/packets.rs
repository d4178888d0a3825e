//! `quorate chaos drop-packets` and `quorate chaos delay-packets`: faults for all packets, without
//! a proxy.

use quorate_chaos::{Direction, DroppedPackets, PacketFault};
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use quorate_serve::serving::StopSignals;
use std::net::IpAddr;
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(super) struct DropArgs {
    /// Only packets from or to this IP address; can be repeated
    #[arg(long = "host", value_name = "ADDRESS", required_unless_present = "ports")]
    hosts: Vec<IpAddr>,
    /// Only packets from or to this port; can be repeated
    #[arg(long = "port", value_name = "PORT")]
    ports: Vec<u16>,
    /// Percentage of packets to drop
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: u8,
    /// Only packets that arrive (in), or that leave (out)
    #[arg(long, value_parser = ["in", "out", "both"], default_value = "both")]
    direction: String,
    #[command(flatten)]
    time: Time,
}

#[derive(clap::Args, Debug)]
pub(super) struct DelayArgs {
    /// All packets that leave through this network device are late
    #[arg(long, value_name = "NAME")]
    device: String,
    /// How late they are
    #[arg(long, value_name = "TIME", value_parser = duration)]
    delay: Duration,
    /// The delay varies by up to this time
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "0s")]
    jitter: Duration,
    #[command(flatten)]
    time: Time,
}

#[derive(clap::Args, Debug)]
struct Time {
    /// End after this time [default: when you press Ctrl-C]
    #[arg(long = "duration", value_name = "TIME", value_parser = duration)]
    limit: Option<Duration>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

impl DropArgs {
    pub(super) async fn go(&self) -> Result<(), Failure> {
        let direction = match self.direction.as_str() {
            "in" => Direction::In,
            "out" => Direction::Out,
            _ => Direction::Both,
        };
        let hosts = self.hosts.clone();
        let ports = self.ports.clone();
        let packets = DroppedPackets { hosts, ports, percent: self.percent, direction };
        self.time.hold(&PacketFault::Drop(packets)).await
    }
}

impl DelayArgs {
    pub(super) async fn go(&self) -> Result<(), Failure> {
        let Self { device, delay, jitter, time } = self;
        time.hold(&PacketFault::Delay { device: device.clone(), delay: *delay, jitter: *jitter })
            .await
    }
}

impl Time {
    /// Keeps the fault until the time is over, or the user ends it.
    async fn hold(&self, fault: &PacketFault) -> Result<(), Failure> {
        let failed = |error: quorate_chaos::PacketError| Failure::new(error.to_string());
        let mut stop = StopSignals::listen()?;
        let running = fault.start().await.map_err(failed)?;
        match self.limit {
            Some(limit) => eprintln!("The fault is active for {limit:?}."),
            None => eprintln!("The fault is active until you press Ctrl-C."),
        }
        let over = async {
            match self.limit {
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = over => {}
            stopped = stop.wait(&[]) => stopped?,
        }
        match running.end().await.map_err(failed)? {
            Some(0) => {
                Err(Failure::new("no packet was dropped: nobody sent one that matches".to_owned()))
            }
            dropped if self.json => Ok(print_json(&serde_json::json!({ "dropped": dropped }))?),
            Some(dropped) => {
                println!("Dropped {} packets.", grouped(dropped));
                Ok(())
            }
            None => Ok(()),
        }
    }
}
