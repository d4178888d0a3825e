//! Requests that are repeated, at the same time and after a crash, on a real PostgreSQL server.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

#[path = "../examples/payments/service.rs"]
mod service;

use quorate_idempotency::Operation;
use quorate_idempotency::{Begun, Response};
use quorate_postgres::{
    Attempt, DatabaseError, FENCE_SQL, OPERATIONS_SQL, begin, begin_operation, connect, fence,
};
use quorate_tls::TlsOptions;
use quorate_types::FenceToken;
use std::process::Command;
use tokio::net::TcpListener;
use tokio_postgres::Client;

const BALANCE: &str = "SELECT balance FROM account WHERE customer = 'ann'";

async fn open(database: &str) -> Client {
    connect(&database.parse().unwrap(), &TlsOptions::default()).await.unwrap()
}

async fn balance(client: &Client) -> i32 {
    client.query_one(BALANCE, &[]).await.unwrap().get(0)
}

fn right<'a>(begun: Result<Begun<Attempt<'a>>, DatabaseError>) -> Attempt<'a> {
    match begun.unwrap() {
        Begun::Run(attempt) => attempt,
        _ => panic!("no other attempt was completed"),
    }
}

fn saved(begun: Result<Begun<Attempt<'_>>, DatabaseError>) -> Response {
    match begun.unwrap() {
        Begun::Repeated(response) => response,
        _ => panic!("the request was completed"),
    }
}

