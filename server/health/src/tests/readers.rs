//! What tenants and operators see.

use super::findings::worlds;
use crate::status::{ClientName, SlowRequest};
use crate::{Reader, assess};

fn tenant(keyspace: &str) -> Reader {
    Reader::Tenant { user: Some("own".to_owned()), keyspaces: [keyspace.to_owned()].into() }
}

#[test]
fn no_fault_shows_a_tenant_another_keyspace() {
    for (world, case) in worlds() {
        let views: Vec<_> =
            world.statuses.iter().map(|status| tenant("default").view(status)).collect();
        let health = assess(&views, &world.unreached);
        assert!(!format!("{views:?} {health:?}").contains("players"), "{case}");
        assert!(health.severity <= world.health().severity, "{case}: {health:?}");
    }
}

#[test]
fn only_root_and_its_user_see_the_key_of_a_slow_request() {
    let seen = |reader: &Reader, user: &str| {
        let client = ClientName {
            user: Some(user.to_owned()),
            keyspace: "default".to_owned(),
            ..ClientName::default()
        };
        let request = SlowRequest { key: Some("k".to_owned()), client, ..SlowRequest::default() };
        reader.slow_request(&request).map(|request| request.key.is_some())
    };
    let readers = [Reader::Root, Reader::Operator, tenant("default")];
    assert_eq!(
        readers.each_ref().map(|reader| seen(reader, "own")),
        [Some(true), Some(false), Some(true)]
    );
    assert_eq!(seen(&tenant("other"), "own"), None);
    assert_eq!(
        readers.each_ref().map(|reader| seen(reader, "other")),
        [Some(true), Some(false), None]
    );
}

#[test]
fn a_tenant_without_a_keyspace_gets_a_finding() {
    let mut world = super::World::new(1, &[]);
    world.node(1).access_control = true;
    assert!(assess(&[tenant("dropped").view(world.node(1))], &[]).severity.is_some());
}
