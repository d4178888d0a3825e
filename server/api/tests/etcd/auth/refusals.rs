//! Responses reveal nothing to unauthenticated clients, or to users who may only write.

use super::*;
use crate::json_api::send;
use quorate_api::start_sagas;

const KEYSPACES: &str = r#"
    [[keyspace]]
    name = "orders"
    level = "sequential"
    [[keyspace]]
    name = "carts"
    level = "linearizable"
    data = "redis"
"#;

/// The status and the body of the response. Each of the `headers` ends with a line break.
async fn http(front: &Front, line: &str, headers: &str, body: &str) -> (u16, String) {
    let response = send(front.address, line, headers, body).await;
    (response.status, response.body)
}

#[tokio::test]
async fn an_unauthenticated_client_gets_the_same_response_whatever_exists() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let root = format!("Authorization: {}\r\n", guarded.root);
    let rules = r#"{"descriptors": []}"#;
    assert_eq!(http(&guarded.front, "PUT /v1/limits/carts", &root, rules).await.0, 200);
    let lines = [
        "GET /v1/keyspaces/NAME/keys/a",
        "GET /v1/keyspaces/NAME/keys/a?reads=2",
        "GET /v1/keyspaces/NAME/siblings/a",
        "GET /v1/keyspaces/NAME/commands",
        "GET /v1/keyspaces/NAME",
        "POST /v1/keyspaces/NAME/delete",
        "POST /v1/keyspaces",
        "GET /v1/leaderboards/NAME",
        "GET /v1/sagas/NAME",
        // Neither an unknown path nor a wrong method changes the response.
        "PATCH /v1/keyspaces/NAME/unknown",
        "PATCH /v1/leaderboards/NAME/unknown",
        "PATCH /v1/sagas/NAME/unknown/a/b",
        "GET /v1/keyspaces/",
        "POST /v1/idempotency/NAME",
        "GET /v1/limits/NAME",
        "POST /v1/limits/NAME?user=ann",
        "POST /v3/kv/range",
        "POST /v3/lease/timetolive",
        "POST /v3/maintenance/snapshot",
        "POST /v3/watch",
    ];
    for line in lines {
        for token in ["", "Authorization: wrong\r\n"] {
            let mut responses = Vec::new();
            for name in ["missing", "orders", "carts", "default"] {
                let headers = format!(
                    "{token}quorate-keyspace: {name}\r\nquorate-consistency: linearizable\r\n"
                );
                responses
                    .push(http(&guarded.front, &line.replace("NAME", name), &headers, "").await);
            }
            let (status, text) = &responses[0];
            assert!(
                matches!(status, 400 | 401) && !text.contains("carts"),
                "{line}: {status} {text}"
            );
            assert!(
                responses.iter().all(|response| *response == responses[0]),
                "{line}: {responses:?}"
            );
        }
    }
    let (status, text) = http(&guarded.front, "GET /v1/keyspaces/missing/keys/a", &root, "").await;
    assert!(status == 404 && text.contains("carts"), "{text}");
    guarded.close().await;
}

#[tokio::test]
async fn only_root_changes_keyspaces() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let [root, ann] =
        [&guarded.root, &guarded.ann].map(|token| format!("Authorization: {token}\r\n"));
    // These are `ann:annpw`, `root:wrong` and `root:rootpw`.
    let [by_ann, by_guess, by_root] = ["YW5uOmFubnB3", "cm9vdDp3cm9uZw==", "cm9vdDpyb290cHc="]
        .map(|login| format!("Authorization: Basic {login}\r\n"));
    let from_page = format!("{root}Origin: http://other.example\r\n");
    for (line, body, allowed) in [
        ("POST /v1/keyspaces", r#"{"name": "new", "level": "sequential", "data": "redis"}"#, &root),
        ("POST /v1/keyspaces/new/alter", r#"{"level": "linearizable", "replicas": 3}"#, &by_root),
        ("POST /v1/keyspaces/new/split", "", &root),
        ("POST /v1/keyspaces/new/delete", "", &root),
        ("POST /v1/keyspaces/new/undelete", "", &root),
    ] {
        for (headers, status) in
            [(&ann, 403), (&by_ann, 403), (&by_guess, 401), (&from_page, 403), (allowed, 200)]
        {
            let response = http(&guarded.front, line, headers, body).await;
            assert_eq!(response.0, status, "{line} {headers}: {}", response.1);
        }
    }
    assert_eq!(http(&guarded.front, "GET /v1/keyspaces/new", &ann, "").await.0, 200);
    guarded.close().await;
}

#[tokio::test]
async fn a_user_without_rights_cannot_tell_which_limits_exist() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    let root = format!("Authorization: {}\r\n", guarded.root);
    let rules = r#"{"descriptors": [{"key": "user", "rate_limit": {"unit": "day", "requests_per_unit": 5}}]}"#;
    assert_eq!(http(&guarded.front, "PUT /v1/limits/carts", &root, rules).await.0, 200);
    let user = format!("Authorization: {}\r\n", guarded.ann);
    for (path, for_root) in
        [("carts/user=ann", 200), ("carts/other=ann", 200), ("missing/user=ann", 404)]
    {
        let line = format!("POST /v1/limits/{path}");
        assert_eq!(http(&guarded.front, &line, &root, "").await.0, for_root, "{path}");
        assert_eq!(http(&guarded.front, &line, &user, "").await.0, 403, "{path}");
    }
    guarded.close().await;
}

