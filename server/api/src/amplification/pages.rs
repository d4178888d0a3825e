//! Builds extreme requests for the routes of the HTTP API.

use serde_json::json;

const HUGE: &str = "18446744073709551615";
/// The lengths of bodies: just below the limits of sagas, of idempotency keys, and of all others.
const LENS_BYTES: [usize; 3] = [250 << 10, 1000 << 10, 2000 << 10];

/// The requests for a route, and whether they take a body. A route with a fixed path needs no entry
/// here.
///
/// # Panics
/// If a route with a variable path is not listed.
pub(super) fn lines(route: &str) -> Vec<(String, bool)> {
    let below: &[&str] = match route {
        "/v1/leaderboards/*" => &[
            "PUT b",
            "POST b/scores",
            "GET b",
            "GET b/top?count=N",
            "GET b/top?from=N",
            "GET b/estimate?score=N",
            "GET b/players/p",
            "GET b/players/p/around?count=N",
            "DELETE b/players/p",
            "DELETE b",
        ],
        "/v1/sagas" => {
            &["POST ?operation=edit&limit=N", "GET ?limit=N&older_than_s=N", "GET ?count&search=x"]
        }
        "/v1/sagas/*" => &[
            "POST repeats",
            "POST parallel",
            "POST unknown",
            "POST s/edit",
            "POST s/done",
            "POST s/not-done",
            "POST s/signal/w",
            "GET s",
            "PUT definitions/d",
            "PUT choreographies/c",
            "POST choreographies/c",
            "GET choreographies/c?late",
            "GET choreographies/c/s",
        ],
        "/v1/idempotency/*" => &["POST s", "PUT s"],
        "/v1/limits/*" => {
            &["PUT d", "GET d", "POST d/k=v?hits=N", "POST d/k=v/k=v/k=v", "DELETE d"]
        }
        "/v1/keyspaces/*" => &[
            "PUT redis/keys/k",
            "GET redis/keys/k",
            "PUT redis/siblings/s",
            "GET redis/siblings/s?reads=N",
            "POST redis/commands",
            "POST redis/alter",
            "POST redis/convert",
            "POST redis/copy",
        ],
        "/v1/jobs/*" => &["GET N", "GET N?wait_ms=N", "POST N/cancel"],
        "/v1/backup/*" => &[
            "POST enable",
            "GET manifest",
            "GET objects/../N",
            "POST load?id=256",
            "POST load?id=N",
        ],
        "/v1/*" | "/console/*" => &["GET ", "GET ../../N"],
        "/livez/*" | "/readyz/*" => &["GET ", "GET ?verbose&exclude=N"],
        _ if route.contains(['*', '{']) => panic!("list the extreme requests for {route} here"),
        _ => &["GET ", "GET ?verbose&exclude=N", "POST ", "PUT ", "DELETE "],
    };

    let path = route.trim_end_matches('*');
    let mut lines = Vec::new();
    for (method, rest) in below.iter().filter_map(|line| line.split_once(' ')) {
        let line = |number| format!("{method} {path}{}", rest.replace('N', number));
        lines.push((line(HUGE), matches!(method, "PUT" | "POST")));
        if let Some((_, query)) = line("2147483647").split_once('?') {
            lines.push((
                format!("{}{}", line("2147483647"), format!("&{query}").repeat(1000)),
                false,
            ));
            lines.push((line("2147483647"), false));
        }
    }
    lines
}

/// Requests that store what the others refer to.
pub(super) fn preparation(route: &str) -> Vec<(String, String)> {
    if route != "/v1/sagas" {
        return Vec::new();
    }
    let define = |name: &str, steps| {
        let definition = json!({ "saga": { "name": name }, "step": steps });
        (format!("PUT /v1/sagas/definitions/{name}"), definition.to_string())
    };
    let call = |number: usize| json!({ "name": format!("s{number}"), "kind": "read-only", "call": "http://a/", "parallel": number > 0 });
    let repeats =
        json!({ "name": "r", "kind": "pivot", "call": "http://a/", "body": vec!["{input}"; 2000] });
    let wait = json!({ "name": "w", "kind": "wait", "signal": true });
    let mut all = vec![
        define("repeats", vec![wait, repeats]),
        define("parallel", (0..32).map(call).collect()),
        ("POST /v1/sagas/repeats?id=s".to_owned(), String::new()),
    ];
    all.extend(
        (0..8).map(|number| (format!("POST /v1/sagas/repeats?id=s{number}"), String::new())),
    );
    all
}

/// Bodies with their descriptions. The first one is empty.
pub(super) fn bodies() -> Vec<(String, String)> {
    let mut bodies = vec![("no body".to_owned(), String::new())];
    // The fields that routes look for, so that the value is used.
    let fields = r#""reason":"r","step":"w","fingerprint":"f","attempt":{"scope":"s","key":"k"}"#;

    for len_bytes in LENS_BYTES {
        let repeated = |item: &str| item.repeat(len_bytes / item.len());
        let numbered = |item: &dyn Fn(usize) -> String| {
            (0..len_bytes / item(100_000).len()).map(item).collect::<String>()
        };
        let rule =
            |n| format!(r#"{{"key":"{n}","rate_limit":{{"unit":"day","requests_per_unit":1}}}},"#);

        let all = [
            ("objects", format!(r#"{{"input":[{}0],{fields}}}"#, repeated(r#"{"":0},"#))),
            (
                "nested objects",
                format!(r#"{{"response":[{}0],{fields}}}"#, repeated(r#"{"":{"":{"":{"":0}}}},"#)),
            ),
            ("tables", numbered(&|n| format!("{n}.a.a.a.a.a.a.a.a=1\n"))),
        ];
        bodies.extend(all.map(|(name, body)| (format!("{len_bytes} bytes of {name}"), body)));

        if len_bytes == LENS_BYTES[0] {
            let all = [
                ("a text", format!(r#"{{"input":"{}",{fields}}}"#, repeated("x"))),
                ("numbers", format!(r#"{{"input":[{}0],{fields}}}"#, repeated("0,"))),
                ("brackets", repeated("[")),
                (
                    "commands",
                    format!(
                        r#"[["SET","v","{}"],["MGET"{}]]"#,
                        repeated("x"),
                        r#","v""#.repeat(10_000)
                    ),
                ),
                (
                    "rules",
                    format!(r#"{{"descriptors":[{}]}}"#, numbered(&rule).trim_end_matches(',')),
                ),
            ];
            bodies.extend(all.map(|(name, body)| (name.to_owned(), body)));
        }
    }

    bodies
}