async fn charge(attempt: &Attempt<'_>) {
    let charge = "UPDATE account SET balance = balance - 30 WHERE customer = 'ann'";
    attempt.transaction().execute(charge, &[]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_is_made_once() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let service = service::Service::open(database.parse().unwrap()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/payments", listener.local_addr().unwrap());
    tokio::spawn(service.serve(listener));
    let mut crashing = open(&database).await;
    let mut client = open(&database).await;
    // The first attempt stalls after charging the card. A repetition waits for it, and the first
    // one crashes.
    let attempt = right(begin(&mut crashing, "shop", "k", "f").await);
    charge(&attempt).await;
    let process: i32 =
        attempt.transaction().query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    let killer = open(&database).await;
    let kill = async {
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        while killer.query_one(waits, &[]).await.unwrap().get::<_, i64>(0) == 0 {}
        killer.execute("SELECT pg_terminate_backend($1)", &[&process]).await.unwrap();
    };
    let (begun, ()) = tokio::join!(begin(&mut client, "shop", "k", "f"), kill);
    assert!(
        attempt.complete(&Response::text(200, "late")).await.is_err(),
        "the stalled attempt has no effect"
    );
    let attempt = right(begun);
    charge(&attempt).await;
    attempt.complete(&Response::text(200, "good")).await.unwrap();
    assert_eq!(saved(begin(&mut client, "shop", "k", "f").await), Response::text(200, "good"));
    assert!(matches!(begin(&mut client, "shop", "k", "g").await.unwrap(), Begun::Mismatch));
    assert_eq!(balance(&client).await, 70);
    // The same over HTTP, with a usual client.
    if Command::new("python3")
        .args(["-c", "import requests"])
        .output()
        .is_ok_and(|done| done.status.success())
    {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/payments/pay.py");
        let paid = tokio::task::spawn_blocking(move || {
            Command::new("python3").args([script, &url]).status()
        });
        assert!(paid.await.unwrap().unwrap().success());
        assert_eq!(balance(&client).await, 40);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_comes_after_its_compensation_has_no_effect() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let mut client = open(&database).await;
    client.batch_execute(OPERATIONS_SQL).await.unwrap();
    let mut check = async |saga: &str, operation, expect: Option<u16>| {
        // All are runs with the same id.
        let status = match begin_operation(&mut client, "order", saga, "reserve", operation, "")
            .await
            .unwrap()
        {
            Begun::Run(attempt) => {
                attempt.complete(&Response::text(201, "{}")).await.unwrap();
                None
            }
            Begun::Repeated(response) => Some(response.status),
            Begun::InProgress | Begun::Mismatch => panic!("{saga}: nobody else works on it"),
        };
        assert_eq!(status, expect, "{saga}: {operation:?}");
    };
    check("usual", Operation::Action, None).await;
    check("usual", Operation::Action, Some(201)).await;
    check("usual", Operation::Compensation, None).await;
    check("usual", Operation::Compensation, Some(201)).await;
    check("late", Operation::Compensation, Some(200)).await;
    check("late", Operation::Compensation, Some(200)).await;
    check("late", Operation::Action, Some(410)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_saves_only_a_final_response() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    drop(service::Service::open(database.parse().unwrap()).await.unwrap());
    let mut client = open(&database).await;

    let temporary = [401, 403, 408, 425, 429, 500, 502, 503, 504].map(|status| (status, false));
    for (status, is_kept) in
        temporary.into_iter().chain([200, 202, 402, 409].map(|status| (status, true)))
    {
        let key = status.to_string();
        let before = balance(&client).await;
        let attempt = right(begin(&mut client, "shop", &key, "f").await);
        charge(&attempt).await;
        attempt.complete(&Response::text(status, "{}")).await.unwrap();

        let is_committed = balance(&client).await < before;
        let is_saved =
            !matches!(begin(&mut client, "shop", &key, "f").await.unwrap(), Begun::Run(_));
        assert_eq!([is_committed, is_saved], [is_kept; 2], "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_response_to_a_step_has_the_meaning_that_the_coordinator_gives_it() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    drop(service::Service::open(database.parse().unwrap()).await.unwrap());
    let mut client = open(&database).await;
    client.batch_execute(OPERATIONS_SQL).await.unwrap();

    let table: serde_json::Value =
        serde_json::from_str(include_str!("../../saga/participant/responses.json")).unwrap();
    for (number, case) in table["cases"].as_array().unwrap().iter().enumerate() {
        let meaning = &table["meanings"][case["meaning"].as_str().unwrap()];
        let refusals = case["refusals"].as_str().unwrap();
        let response =
            Response::text(case["status"].as_u64().unwrap() as u16, case["body"].to_string());
        let run = number.to_string();

        let before = balance(&client).await;
        let attempt =
            right(begin_operation(&mut client, "o", &run, "a", Operation::Action, refusals).await);
        charge(&attempt).await;
        attempt.complete(&response).await.unwrap();
        assert_eq!(balance(&client).await < before, meaning["keeps_changes"], "{case}");

        let mut runs =
            async |operation| match begin_operation(&mut client, "o", &run, "a", operation, "")
                .await
            {
                Ok(Begun::Run(attempt)) if operation == Operation::Compensation => {
                    attempt.complete(&Response::text(200, "{}")).await.is_ok()
                }
                begun => matches!(begun.unwrap(), Begun::Run(_)),
            };
        assert_eq!(!runs(Operation::Action).await, meaning["is_saved"], "{case}");
        assert_eq!(runs(Operation::Compensation).await, meaning["keeps_changes"], "{case}");
        assert!(!runs(Operation::Action).await, "{case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_lost_its_lock_cannot_write() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let mut old = open(&database).await;
    let mut new = open(&database).await;
    old.batch_execute(FENCE_SQL).await.unwrap();
    let check = async |client: &mut Client, resource: &str, token, expect| {
        let transaction = client.transaction().await.unwrap();
        let may = fence(&transaction, resource, &FenceToken::of_holder(token)).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(may, expect, "{resource} {token}");
    };
    check(&mut old, "stock", 5, true).await;
    check(&mut old, "stock", 5, true).await;
    check(&mut old, "prices", 4, true).await;
    // The new holder's transaction is still open when the old one comes, so that one has to wait.
    let transaction = new.transaction().await.unwrap();
    assert!(fence(&transaction, "stock", &FenceToken::of_holder(9)).await.unwrap());
    let (_, committed) = tokio::join!(check(&mut old, "stock", 5, false), async {
        tokio::task::yield_now().await;
        transaction.commit().await
    });
    committed.unwrap();
}
