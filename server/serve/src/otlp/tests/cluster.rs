//! A write through a follower of three members, as a collector receives it.

use super::collector::{Collector, listen};
use crate::otlp::{ExportOptions, export};
use quorate_api::{ServerOptions, serve};
use quorate_driver::{Freshness, Member, NodeConfig, RequestOptions, Running, node_id, start};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::traces::Span;
use quorate_proto::traces::any_value::Value;
use quorate_tls::TlsOptions;
use quorate_trace::{SpanSender, Tracer};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Request;
use tonic::transport::Channel;

const TOKEN: &str = "traces";
const CLIENT_SPAN: &str = "00f067aa0ba902b7";
const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Three members that record only what clients want to be recorded.
fn start_members(sender: &SpanSender) -> Vec<Running> {
    let member = |name: &str| {
        let port = quorate_processes::free_port().expect("a free port");
        Member::new(node_id(TOKEN, name), name, &format!("127.0.0.1:{port}"))
    };
    let members = ["a", "b", "c"].map(member).to_vec();
    let seeds = members.iter().zip(1..);
    let start = |(member, seed): (&Member, u64)| {
        start(&NodeConfig {
            name: member.name.clone(),
            cluster_token: TOKEN.to_owned(),
            members: members.clone(),
            listen_peer: Some(member.peer_address().to_owned()),
            tracer: Some(Tracer::new(&member.name, 0, seed, sender.clone())),
            ..NodeConfig::default()
        })
    };
    seeds.map(|seeded| start(seeded).expect("starts")).collect()
}

/// The leader's name, and the position of a follower.
async fn roles(nodes: &[Running]) -> (String, usize) {
    let mut leader = None;
    for node in nodes {
        let mut status =
            node.handle().keyspace(DEFAULT_KEYSPACE).expect("always there").first_shard().status();
        let known = status.wait_for(|status| status.leader.is_some());
        leader = tokio::time::timeout(TIMEOUT, known).await.expect("in time").expect("runs").leader;
    }
    let is_leader = |node: &Running| Some(node.handle().node_id()) == leader;
    let leader = nodes.iter().position(is_leader).expect("one of them");
    (nodes[leader].handle().name().to_owned(), (leader + 1) % nodes.len())
}

fn recorded<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("traceparent", TRACEPARENT.parse().expect("text"));
    request
}

/// Writes and reads through `node`'s front end: once traced, once not.
async fn send_request(node: &Running) {
    let (listener, address) = listen().await;
    let (stop, stopped) = oneshot::channel::<()>();
    let options =
        ServerOptions { shutdown_grace: Duration::from_millis(500), ..ServerOptions::default() };
    let stopped = async { drop(stopped.await) };
    let front = tokio::spawn(serve(listener, node.handle().clone(), options, stopped));
    let channel = Channel::from_shared(format!("http://{address}")).expect("a URL").connect().await;
    let mut kv = pb::kv_client::KvClient::new(channel.expect("it listens"));
    let put = || pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
    kv.put(put()).await.expect("written");
    kv.put(recorded(put())).await.expect("written");
    kv.range(recorded(pb::RangeRequest { key: "k".into(), ..Default::default() }))
        .await
        .expect("read");
    drop((kv, stop));
    front.await.expect("no panic").expect("served");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_trace_has_spans_of_all_members() {
    let collector = Collector::default();
    let (listener, address) = listen().await;
    let collecting = collector.collect(listener);
    let (sender, spans) = SpanSender::channel();
    let options = ExportOptions {
        endpoint: address,
        tls: TlsOptions::default(),
        service_name: "store".to_owned(),
    };
    let exporting = export(&options, &sender, spans).expect("an address");

    let nodes = start_members(&sender);
    let (leader, follower) = roles(&nodes).await;
    send_request(&nodes[follower]).await;
    let contacted = nodes[follower].handle().name().to_owned();
    let keyspace = |node: &Running| node.handle().keyspace(DEFAULT_KEYSPACE).expect("always there");
    let index = keyspace(&nodes[follower]).local_view().applied().0;
    for node in &nodes {
        let view = keyspace(node).view(Freshness::Session(index), RequestOptions::default()).await;
        view.expect("every member applies the write");
    }
    for node in nodes {
        node.shut_down().await;
    }
    drop(sender);
    tokio::time::timeout(TIMEOUT, exporting).await.expect("it ends").expect("no panic");
    collecting.abort();
    let all = collector.take();
    judge(&all, &contacted, &leader);
}

fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn judge(all: &[(String, Span)], contacted: &str, leader: &str) {
    let by_id: BTreeMap<String, &(String, Span)> =
        all.iter().map(|spanned| (hex(&spanned.1.span_id), spanned)).collect();
    assert_eq!(by_id.len(), all.len(), "no id stands twice");
    for (member, span) in all {
        assert_eq!(
            hex(&span.trace_id),
            TRACEPARENT[3..35],
            "only what the client wants is recorded"
        );
        let parent = hex(&span.parent_span_id);
        assert!(
            parent == CLIENT_SPAN || by_id.contains_key(&parent),
            "{member}: {} has no parent",
            span.name
        );
        assert!(span.start_time_unix_nano <= span.end_time_unix_nano, "{}", span.name);
    }
    let named = |name: &str| all.iter().filter(|(_, span)| span.name == name).collect::<Vec<_>>();
    let only = |name: &str| {
        let found = named(name);
        assert_eq!(found.len(), 1, "{name}");
        (found[0].0.as_str(), hex(&found[0].1.span_id), hex(&found[0].1.parent_span_id))
    };
    let (member, call, parent) = only("etcdserverpb.KV/Put");
    assert_eq!((member, parent.as_str()), (contacted, CLIENT_SPAN));
    assert_eq!(only("admit"), (contacted, only("admit").1, call.clone()));
    let (member, write, parent) = only("write");
    assert_eq!((member, &parent), (contacted, &call));
    for name in ["queue", "wait for leader"] {
        let (member, _, parent) = only(name);
        assert_eq!((member, &parent), (contacted, &write), "{name}");
    }
    let of_all = |name: &str| {
        let members: BTreeSet<&str> =
            named(name).iter().map(|(member, _)| member.as_str()).collect();
        assert_eq!((members.len(), named(name).len()), (3, 3), "{name} on every member, once");
    };
    ["replicate", "log write", "log sync", "apply"].into_iter().for_each(of_all);
    for (member, span) in named("replicate") {
        assert_eq!(hex(&span.parent_span_id), write);
        let role = span.attributes.iter().find(|attribute| attribute.key == "quorate.role");
        let role = role.and_then(|role| role.value.clone()?.value);
        let expect = if member == leader { "leader" } else { "follower" };
        assert_eq!(role, Some(Value::StringValue(expect.to_owned())), "{member}");
    }
    for (name, above) in [("apply", "write"), ("log write", "replicate"), ("log sync", "log write")]
    {
        for (member, span) in named(name) {
            let (of_parent, parent) = by_id[&hex(&span.parent_span_id)];
            assert_eq!(parent.name, above);
            assert!(
                of_parent == member || above == "write",
                "{name} of {member} stands below its own"
            );
        }
    }
    let (member, read, _) = only("etcdserverpb.KV/Range");
    assert_eq!(member, contacted);
    assert_eq!(only("read index").2, read);
}
