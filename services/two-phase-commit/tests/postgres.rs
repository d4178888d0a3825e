//! Transactions over two real databases.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

use quorate_record_store::{Commit, Committed, Condition, MemoryRecordStore, RecordStore, Write};
use quorate_tls::TlsOptions;
use quorate_two_phase_commit::{
    Connections, Database, Decision, Event, Outcome, Participant, RECORDS, Record, Sweeping, commit,
};
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::{Client, NoTls};

const TABLE: &str =
    "CREATE TABLE account (owner text PRIMARY KEY, balance int CHECK (balance >= 0));
    INSERT INTO account VALUES ('ann', 50)";

async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Two databases with a table, unless PostgreSQL is not installed.
async fn databases() -> Option<[String; 2]> {
    let urls = [quorate_processes::postgres_database()?, quorate_processes::postgres_database()?];
    for url in &urls {
        connect(url).await.batch_execute(TABLE).await.unwrap();
    }
    Some(urls)
}

async fn change(participant: &Participant<'_>, by: i32) {
    participant.execute("UPDATE account SET balance = balance + $1", &[&by]).await.unwrap();
}

async fn balance(client: &Client) -> i32 {
    client.query_one("SELECT balance FROM account", &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn both_databases_commit_or_none() {
    let Some([from, to]) = databases().await else { return };
    let mut from = connect(&from).await;
    let mut to = connect(&to).await;
    let store = Arc::new(MemoryRecordStore::default());

    let participants = vec![
        Participant::begin(&mut from).await.unwrap(),
        Participant::begin(&mut to).await.unwrap(),
    ];
    change(&participants[0], -30).await;
    change(&participants[1], 30).await;
    assert_eq!(commit(&store, participants).await.outcome, Outcome::Committed);
    assert_eq!((balance(&from).await, balance(&to).await), (20, 80));

    // PostgreSQL reports no error if it is asked to prepare a transaction that has failed.
    let participants = vec![
        Participant::begin(&mut from).await.unwrap(),
        Participant::begin(&mut to).await.unwrap(),
    ];
    change(&participants[1], 30).await;
    let refused = participants[0].batch_execute("UPDATE account SET balance = balance - 30").await;
    assert!(refused.is_err());
    let ended = commit(&store, participants).await;
    assert_eq!(ended.outcome, Outcome::Aborted);
    assert!(ended.reason.unwrap().contains("a statement has failed before"));
    assert_eq!((balance(&from).await, balance(&to).await), (20, 80));

    // A participant that is dropped rolls back.
    change(&Participant::begin(&mut from).await.unwrap(), -5).await;
    assert_eq!(balance(&from).await, 20);
}

/// Whatever the statements do, no database commits alone.
#[tokio::test]
async fn statements_cannot_end_the_transaction() {
    let Some([from, to]) = databases().await else { return };
    let mut from = connect(&from).await;
    let mut to = connect(&to).await;
    let change = "UPDATE account SET balance = balance + 1";
    for statements in [
        format!("BEGIN; {change}; COMMIT"),
        format!("{change}; /* ; */ cOmMiT; {change}"),
        format!("{change}; END; BEGIN; {change}"),
        format!("ROLLBACK; {change}"),
        format!("{change}; PREPARE TRANSACTION 'a'"),
        format!("SAVEPOINT a; {change}"),
        format!("{change}; DO 'BEGIN COMMIT; END'"),
    ] {
        let participant = Participant::begin(&mut from).await.unwrap();
        participant.batch_execute(&statements).await.unwrap_err();
        drop(participant);
        assert_eq!(balance(&from).await, 50, "{statements}");
    }

    let store = Arc::new(MemoryRecordStore::default());
    let begun =
        [Participant::begin(&mut from).await.unwrap(), Participant::begin(&mut to).await.unwrap()];
    let several = "CREATE TABLE note (text text); INSERT INTO note VALUES ('it''s $1; COMMIT')";
    begun[0].batch_execute(several).await.unwrap();
    begun[1].batch_execute(change).await.unwrap();
    assert_eq!(commit(&store, Vec::from(begun)).await.outcome, Outcome::Committed);
    assert_eq!(balance(&to).await, 51);

    // A single statement can end it. Then the other database does not commit.
    for after in ["", "BEGIN"] {
        let begun = [
            Participant::begin(&mut from).await.unwrap(),
            Participant::begin(&mut to).await.unwrap(),
        ];
        begun[0].execute("COMMIT", &[]).await.unwrap();
        begun[0].execute(after, &[]).await.unwrap();
        begun[0].execute(change, &[]).await.unwrap();
        begun[1].execute(change, &[]).await.unwrap();
        let ended = commit(&store, Vec::from(begun)).await;
        assert_eq!(ended.outcome, Outcome::Aborted);
        assert!(ended.reason.unwrap().contains("has ended the transaction"));
        assert_eq!((balance(&from).await, balance(&to).await), (51, 51), "the change after COMMIT");
    }
    let prepared = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
    let left = from.query(prepared, &[]).await.unwrap();
    assert!(left.is_empty(), "a prepared transaction would keep its locks");
}

async fn put(
    store: &MemoryRecordStore,
    id: &str,
    databases: &[Database],
    decision: Option<Decision>,
) {
    let record = Record { databases: databases.to_vec(), decision };
    let key = format!("{RECORDS}{id}");
    let value = serde_json::to_vec(&record).unwrap().into();
    let conditions = vec![Condition { key: key.clone(), revision: 0 }];
    let writes = vec![Write::Put { key, value, lease: None }];
    let saved = store.commit(Commit { conditions, writes }).await.unwrap();
    assert!(matches!(saved, Committed::At(_)));
}

#[tokio::test]
async fn a_sweeper_does_what_the_record_says() {
    let Some([url, _]) = databases().await else { return };
    let client = connect(&url).await;
    client.batch_execute("INSERT INTO account VALUES ('bob', 0), ('eve', 0)").await.unwrap();
    let store = MemoryRecordStore::default();
    let mut connections = Connections::new(vec![url.parse().unwrap()], TlsOptions::default());
    let (database, in_doubt) =
        connections.read(&store).await.unwrap().databases.pop().unwrap().unwrap();
    assert!(in_doubt.is_empty());

    put(&store, "a", from_ref(&database), Some(Decision::Commit)).await;
    put(&store, "b", from_ref(&database), None).await;
    for (id, owner) in [("a", "ann"), ("b", "bob"), ("c", "eve")] {
        let prepare = format!(
            "BEGIN; UPDATE account SET balance = balance + 1 WHERE owner = '{owner}';
             PREPARE TRANSACTION 'quorate:{id}:0'"
        );
        connect(&url).await.batch_execute(&prepare).await.unwrap();
    }
    let waiting = connect(&url).await;
    let waiting = tokio::spawn(async move {
        waiting.batch_execute("DELETE FROM account WHERE owner = 'bob'").await
    });
    let in_doubt = loop {
        let found = connections.read(&store).await.unwrap().databases.pop().unwrap().unwrap().1;
        if found.iter().any(|found| found.waiting > 0) {
            break found;
        }
    };
    let found: Vec<_> = in_doubt
        .iter()
        .map(|found| (found.branch.id.as_str(), found.tables.as_str(), found.waiting))
        .collect();
    assert_eq!(found, [("a", "account", 0), ("b", "account", 1), ("c", "account", 0)]);

    let mut sweeping = Sweeping::new(store, connections, Duration::ZERO);
    let events = sweeping.sweep().await.unwrap();
    let reports = |id: &str| {
        events
            .iter()
            .any(|event| matches!(event, Event::NoRecord { branch, .. } if branch.id == id))
    };
    assert!(reports("c") && !reports("a") && !reports("b"), "{events:?}");
    waiting.await.unwrap().unwrap();
    let rows =
        client.query("SELECT owner, balance FROM account ORDER BY owner", &[]).await.unwrap();
    let rows: Vec<(String, i32)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    assert_eq!(
        rows,
        [("ann".to_owned(), 51), ("eve".to_owned(), 0)],
        "eve's change is still in doubt"
    );
    client.batch_execute("ROLLBACK PREPARED 'quorate:c:0'").await.unwrap();
}
