//! The Election service.

use super::{Fixture, check};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use tonic::Code;
use tonic::transport::Channel;

async fn client(fixture: &Fixture) -> ElectionClient<Channel> {
    ElectionClient::new(fixture.channel().await)
}

async fn lease(fixture: &Fixture) -> i64 {
    let mut leases = pb::lease_client::LeaseClient::new(fixture.channel().await);
    leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id
}

fn campaign(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest { name: "e".into(), lease, value: value.into() }
}

fn of(name: &'static str) -> LeaderRequest {
    LeaderRequest { name: name.into() }
}

fn proclaimed(response: &LeaderResponse) -> String {
    String::from_utf8_lossy(&response.kv.as_ref().unwrap().value).into_owned()
}

#[tokio::test]
async fn leaders_follow_one_another_and_are_observed() {
    let fixture = Fixture::start().await;
    let mut elections = client(&fixture).await;
    check(elections.leader(of("e")).await, Code::Unknown, "election: no leader");
    let mut news = client(&fixture).await.observe(of("e")).await.unwrap().into_inner();
    let leases = [lease(&fixture).await, lease(&fixture).await];
    let first = elections.campaign(campaign(leases[0], "one")).await.unwrap().into_inner();
    let key = first.leader.unwrap();
    assert_eq!((key.name.as_ref(), key.lease), (&b"e"[..], leases[0]));
    assert_eq!(key.key, format!("e/{:x}", leases[0]));
    let response = news.message().await.unwrap().unwrap();
    assert_eq!(
        (proclaimed(&response).as_str(), response.kv.as_ref().unwrap().create_revision),
        ("one", key.rev)
    );
    let proclaim =
        |value: &'static str| ProclaimRequest { leader: Some(key.clone()), value: value.into() };
    elections.proclaim(proclaim("one more")).await.unwrap();
    assert_eq!(proclaimed(&news.message().await.unwrap().unwrap()), "one more");
    let mut other = client(&fixture).await;
    let lease = leases[1];
    let second = tokio::spawn(async move { other.campaign(campaign(lease, "two")).await });
    assert_eq!(proclaimed(elections.leader(of("e")).await.unwrap().get_ref()), "one more");
    elections.resign(ResignRequest { leader: Some(key.clone()) }).await.unwrap();
    let next = second.await.unwrap().unwrap().into_inner().leader.unwrap();
    assert!(next.rev > key.rev && next.lease == leases[1]);
    assert_eq!(proclaimed(&news.message().await.unwrap().unwrap()), "two");
    check(elections.proclaim(proclaim("late")).await, Code::Unknown, "election: not leader");
    elections.resign(ResignRequest { leader: Some(key) }).await.unwrap();
    assert_eq!(proclaimed(elections.leader(of("e")).await.unwrap().get_ref()), "two");
    fixture.close().await;
}

#[tokio::test]
async fn missing_things_have_etcds_error_texts() {
    let fixture = Fixture::start().await;
    let mut elections = client(&fixture).await;
    let missing = "\"leader\" field must be provided";
    check(elections.proclaim(ProclaimRequest::default()).await, Code::Unknown, missing);
    check(elections.resign(ResignRequest::default()).await, Code::Unknown, missing);
    let text = "etcdserver: requested lease not found";
    check(elections.campaign(campaign(77, "x")).await, Code::Unknown, text);
    let nobody = LeaderKey { name: "e".into(), key: "e/1".into(), rev: 5, lease: 0 };
    let late = ProclaimRequest { leader: Some(nobody), value: "x".into() };
    check(elections.proclaim(late).await, Code::Unknown, "election: not leader");
    fixture.close().await;
}

#[tokio::test]
async fn a_campaign_whose_lease_ends_is_lost() {
    let fixture = Fixture::start().await;
    let mut elections = client(&fixture).await;
    elections.campaign(campaign(0, "one")).await.unwrap();
    let short = lease(&fixture).await;
    let mut other = client(&fixture).await;
    let call = tokio::spawn(async move { other.campaign(campaign(short, "two")).await });
    let mut leases = pb::lease_client::LeaseClient::new(fixture.channel().await);
    let send_request = pb::LeaseTimeToLiveRequest { id: short, keys: true };
    while leases.lease_time_to_live(send_request).await.unwrap().into_inner().keys.is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    leases.lease_revoke(pb::LeaseRevokeRequest { id: short }).await.unwrap();
    check(call.await.unwrap(), Code::Unknown, "election: not leader");
    fixture.close().await;
}
