//! `quorate chaos experiment probe`: checks latency and errors of a page. Unlike a single request,
//! this detects one slow instance.

use http::Uri;
use quorate_chaos::experiment::{Measurement, probe};
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_tls::TlsOptions;
use serde_json::json;
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(super) struct Args {
    /// The page, as http://HOST:PORT/PATH or https://HOST/PATH
    #[arg(value_parser = page)]
    url: Uri,
    /// How many requests to send, one after another
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u32).range(1..))]
    requests: u32,
    /// 99 of 100 requests must get a response in this time
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1s")]
    p99: Duration,
    /// Percentage of requests that may fail
    #[arg(long, value_name = "PERCENT", default_value = "1")]
    errors: f64,
    /// A request without a response fails after this time
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5s")]
    timeout: Duration,
    /// Accept any certificate
    #[arg(long)]
    insecure_skip_tls_verify: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

fn page(url: &str) -> Result<Uri, &'static str> {
    let url: Uri = url.parse().map_err(|_| "this is no URL")?;
    match (url.scheme_str(), url.host()) {
        (Some("http" | "https"), Some(host)) if !host.is_empty() => Ok(url),
        _ => Err("the URL must begin with http:// or https:// and a host"),
    }
}

impl Args {
    pub(super) async fn go(self) -> Result<(), Failure> {
        let Args {
            url,
            requests,
            p99,
            errors,
            timeout,
            insecure_skip_tls_verify: skip_verify,
            json,
        } = self;
        let tls = TlsOptions { skip_verify, ..TlsOptions::default() };
        let Measurement { p99: found, failed_percent } = probe(&url, requests, tls, timeout).await;
        let found_ms = found.as_secs_f64() * 1e3;
        if json {
            print_json(
                &json!({ "requests": requests, "failed_percent": failed_percent, "p99_ms": found_ms }),
            )?;
        } else {
            println!("{requests} requests: {failed_percent:.1} % failed, p99 {found_ms:.1} ms");
        }
        if failed_percent > errors {
            return Err(Failure::new(format!("{failed_percent:.1} % of the requests failed")));
        }
        if found > p99 {
            return Err(Failure::new(format!("99 of 100 requests took up to {found_ms:.0} ms")));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::page;

    #[test]
    fn a_page_has_a_scheme_and_a_host() {
        let check = |url, is_valid| assert_eq!(page(url).is_ok(), is_valid, "{url}");
        ["http://a:8080/b/c?d", "http://a", "https://[::1]/b"]
            .into_iter()
            .for_each(|url| check(url, true));
        ["ftp://a/", "a:80", "/b", "http:///b", ""].into_iter().for_each(|url| check(url, false));
    }
}
