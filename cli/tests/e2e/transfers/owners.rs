//! A tenant restores its own keyspaces, and gains nothing else by that.

use super::selections::{enable_backup, undo_of_last};
use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::wait_until;
use crate::harness::redis::Redis;
use crate::harness::web::Web;
use crate::teams::{check, root};
use quorate_control::jobs::{Feed, FeedRequest};
use quorate_kv::{Copied, KeyValue};
use quorate_management::{KeyspaceInfo, LoadRequest};
use quorate_membership::{Load, Merge, MergeMode, Selection};
use quorate_node::declaration::Data;
use quorate_redis_data::transfer::{Check, Counts, Summary, Values};
use quorate_redis_data::value::{StreamChange, StreamCounters, StreamId, StringEncoding};
use quorate_redis_data::{Change, Effect, Expiry};
use quorate_types::codec::Codec;
use quorate_types::{GroupId, Revision};
use serde_json::Value;
use std::time::UNIX_EPOCH;

fn start() -> Cluster {
    let cluster = Cluster::start(&steady().nodes(1));
    for (name, data) in [("shop", "keys"), ("carts", "redis"), ("bank", "redis")] {
        let settings = format!("--level linearizable --data {data} --quota-bytes 1mb");
        root(&cluster, &format!("keyspace create {name} {settings}"));
    }
    root(&cluster, "user add shop:pw --home shop --home carts --owner");
    root(&cluster, "user add bank:pw --home bank --owner");
    cluster
}

