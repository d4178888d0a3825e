//! Translates etcd's command line to that of `quorate serve`.
//!
//! As in etcd, flags override variables, and the last value of a flag counts. Flags can have one or
//! two dashes, and their values follow `=` or a space.

use super::file;
use super::flags::{Effect, FLAGS, Flag, find, variable};
use quorate_command::args::duration;
use std::collections::BTreeMap;

const CONFIG_FILE: &str = "config-file";

/// A translated command line.
#[derive(PartialEq, Eq, Debug, Default)]
pub(super) struct Translated {
    /// The flags for `quorate serve`.
    pub(super) serve: Vec<String>,
    /// Warnings about flags without effect.
    pub(super) notes: Vec<String>,
    /// The command line only asks for the version.
    pub(super) wants_version: bool,
}

/// Translates a command line. `environment` has the process's variables, and `read` returns the
/// text of a file. As in etcd, a configuration file replaces all flags and variables.
///
/// # Errors
/// The unsupported setting, and what to do instead.
pub(super) fn translate(
    arguments: &[String],
    environment: &BTreeMap<String, String>,
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<Translated, String> {
    let mut translated = Translated::default();
    let mut given: BTreeMap<&'static str, String> = BTreeMap::new();
    for flag in FLAGS.iter() {
        if let Some(value) = environment.get(&variable(flag.name)) {
            given.insert(flag.name, checked(flag, value)?);
        }
    }

    // Flags override variables.
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let Some(text) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
            return Err(format!(
                "'{argument}' is not a valid flag; all of etcd's flags begin with dashes"
            ));
        };

        let (name, value) =
            text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        if name == "version" {
            translated.wants_version = true;
            return Ok(translated);
        }

        let flag = find(name).ok_or_else(|| {
            format!("--{name} is not an etcd flag; `quorate etcd --help` lists all flags")
        })?;
        let value = match value {
            Some(value) => value.to_owned(),
            None if flag.is_switch => "true".to_owned(),
            None => rest.next().ok_or_else(|| format!("--{name} needs a value"))?.clone(),
        };
        given.insert(flag.name, checked(flag, &value)?);
    }

    if let Some(path) = given.get(CONFIG_FILE).filter(|path| !path.is_empty()) {
        given =
            read(path).and_then(|text| of_file(&text)).map_err(|why| format!("{path}: {why}"))?;
    }

    translated.notes = notes(&given);
    translated.serve = serve(&given)?;
    Ok(translated)
}

fn of_file(text: &str) -> Result<BTreeMap<&'static str, String>, String> {
    let flag = |(name, value): (String, String)| {
        let flag = find(&name).filter(|flag| flag.name != CONFIG_FILE);
        let flag = flag.ok_or_else(|| format!("{name} is not an etcd setting"))?;
        Ok((flag.name, checked(flag, &value)?))
    };
    file::parse(text)?.into_iter().map(flag).collect()
}

/// Rejects values that are not supported.
fn checked(flag: &Flag, value: &str) -> Result<String, String> {
    let name = flag.name;
    let value = if flag.is_switch {
        match value {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => "true",
            "0" | "f" | "F" | "false" | "FALSE" | "False" => "false",
            _ => return Err(format!("--{name}: {value:?} must be true or false")),
        }
    } else {
        value
    };
    match flag.effect {
        Effect::Refused(_) if value.is_empty() => Ok(String::new()),
        Effect::Refused(why) => Err(format!("--{name} is not supported: {why}")),
        Effect::Only(only, why) if value != only => {
            Err(format!("--{name}={value} is not supported, only {only:?}: {why}"))
        }
        _ => Ok(value.to_owned()),
    }
}

fn notes(given: &BTreeMap<&'static str, String>) -> Vec<String> {
    let note = |name: &&'static str| match find(name)?.effect {
        Effect::Nothing(why) => Some(format!("--{name} has no effect: {why}")),
        _ => None,
    };
    given.keys().filter_map(note).collect()
}

