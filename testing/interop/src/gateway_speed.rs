//! `cargo xtask bench gateway-speed`: measures `quorate service gateway` beside nginx and HAProxy
//! as plain proxies.
//!
//! **Problem.** Requests per second depend on how many cores the load generator leaves. **Idea.**
//! Each proxy gets one thread, the same load and the same web server behind it, and its CPU time
//! for each request is measured, too. Then the gateway runs again with each of its policies.

use quorate_processes::{Process, free_address};
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};
use xtask::packages;

const CONNECTIONS: &str = "32";
const WARM_UP: &str = "2s";
const DURATION: &str = "10s";
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// Policies of the gateway in each run. All others are switched off.
const POLICIES: [(&str, &str); 6] = [
    ("gateway, plain", ""),
    ("  + retry budget", "retry = true"),
    ("  + breaker", "breaker = true"),
    ("  + adaptive limit", "limit = true"),
    ("  + all three", "retry = true\nbreaker = true\nlimit = true"),
    ("  + hedges", "retry = true\nbreaker = true\nlimit = true\nhedge = true"),
];

/// The results of one run.
struct Measured {
    requests_per_s: f64,
    p99: String,
    cpu_us: f64,
}

/// Measures with the binary given with `--binary`, or with a released one that it builds.
///
/// # Errors
/// If a program does not run.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let binary = match arguments {
        [] => xtask::binary::build_optimized(root, "dist")?,
        [option, binary] if option == "--binary" => PathBuf::from(binary),
        _ => {
            return Err(
                "options: --binary FILE   measure this binary instead of building one".to_owned()
            );
        }
    };
    packages::need(&["haproxy", "nginx-light", "wrk"])?;
    let dir = root.join("target/gateway-speed");
    fs::create_dir_all(&dir).map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
    let ports: Vec<String> = (0..2 + 2 + POLICIES.len()).map(|_| free_address()).collect();
    let [service, direct, nginx, haproxy, gateways @ ..] = ports.as_slice() else {
        return Err("there are too few ports".to_owned());
    };
    let _service = start(&dir, "service.conf", &web_server(service), service, nginx_command)?;
    println!("{:<20}{:>14}{:>12}{:>18}", "", "requests/s", "p99", "CPU per request");
    {
        let server = start(&dir, "direct.conf", &web_server(direct), direct, nginx_command)?;
        print("no proxy", &measure(&server, direct)?);
    }
    {
        let server = start(&dir, "nginx.conf", &nginx_proxy(nginx, service), nginx, nginx_command)?;
        print("nginx", &measure(&server, nginx)?);
    }
    {
        let config = haproxy_config(haproxy, service);
        let server = start(&dir, "haproxy.cfg", &config, haproxy, |path| {
            let mut command = Command::new("haproxy");
            command.arg("-db").arg("-f").arg(path);
            command
        })?;
        print("HAProxy", &measure(&server, haproxy)?);
    }
    for ((name, policies), address) in POLICIES.iter().zip(gateways) {
        let config = gateway_config(address, service, policies);
        let server = start(&dir, "gateway.toml", &config, address, |path| {
            let mut command = Command::new(&binary);
            command
                .args(["service", "gateway", "--config"])
                .arg(path)
                .env("TOKIO_WORKER_THREADS", "1");
            command
        })?;
        print(name, &measure(&server, address)?);
    }
    Ok(())
}

/// Starts a server with a configuration file, and waits until it listens.
fn start(
    dir: &Path,
    file: &str,
    config: &str,
    address: &str,
    command: impl Fn(&Path) -> Command,
) -> Result<Process, String> {
    let path = dir.join(file);
    fs::write(&path, config)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    let mut command = command(&path);
    let mut server = Process::start(command.current_dir(dir), &path.with_extension("log"));
    let deadline = Instant::now() + READY_TIMEOUT;
    while TcpStream::connect(address).is_err() {
        if Instant::now() > deadline || server.has_exited() {
            return Err(format!("does not listen: {command:?}"));
        }
        sleep(Duration::from_millis(20));
    }
    Ok(server)
}