fn info(cluster: &Cluster, name: &str) -> KeyspaceInfo {
    let reply = Web::as_root(cluster.endpoint(0)).send(&format!("GET /v1/keyspaces/{name}"), "");
    serde_json::from_str(&reply.body).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_tenant_undoes_its_own_mistakes_and_sees_no_other_keyspace() {
    let cluster = start();
    let mut redis = Redis::log_in(&cluster, 0, "shop");
    for line in ["SET cart lamp", "XADD events * a 1", "XGROUP CREATE events mail 0"] {
        assert!(!redis.reply(line).is_error());
    }
    redis.check("XREADGROUP GROUP mail one STREAMS events >", "events");
    for key in ["price/1", "price/2"] {
        check(&cluster, "shop", &format!("kv put {key} 25"), true, "");
    }
    let mut admin = Redis::open(&cluster, 0, "KEYSPACE carts");
    admin.check("GET cart", "lamp");
    let backup = enable_backup(&cluster);
    redis.check("FLUSHALL", "OK");
    check(&cluster, "shop", "kv delete price/ --prefix --yes", true, "");

    // The moment is in the shards from before a conversion, whose job has its time in seconds.
    let now_s = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let flushed_s = now_s();
    wait_until("the next second has begun", || now_s() > flushed_s);
    root(&cluster, "keyspace alter carts --shards 2 --yes");
    let undo = undo_of_last(&cluster, "shop", "carts");
    let clients = "1 connection of other users, 1 connection of user shop";
    check(&cluster, "shop", &format!("{undo} --yes"), true, clients);
    redis.check("GET cart", "lamp");
    redis.check("XPENDING events mail", "one");
    check(&cluster, "shop", &format!("{} --yes", undo_of_last(&cluster, "shop", "shop")), true, "");
    check(&cluster, "shop", "kv get price/2", true, "25");

    let path = backup.path().display();
    for line in [
        "backup restore carts --as copy".to_owned(),
        "backup restore bank --at now --in-place --yes".to_owned(),
        "backup restore default --at now --in-place --yes".to_owned(),
        format!("backup restore carts --at now --in-place --yes --from {path}"),
        format!("backup enable {path}"),
    ] {
        check(&cluster, "shop", &line, false, "permission denied");
    }

    // A user that only has a home owns nothing.
    root(&cluster, "user add clerk:pw --home shop");
    check(&cluster, "clerk", "backup status", false, "permission denied");

    // An earlier keyspace with the same name may have been of another team.
    let earlier = info(&cluster, "bank").id;
    root(&cluster, "keyspace delete bank --yes");
    root(&cluster, "keyspace create bank --level linearizable --data redis --keep-rights");
    let bank = Web::as_user(cluster.endpoint(0), "bank");
    let status = |name: &str| bank.send(&format!("GET /v1/backup/objects/{name}"), "").status;
    let own = info(&cluster, "bank").id;
    assert_eq!(status(&format!("shards/{own}/0.log")), 200);
    for name in [
        format!("shards/{earlier}/0.log"),
        format!("shards/{}/0.log", info(&cluster, "carts").id),
        format!("shards/{own}/../1/0.log"),
        format!("shards/{own}/%2e%2e%2f1%2f0.log"),
        "shards/1/0.log".to_owned(),
        "manifests/1".to_owned(),
    ] {
        assert_eq!(status(&name), 403, "{name}");
    }
    for page in ["backup", "backup/manifest", "jobs"] {
        let reply = bank.send(&format!("GET /v1/{page}"), "");
        let secrets = ["carts", "shop", "default", &path.to_string()];
        assert!(reply.status == 200 && !secrets.iter().any(|text| reply.body.contains(text)));
    }
}

/// A client that sends what it likes.
struct Attacker {
    web: Web,
    load: Load,
    job: u64,
}

impl Attacker {
    fn new(cluster: &Cluster, keyspace: &str) -> Attacker {
        let KeyspaceInfo { id, declaration, .. } = info(cluster, keyspace);
        let databases = if declaration.data == Data::Redis { vec![0] } else { Vec::new() };
        let selection = Selection { databases, ..Selection::default() };
        let load = Load {
            source: "a forgery".to_owned(),
            token: 7,
            declaration: declaration.for_new_shards().encoded(),
            into: Some((GroupId(id), Merge { mode: MergeMode::Missing, selection })),
            len_bytes: 0,
            sealed: None,
            is_approved: false,
            overwrites_nothing: false,
            is_standby: false,
        };
        Attacker { web: Web::as_user(cluster.endpoint(0), "shop"), load, job: 0 }
    }

    fn order(&self, load: Load) -> Value {
        let request = LoadRequest { load, keeps_rights: true, cluster: None };
        self.web.send_bytes("POST /v1/loads", request.encoded()).body.parse().unwrap()
    }

    fn begin(&mut self) {
        let job = self.order(self.load.clone());
        self.job = job["id"].as_u64().unwrap_or_else(|| panic!("{job}"));
        let line = format!("GET /v1/jobs/{}", self.job);
        wait_until("it takes data", || self.web.send(&line, "").body.contains("\"loading\""));
    }

    fn cancel(&self) -> u16 {
        self.web.send(&format!("POST /v1/jobs/{}/cancel", self.job), "").status
    }

    /// The response, with the reason for a refusal.
    fn feed(&self, feed: Feed) -> String {
        let request = FeedRequest { token: self.load.token, epoch: 0, feed };
        self.web.send_bytes(&format!("POST /v1/jobs/{}/data", self.job), request.encoded()).body
    }

    fn send(&self, database: u16, change: Change) -> String {
        self.send_page(0, vec![Effect { database, change }], Vec::new())
    }

    fn send_page(&self, position: u64, effects: Vec<Effect>, checks: Vec<Check>) -> String {
        self.feed(Feed::Values(Values { effects, checks, is_absolute: true, position }))
    }
}

const ACCEPTED: &str = "\0";

fn string(key: String, len_bytes: usize) -> Change {
    let value = vec![b'x'; len_bytes].into();
    let encoding = StringEncoding::Auto;
    Change::PutString { key: key.into(), value, encoding, expiry: Expiry::Never }
}

#[test]
fn forged_orders_and_pages_are_refused() {
    let cluster = start();
    let mut attacker = Attacker::new(&cluster, "carts");
    let own = attacker.load.clone();
    let (id, merge) = own.into.clone().unwrap();
    for load in [
        Attacker::new(&cluster, "bank").load,
        Attacker::new(&cluster, "default").load,
        Load { into: None, ..own.clone() },
        Load { is_approved: true, ..own.clone() },
        Load { source: "\x1b[2J".to_owned(), ..own.clone() },
        Load { declaration: own.declaration.replace("carts", "bank"), ..own.clone() },
        Load { into: Some((id, Merge { mode: MergeMode::Import, ..merge })), ..own.clone() },
        Load {
            into: Some((id, Merge { selection: Selection::default(), ..merge })),
            ..own.clone()
        },
    ] {
        let response = attacker.order(load.clone());
        assert!(response["id"].is_null(), "{load:?}: {response}");
    }

    attacker.begin();
    let key = || "key".into();
    let stream = |change| Change::Stream { key: key(), change };
    let add = |id| stream(StreamChange::Add { id, pairs: vec![key(), key()] });
    let empty = vec!["".into(); 1 << 19];
    for (database, change) in [
        (0, Change::Overwrite { key: key(), offset: 1 << 40, bytes: key() }),
        (0, Change::Move { key: key(), to_database: 999 }),
        (0, Change::Flush),
        (0, add(StreamId::MIN)),
        (0, stream(StreamChange::Add { id: StreamId { ms: 1, number: 0 }, pairs: empty })),
        (1, string("unselected".to_owned(), 1)),
        (16, string("function".to_owned(), 1)),
        (17, string("script".to_owned(), 1)),
    ] {
        assert!(
            attacker.send(database, change.clone()).contains("invalid"),
            "{:.200}",
            format!("{change:?}")
        );
    }
    let counts = Counts { keys: vec![u64::MAX; 16], expiring: Vec::new() };
    assert!(attacker.feed(Feed::Seal(counts)).contains("invalid"));
    assert!(attacker.send(0, string("large".to_owned(), 3 << 20)).contains("1.5 MiB"));

    // No node could load a stream with an entry above its last id.
    let lower = StreamCounters { last: StreamId::MIN, last_deleted: StreamId::MIN, added: 1 };
    let changes = [
        Change::Delete { key: key() },
        add(StreamId { ms: 9, number: 0 }),
        stream(StreamChange::SetCounters(lower)),
    ];
    let effects = changes.map(|change| Effect { database: 0, change }).into();
    let summary = Some(Summary { len: 1, digest: None, left_ms: None });
    let checks = vec![Check { database: 0, key: key(), summary }];
    assert_eq!(attacker.send_page(0, effects, checks), ACCEPTED);

    let mut counts = Counts { keys: vec![0; 16], expiring: vec![0; 16] };
    counts.keys[0] = 1;
    assert_eq!(attacker.feed(Feed::Seal(counts)), ACCEPTED);
    let line = format!("GET /v1/jobs/{}", attacker.job);
    wait_until("the job fails", || attacker.web.send(&line, "").body.contains("differs"));
    attacker.begin();

    // The job is not that of another tenant, even with its token.
    let other = Web::as_user(cluster.endpoint(0), "bank");
    let other = Attacker { web: other, load: own, job: attacker.job };
    assert!(other.feed(Feed::Approve).contains("there is no job"));
    assert_eq!([other.cancel(), attacker.cancel()], [404, 200]);
}

#[test]
fn loaded_keys_count_for_the_quota_whatever_size_is_claimed() {
    const LEN_BYTES: usize = 200_000;
    let cluster = start();
    let accepted = |send: &dyn Fn(usize) -> String| {
        let responses: Vec<String> = (0..8).map(send).collect();
        assert!(responses[7].contains("quota"), "{responses:?}");
        responses.iter().filter(|response| *response == ACCEPTED).count()
    };

    let mut attacker = Attacker::new(&cluster, "carts");
    attacker.begin();
    let page = |number: usize| {
        let effects =
            vec![Effect { database: 0, change: string(number.to_string(), 3 * LEN_BYTES) }];
        attacker.send_page(number as u64, effects, Vec::new())
    };
    assert!(accepted(&page) >= 4);
    attacker.cancel();

    let mut attacker = Attacker::new(&cluster, "shop");
    attacker.begin();
    let put = |number: usize| {
        let revision = Revision(1);
        let pairs = vec![KeyValue {
            key: number.to_string().into(),
            value: vec![b'x'; LEN_BYTES].into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: None,
        }];
        attacker.feed(Feed::Pairs(Copied { revision, pairs, ..Copied::default() }))
    };
    assert!(accepted(&put) >= 4);
}