/// The flags for `serve`, from the given flags and etcd's defaults.
fn serve(given: &BTreeMap<&'static str, String>) -> Result<Vec<String>, String> {
    let get = |name: &str| given.get(name).map(String::as_str).filter(|value| !value.is_empty());
    check_tls(&get)?;

    let name = get("name").unwrap_or("default");
    let data = get("data-dir").map_or_else(|| format!("{name}.etcd"), str::to_owned);
    let listen_client = addresses(
        "listen-client-urls",
        get("listen-client-urls").unwrap_or("http://localhost:2379"),
    )?;
    let listen_peer =
        addresses("listen-peer-urls", get("listen-peer-urls").unwrap_or("http://localhost:2380"))?;
    let advertised = get("initial-advertise-peer-urls").unwrap_or("http://localhost:2380");

    let mut serve: Vec<String> = Vec::new();
    let mut put = |name: &str, value: &str| serve.extend([format!("--{name}"), value.to_owned()]);
    put("auto-compaction-retention", get("auto-compaction-retention").unwrap_or("0"));
    put("name", name);
    put("data-dir", &data);
    put("listen-client", &listen_client.join(","));
    if let Some(urls) = get("listen-client-http-urls") {
        put("listen-client-http", &addresses("listen-client-http-urls", urls)?.join(","));
    }
    if let Some(urls) = get("listen-metrics-urls") {
        addresses("listen-metrics-urls", urls)?;
        put("listen-metrics", urls);
    }

    put("listen-peer", &listen_peer.join(","));
    put("cluster", &cluster(get("initial-cluster"), name, advertised)?);
    put("cluster-token", get("initial-cluster-token").unwrap_or("etcd-cluster"));
    if let Some(urls) = get("advertise-client-urls") {
        put("advertise-client", urls);
    } else if given.contains_key("listen-client-urls") {
        return Err(
            "--advertise-client-urls is required when --listen-client-urls is set".to_owned()
        );
    }
    match get("initial-cluster-state") {
        None | Some("new") => {}
        Some("existing") => put("cluster-state", "existing"),
        Some(other) => {
            return Err(format!(
                "--initial-cluster-state: \"{other}\" must be \"new\" or \"existing\""
            ));
        }
    }
    observing(&get, &mut put)?;

    // The remaining flags keep their values, and change at most their names.
    for flag in FLAGS.iter() {
        if let (Effect::Serve(own), Some(value)) = (flag.effect, get(flag.name)) {
            let own = own.unwrap_or(flag.name);
            if serve.contains(&format!("--{own}")) {
                // The flag has a default above, or also an older name.
                continue;
            }
            match (flag.is_switch, value) {
                (true, "true") => serve.push(format!("--{own}")),
                (true, _) => {}
                // In etcd, this means no limit, which is the default here.
                (false, value) if own == "quota-backend-bytes" && value.starts_with('-') => {}
                (false, value) => serve.extend([format!("--{own}"), value.to_owned()]),
            }
        }
    }
    Ok(serve)
}

/// Refuses URLs that ask for TLS without a certificate, as etcd does. Their schemes are not passed
/// on to `serve`.
fn check_tls<'a>(get: &impl Fn(&str) -> Option<&'a str>) -> Result<(), String> {
    // With the file, a node always requires certificates.
    if get("peer-client-cert-auth") == Some("true") && get("peer-trusted-ca-file").is_none() {
        return Err("--peer-client-cert-auth needs --peer-trusted-ca-file".to_owned());
    }
    let of_clients = ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"];
    let of_peers = ["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"];
    let asks = |flag: &&str| {
        get(flag).is_some_and(|urls| urls.contains("https://") || urls.contains("unixs://"))
    };
    for (prefix, flags) in [("", of_clients), ("peer-", of_peers)] {
        let has_tls = get(&format!("{prefix}cert-file")).is_some()
            || get(&format!("{prefix}auto-tls")) == Some("true");
        if let Some(flag) = flags.into_iter().find(asks).filter(|_| !has_tls) {
            return Err(format!(
                "--{flag} asks for TLS, but there is no certificate: set --{prefix}cert-file and --{prefix}key-file, \
                 or --{prefix}auto-tls"
            ));
        }
    }
    Ok(())
}