fn measure(server: &Process, address: &str) -> Result<Measured, String> {
    load(address, WARM_UP)?;
    let before = cpu_s(server.id());
    let output = load(address, DURATION)?;
    let cpu_s = cpu_s(server.id()) - before;
    let field = |name: &str| {
        let line = output.lines().find(|line| line.trim_start().starts_with(name));
        line.and_then(|line| line.split_whitespace().last()).map(str::to_owned)
    };
    let count = output.lines().find(|line| line.contains(" requests in "));
    let count = count.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    let (Some(count), Some(rate), Some(p99)) = (count, field("Requests/sec"), field("99%")) else {
        return Err(format!("wrk printed something else:\n{output}"));
    };
    if output.contains("Non-2xx") {
        return Err(format!("some requests failed:\n{output}"));
    }
    let requests_per_s = rate.parse().map_err(|_| format!("`{rate}` is no number"))?;
    Ok(Measured { requests_per_s, p99, cpu_us: cpu_s * 1e6 / count.max(1.0) })
}

fn load(address: &str, duration: &str) -> Result<String, String> {
    let url = format!("http://{address}/");
    let mut command = Command::new("wrk");
    command.args(["-t1", "-c", CONNECTIONS, "-d", duration, "--latency", &url]);
    let output = command.output().map_err(|error| format!("cannot start wrk: {error}"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn print(name: &str, result: &Measured) {
    let Measured { requests_per_s, p99, cpu_us } = result;
    println!("{name:<20}{requests_per_s:>14.0}{p99:>12}{cpu_us:>15.1} µs");
}

/// The CPU time that a process has used.
pub(crate) fn cpu_s(pid: u32) -> f64 {
    quorate_os::Process::with_id(pid).cpu_time().map_or(0.0, |time| time.total().as_secs_f64())
}

fn nginx_command(path: &Path) -> Command {
    let mut command = Command::new("nginx");
    command.arg("-c").arg(path).arg("-p").arg(path.parent().unwrap_or(path)).args(["-e", "stderr"]);
    command
}

/// One process, without logs.
fn nginx(name: &str, http: &str) -> String {
    format!(
        "daemon off; master_process off; pid {name}.pid; error_log stderr crit;\n\
         events {{ worker_connections 4096; }}\n\
         http {{ access_log off; keepalive_requests 1000000000; {http} }}\n"
    )
}

fn web_server(address: &str) -> String {
    let name = address.rsplit(':').next().unwrap_or_default();
    nginx(
        name,
        &format!("server {{ listen {address}; location / {{ return 200 \"hello, world\\n\"; }} }}"),
    )
}

fn nginx_proxy(address: &str, service: &str) -> String {
    nginx(
        "proxy",
        &format!(
            "upstream service {{ server {service}; keepalive 64; keepalive_requests 1000000000; }}\n\
             server {{ listen {address}; location / {{ proxy_pass http://service; proxy_http_version 1.1; \
             proxy_set_header Connection \"\"; }} }}"
        ),
    )
}

fn haproxy_config(address: &str, service: &str) -> String {
    format!(
        "global\n  nbthread 1\ndefaults\n  mode http\n  timeout connect 2s\n  timeout client 60s\n  timeout server 60s\n  \
         http-reuse always\nlisten proxy\n  bind {address}\n  server service {service}\n"
    )
}

fn gateway_config(address: &str, service: &str, policies: &str) -> String {
    let off = ["retry", "breaker", "limit"].into_iter().filter(|name| !policies.contains(name));
    let off: String = off.map(|name| format!("{name} = false\n")).collect();
    format!(
        "listen = \"{address}\"\n[upstream.service]\nhosts = [\"{service}\"]\n[upstream.service.policy]\n{off}{policies}\n\
         [[route]]\nupstream = \"service\"\n"
    )
}