#[tokio::test]
async fn a_service_needs_only_the_keys_of_its_own_scope() {
    let guarded = Guarded::start().await;
    let own = grant("ab", Type::Readwrite, "idempotency/keys/blog/", "idempotency/keys/blog0");
    guarded.auth().await.role_grant_permission(by(&guarded.root, own)).await.unwrap();

    let ann = format!("Authorization: {}\r\nIdempotency-Key: k\r\n", guarded.ann);
    for (scope, expect) in [("blog", 200), ("shop", 403), ("blog2", 403), ("blog%2Fx", 403)] {
        let line = format!("POST /v1/idempotency/{scope}");
        assert_eq!(
            http(&guarded.front, &line, &ann, r#"{"fingerprint": "f"}"#).await.0,
            expect,
            "{scope}"
        );
    }
    guarded.close().await;
}

#[tokio::test]
async fn a_user_who_may_only_write_gets_no_content_of_a_record() {
    let guarded = Guarded::start().await;
    for (key, end) in [("sagas/", "sagas0"), ("idempotency/", "idempotency0")] {
        let permission = by(&guarded.root, grant("ab", Type::Write, key, end));
        guarded.auth().await.role_grant_permission(permission).await.unwrap();
    }
    let sagas = Some(start_sagas(guarded.node.handle(), Vec::new(), None).unwrap());
    let front =
        serve_with(guarded.node.handle().clone(), ServerOptions { sagas, ..options(TTL) }).await;
    let mut client = auth(&front).await;
    let mut headers = async |name| {
        format!("Authorization: {}\r\nIdempotency-Key: k\r\n", log_in(&mut client, name).await)
    };
    let root = headers("root").await;
    let ann = headers("ann").await;
    let definition =
        r#"{"saga": {"name": "o"}, "step": [{"name": "a", "kind": "wait", "signal": true}]}"#;
    let secret = r#"{"card": "secret"}"#;
    assert_eq!(http(&front, "PUT /v1/sagas/definitions/o", &root, definition).await.0, 200);
    assert_eq!(http(&front, "POST /v1/sagas/o?id=s1", &root, secret).await.0, 202);
    let (_, begun) =
        http(&front, "POST /v1/idempotency/shop", &root, r#"{"fingerprint": "f"}"#).await;
    let mut finish: serde_json::Value = serde_json::from_str(&begun).unwrap();
    finish["response"] = serde_json::json!({ "status": 200, "body": "secret" });
    assert_eq!(http(&front, "PUT /v1/idempotency/shop", &root, &finish.to_string()).await.0, 200);

    for (line, body, expect) in [
        ("GET /v1/sagas/s1", "", 403),
        ("POST /v1/sagas/o?id=s1", secret, 422),
        ("POST /v1/sagas/o?id=s1", "{}", 422),
        ("POST /v1/sagas?operation=pause&search=secret", "", 403),
        ("POST /v1/sagas/s1/pause", "", 200),
        ("POST /v1/sagas/s1/resume", "", 200),
        ("POST /v1/sagas/s1/signal/b", "", 409),
        ("POST /v1/sagas/s1/signal/a", "", 200),
        ("POST /v1/sagas/o?id=own", secret, 202),
        ("POST /v1/sagas/o?id=own&wait=0", secret, 202),
        ("POST /v1/idempotency/shop", r#"{"fingerprint": "f"}"#, 403),
        ("POST /v1/idempotency/shop", r#"{"fingerprint": "other"}"#, 403),
        ("POST /v1/idempotency/other", r#"{"fingerprint": "f"}"#, 200),
    ] {
        let (status, text) = http(&front, line, &ann, body).await;
        assert!(
            status == expect && !text.contains("secret") && !text.contains("steps"),
            "{line}: {status} {text}"
        );
        assert!(status != 422 || text.contains("another user"), "{line}: {text}");
    }
    let (_, text) = http(&front, "GET /v1/sagas/own", &root, "").await;
    assert!(text.contains("secret") && text.contains(r#""user":"ann""#), "{text}");
    front.close().await;
    guarded.close().await;
}

#[tokio::test]
async fn each_right_for_sagas_is_separate_and_belongs_to_a_definition() {
    let guarded = Guarded::start().await;
    let sagas = Some(start_sagas(guarded.node.handle(), Vec::new(), None).unwrap());
    let front =
        serve_with(guarded.node.handle().clone(), ServerOptions { sagas, ..options(TTL) }).await;
    let mut client = auth(&front).await;
    let mut headers =
        async |name| format!("Authorization: {}\r\n", log_in(&mut client, name).await);
    let root = headers("root").await;
    let ann = headers("ann").await;
    let definition = |name| {
        format!("[saga]\nname = '{name}'\n[[step]]\nname = 'a'\nkind = 'wait'\nsignal = true")
    };
    for name in ["own", "other"] {
        assert_eq!(
            http(&front, &format!("PUT /v1/sagas/definitions/{name}"), &root, &definition(name))
                .await
                .0,
            200
        );
        assert_eq!(
            http(&front, &format!("POST /v1/sagas/{name}?id={name}-1"), &root, "").await.0,
            202
        );
    }
    let rights = [
        (Type::Write, "sagas/rights/start/own", "POST /v1/sagas/NAME"),
        (Type::Write, "sagas/rights/operate/own", "POST /v1/sagas/NAME-1/retry"),
        (Type::Write, "sagas/rights/signal/own", "POST /v1/sagas/NAME-1/signal/a"),
        (Type::Read, "sagas/rights/read/own", "GET /v1/sagas/NAME-1"),
        (Type::Read, "sagas/definitions/own", "GET /v1/sagas/definitions/NAME"),
        (Type::Readwrite, "sagas/definitions/own", "DELETE /v1/sagas/definitions/NAME"),
    ];
    for line in [
        "GET /v1/sagas",
        "GET /v1/sagas/missing",
        "POST /v1/sagas/missing/signal/a",
        "PUT /v1/sagas/definitions/own",
    ] {
        assert_eq!(http(&front, line, &ann, "").await.0, 403, "{line}");
    }
    for (granted, (kind, key, _)) in rights.into_iter().enumerate() {
        let permission = by(&guarded.root, grant("ab", kind, key, ""));
        guarded.auth().await.role_grant_permission(permission).await.unwrap();
        for (at, (.., line)) in rights.into_iter().enumerate().skip(granted) {
            for name in ["own", "other"] {
                let (status, text) = http(&front, &line.replace("NAME", name), &ann, "").await;
                let is_allowed = at == granted && name == "own";
                assert_eq!(
                    if status < 300 { 200 } else { status },
                    if is_allowed { 200 } else { 403 },
                    "{key}, {line}: {text}"
                );
            }
        }
    }
    for line in [
        "GET /v1/sagas",
        "GET /v1/sagas?count",
        "GET /v1/sagas/definitions",
        "POST /v1/sagas?operation=pause",
    ] {
        let (status, text) = http(&front, line, &ann, "").await;
        assert!(status == 200 && !text.contains("other"), "{line}: {text}");
    }
    assert!(!http(&front, "GET /v1/sagas/other-1", &root, "").await.1.contains("paused"));
    front.close().await;
    guarded.close().await;
}

#[tokio::test]
async fn a_password_has_the_rights_of_a_token_on_every_api() {
    let guarded = Guarded::with(KEYSPACES, TTL).await;
    // These are `ann:annpw`, `root:rootpw` and `root:wrong`.
    let users = [
        (&*guarded.ann, "YW5uOmFubnB3"),
        (&guarded.root, "cm9vdDpyb290cHc="),
        ("wrong", "cm9vdDp3cm9uZw=="),
    ];
    for (line, body) in [
        ("GET /v1/keyspaces", ""),
        ("GET /v1/keyspaces/default/keys/a", ""),
        ("GET /v1/keyspaces/default/keys/secret", ""),
        ("GET /v1/leaderboards/secret", ""),
        ("GET /v1/limits/secret", ""),
        ("POST /v3/kv/range", r#"{"key": "YQ=="}"#),
        ("POST /v3/auth/user/list", "{}"),
    ] {
        for (token, login) in users {
            let by_token =
                http(&guarded.front, line, &format!("Authorization: {token}\r\n"), body).await;
            let by_password =
                http(&guarded.front, line, &format!("Authorization: Basic {login}\r\n"), body)
                    .await;
            assert_eq!(by_password.0, by_token.0, "{line} {login}: {}", by_password.1);
            assert_eq!(by_password.0 == 401, token == "wrong", "{line} {login}");
        }
    }
    guarded.close().await;
}