/// Flags for logs and traces. By default, etcd sends traces to this host and records only requests
/// that clients want to be traced.
fn observing<'a>(
    get: &impl Fn(&str) -> Option<&'a str>,
    put: &mut impl FnMut(&str, &str),
) -> Result<(), String> {
    match get("log-level") {
        None => {}
        Some(level @ ("debug" | "info" | "warn" | "error")) => put("log-level", level),
        Some("dpanic" | "panic" | "fatal") => put("log-level", "error"),
        Some(other) => {
            return Err(format!("--log-level: \"{other}\" must be debug, info, warn or error"));
        }
    }
    match get("log-format") {
        None => {}
        Some("json") => put("log-format", "json"),
        Some("console") => put("log-format", "text"),
        Some(other) => {
            return Err(format!("--log-format: \"{other}\" must be \"json\" or \"console\""));
        }
    }
    match get("log-outputs") {
        None | Some("default") => {}
        Some(output) => put("log-output", output),
    }
    let either = |name: &str| get(name).or_else(|| get(&format!("experimental-{name}")));
    if let Some(text) = either("warning-unary-request-duration") {
        put("slow-request", &milliseconds("warning-unary-request-duration", text)?);
    }
    if either("enable-distributed-tracing") == Some("true") {
        put("otlp-endpoint", either("distributed-tracing-address").unwrap_or("localhost:4317"));
        put("otlp-service-name", either("distributed-tracing-service-name").unwrap_or("etcd"));
        put(
            "trace-samples-per-million",
            either("distributed-tracing-sampling-rate").unwrap_or("0"),
        );
    }
    Ok(())
}

/// Converts a duration such as `1m30s`, `1.5s` or `300ms` to whole milliseconds.
fn milliseconds(flag: &str, text: &str) -> Result<String, String> {
    let time = duration(text).ok().map(|time| time.as_millis().to_string());
    time.ok_or_else(|| format!("--{flag}: {text:?} is not a duration such as 300ms or 1.5s"))
}

/// Converts `NAME=URL,…` to `NAME=HOST:PORT,…`.
fn cluster(given: Option<&str>, name: &str, advertised: &str) -> Result<String, String> {
    let Some(given) = given else {
        let own = addresses("initial-advertise-peer-urls", advertised)?;
        return Ok(own
            .iter()
            .map(|address| format!("{name}={address}"))
            .collect::<Vec<_>>()
            .join(","));
    };
    let mut members: Vec<String> = Vec::new();
    for member in given.split(',') {
        let (name, url) = member.split_once('=').ok_or_else(|| {
            format!("--initial-cluster: {member:?} does not have the form NAME=URL")
        })?;
        members.push(format!("{name}={}", address("initial-cluster", url)?));
    }
    if !members.iter().any(|member| member.starts_with(&format!("{name}="))) {
        return Err(format!(
            "couldn't find local name {name:?} in the initial cluster configuration {given:?}; set --name to this member's name"
        ));
    }
    Ok(members.join(","))
}

fn addresses(flag: &str, urls: &str) -> Result<Vec<String>, String> {
    urls.split(',').map(|url| address(flag, url)).collect()
}

/// The `host:port` of a URL. The URL of a Unix socket stays as it is; members cannot connect to
/// each other over one.
fn address(flag: &str, url: &str) -> Result<String, String> {
    let url = url.trim();
    let is_for_clients = flag.starts_with("listen-") && flag != "listen-peer-urls";
    if is_for_clients && (url.starts_with("unix://") || url.starts_with("unixs://")) {
        return Ok(url.to_owned());
    }
    let rest = url
        .strip_prefix("http://")
        .or_else(|| url.strip_prefix("https://"))
        .ok_or_else(|| format!("--{flag}: {url:?} must start with http:// or https://"))?;
    let rest = rest.trim_end_matches('/');
    let has_port = rest
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if rest.contains('/') || !has_port {
        return Err(format!("--{flag}: {url:?} must have a host and a port, and no path"));
    }
    Ok(rest.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{Translated, translate};
    use std::collections::BTreeMap;

    fn translated(line: &str, environment: &[(&str, &str)]) -> Result<Translated, String> {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let environment: BTreeMap<String, String> = environment
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        translate(&arguments, &environment, |path| match path {
            "etcd.yml" => Ok("name: a\ndata-dir: /f\nmax-txn-ops: 1000\n".to_owned()),
            "bad.yml" => Ok("nmae: a\n".to_owned()),
            _ => Err("no such file".to_owned()),
        })
    }

    #[test]
    fn a_command_line_is_translated() {
        let check = |line: &str, environment: &[(&str, &str)], expect: &str| {
            let serve = translated(line, environment).expect("valid").serve.join(" ");
            assert_eq!(serve, format!("--auto-compaction-retention 0 {expect}"), "{line}");
        };
        check(
            "",
            &[],
            "--name default --data-dir default.etcd --listen-client localhost:2379 --listen-peer localhost:2380 \
             --cluster default=localhost:2380 --cluster-token etcd-cluster",
        );
        check(
            "--name a -data-dir=/d --listen-client-urls http://1.2.3.4:1,http://127.0.0.1:2 --advertise-client-urls=http://h:1 \
             --listen-peer-urls http://0.0.0.0:3 --initial-cluster a=http://h:3,b=http://i:3/ --initial-cluster-token t \
             --initial-cluster-state existing --election-timeout 500 --client-cert-auth --auto-tls=false",
            &[],
            "--name a --data-dir /d --listen-client 1.2.3.4:1,127.0.0.1:2 --listen-peer 0.0.0.0:3 --cluster a=h:3,b=i:3 --cluster-token t \
             --advertise-client http://h:1 --cluster-state existing --election-timeout 500 --client-cert-auth",
        );
        check(
            "--name b",
            &[
                ("ETCD_NAME", "a"),
                ("ETCD_DATA_DIR", "/e"),
                ("ETCD_UNKNOWN", "x"),
                ("ETCD_DISCOVERY", ""),
            ],
            "--name b --data-dir /e --listen-client localhost:2379 --listen-peer localhost:2380 --cluster b=localhost:2380 \
             --cluster-token etcd-cluster",
        );
    }

    #[test]
    fn a_configuration_file_stands_for_all_flags() {
        let serve = translated("--name b --config-file etcd.yml", &[("ETCD_NAME", "c")])
            .expect("valid")
            .serve;
        assert!(serve.join(" ").contains(" --name a --data-dir /f "), "{serve:?}");
        assert!(serve.join(" ").ends_with(" --max-txn-ops 1000"), "{serve:?}");
    }

    #[test]
    fn a_retention_replaces_the_default_of_etcd() {
        let serve =
            translated("--auto-compaction-retention 5m", &[]).expect("valid").serve.join(" ");
        assert!(serve.starts_with("--auto-compaction-retention 5m "), "{serve}");
        assert_eq!(serve.matches("retention").count(), 1, "{serve}");
    }

    #[test]
    fn members_may_have_several_urls_for_peers() {
        let line = "--name a --listen-peer-urls http://h:1,http://i:1 --initial-cluster a=http://h:1,a=http://i:1,b=http://j:1";
        let serve = translated(line, &[]).expect("valid").serve.join(" ");
        assert!(serve.contains("--listen-peer h:1,i:1 --cluster a=h:1,a=i:1,b=j:1 "), "{serve}");
    }

    #[test]
    fn a_url_with_tls_needs_a_certificate() {
        for (line, own, other) in [
            (
                "--advertise-client-urls http://h:1 --listen-client-urls https://h:1",
                "--",
                "--peer-",
            ),
            (
                "--advertise-client-urls http://h:1 --listen-client-urls http://h:1,unixs://a",
                "--",
                "--peer-",
            ),
            ("--listen-client-http-urls https://h:1", "--", "--peer-"),
            ("--listen-metrics-urls https://h:1", "--", "--peer-"),
            ("--listen-peer-urls https://h:1", "--peer-", "--"),
            ("--initial-advertise-peer-urls https://h:1", "--peer-", "--"),
            ("--initial-cluster default=http://h:1,b=https://i:1/", "--peer-", "--"),
        ] {
            let error = translated(&format!("{line} {own}auto-tls=false {other}auto-tls"), &[])
                .expect_err(line);
            assert!(error.contains(&format!("set {own}cert-file")), "{error}");
            for tls in ["auto-tls", "cert-file c"] {
                assert!(translated(&format!("{line} {own}{tls}"), &[]).is_ok(), "{line}");
            }
        }
    }

    #[test]
    fn ports_for_pages_are_kept() {
        let line = "--auto-tls --listen-client-http-urls http://h:1 --listen-metrics-urls https://i:2,http://i:3";
        let serve = translated(line, &[]).expect("valid").serve.join(" ");
        assert!(
            serve.contains("--listen-client-http h:1 --listen-metrics https://i:2,http://i:3 "),
            "{serve}"
        );
        assert!(translated("--listen-metrics-urls i:2", &[]).is_err());
    }

    #[test]
    fn logs_and_traces_are_chosen_by_etcds_names() {
        let check = |line: &str, expect: &str| {
            let serve = translated(line, &[]).expect("valid").serve.join(" ");
            assert!(serve.ends_with(expect), "{line}: {serve}");
        };
        check("--log-level panic --log-format console", "--log-level error --log-format text");
        check("--distributed-tracing-address h:1", "--cluster-token etcd-cluster");
        check(
            "--experimental-enable-distributed-tracing --experimental-distributed-tracing-sampling-rate 5",
            "--otlp-endpoint localhost:4317 --otlp-service-name etcd --trace-samples-per-million 5",
        );
        check(
            "--enable-distributed-tracing --distributed-tracing-address h:1 --distributed-tracing-service-name s",
            "--otlp-endpoint h:1 --otlp-service-name s --trace-samples-per-million 0",
        );
        check(
            "--log-outputs /var/log/etcd.log,stderr --warning-unary-request-duration 1m1.5s",
            "--log-output /var/log/etcd.log,stderr --slow-request 61500",
        );
        assert!(translated("--log-level loud", &[]).is_err());
        assert!(translated("--warning-unary-request-duration 5", &[]).is_err());
    }

    #[test]
    fn flags_without_effect_are_reported() {
        let found =
            translated("--snapshot-count 5000 --pre-vote --logger=zap", &[]).expect("valid");
        assert_eq!(found.notes.len(), 3, "{:?}", found.notes);
        assert!(translated("--name x --version", &[]).expect("valid").wants_version);
    }

    #[test]
    fn what_cannot_be_kept_is_refused_with_advice() {
        let check = |line: &str, expect: &str| {
            let error = translated(line, &[]).expect_err(line);
            assert!(error.contains(expect), "{line}: {error}");
        };
        check("--discovery http://d", "--initial-cluster");
        check("--unsafe-no-fsync", "on disk");
        check("--enable-v2=maybe", "must be true or false");
        check("--enable-v3", "is not an etcd flag");
        check("--name", "needs a value");
        check("serve", "not a valid flag");
        check("--listen-client-urls http://h:1", "--advertise-client-urls is required");
        check(
            "--listen-client-urls h:1 --advertise-client-urls http://h:1",
            "must start with http:// or https://",
        );
        check("--listen-peer-urls unix://a:1", "must start with http:// or https://");
        check("--config-file bad.yml", "bad.yml: nmae is not an etcd setting");
        check("--config-file other.yml", "other.yml: no such file");
        check("--initial-cluster a=http://h:1", "local name \"default\"");
        check("--initial-cluster-state maybe", "must be \"new\" or \"existing\"");
    }
}
