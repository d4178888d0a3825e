use super::{Change, awaited_members};
use crate::declaration::{ChangeRefusal, JobStep};
use crate::declaration::{Data, Declarations, Keyspace};
use quorate_membership::CatalogChange;
use quorate_membership::{ClusterMetadata, Member, MemberCommand};
use quorate_types::{GroupId, NodeId};

/// A cluster of two, in which `n2` confirms only when it is told to.
struct Cluster(ClusterMetadata);

impl Cluster {
    fn new() -> Cluster {
        let members = [1, 2]
            .map(|id| Member::new(NodeId(id), &format!("n{id}"), &format!("h{id}:1")))
            .to_vec();
        let file = Declarations::default().with_redis().unwrap();
        let (keyspaces, _) = Declarations::default().seed(&file, NodeId(1));
        Cluster(
            ClusterMetadata::default()
                .apply(&MemberCommand::Bootstrap {
                    members,
                    bootstrap_id: 1,
                    hash_secret: 9,
                    keyspaces: Box::new(keyspaces),
                })
                .unwrap(),
        )
    }

    fn change(&mut self, change: &Change) -> Result<GroupId, String> {
        let planned = change.plan(&self.0, NodeId(1)).map_err(|refusal| refusal.to_string())?;
        if let Some(change) = planned.change {
            self.0 = self.0.apply(&MemberCommand::from(change)).unwrap();
        }
        self.confirm(1);
        Ok(planned.id)
    }

    /// Takes a step of a job. Returns the id of its subject.
    fn step(&mut self, step: &JobStep) -> GroupId {
        let entries = step.plan(&self.0).unwrap();
        let id = entries[0].0;
        let keyspaces = entries.into_iter().collect();
        let change = CatalogChange {
            version: self.0.catalog.version,
            keyspaces,
            ..CatalogChange::default()
        };
        self.0 = self.0.apply(&change.into()).unwrap();
        id
    }

    fn confirm(&mut self, id: u64) {
        self.0 = self
            .0
            .apply(&MemberCommand::Confirm { id: NodeId(id), version: self.0.catalog.version })
            .unwrap();
    }

    fn refuses(&mut self, change: &Change, expect: &str) {
        let before = self.0.clone();
        let error = self.change(change).unwrap_err();
        assert!(error.contains(expect) && self.0 == before, "{error}");
    }

    fn selected(&self, number: u16) -> Option<(String, GroupId)> {
        let declared = Declarations::of_catalog(&self.0.catalog).unwrap();
        declared.selected(number).map(|keyspace| (keyspace.name.clone(), keyspace.id))
    }
}

fn redis(name: &str, level: &str, more: &str) -> Keyspace {
    toml::from_str(&format!("name = {name:?}\nlevel = {level:?}\ndata = \"redis\"\n{more}"))
        .unwrap()
}

fn create(keyspace: Keyspace) -> Change {
    Change::Create { keyspace }
}

fn delete(name: &str) -> Change {
    Change::Delete { name: name.to_owned(), until_s: 100 }
}

#[test]
fn a_database_number_is_reserved_before_it_changes_hands() {
    let mut cluster = Cluster::new();
    let keyspace = redis("carts", "causal", "select = 2");
    let carts = || create(keyspace.clone());
    assert!(matches!(carts().plan(&cluster.0, NodeId(1)), Err(ChangeRefusal::NeedsJob { .. })));
    let id = cluster.step(&JobStep::Reserve { keyspace: keyspace.clone() });
    assert_eq!((cluster.selected(2), cluster.selected(3).unwrap().0), (None, "redis".to_owned()));
    cluster.refuses(&create(redis("other", "causal", "select = 2")), "being created");
    cluster.step(&JobStep::Publish { hidden: id, keyspace: keyspace.clone() });
    assert_eq!(cluster.selected(2), Some(("carts".to_owned(), id)));
    assert_eq!(cluster.change(&carts()), Ok(id), "a request can be repeated");
    cluster
        .refuses(&create(redis("carts", "eventual", "select = 2")), "exists with other settings");
    cluster.refuses(&create(redis("other", "causal", "select = 2")), "same `select` number");
    cluster.refuses(&create(redis("other", "causal", "reads = 2")), "only for eventual");
    cluster.refuses(&Change::Purge { id }, "someone else");
    cluster.change(&create(redis("team", "linearizable", ""))).unwrap();
    assert_eq!(cluster.selected(3).unwrap().0, "redis", "a keyspace without a number takes none");
}

#[test]
fn the_data_from_before_a_conversion_returns_only_by_its_id_and_alone() {
    let mut cluster = Cluster::new();
    let from = cluster.change(&create(redis("carts", "causal", ""))).unwrap();
    let keyspace = redis("carts", "linearizable", "");
    let hidden = cluster.step(&JobStep::Stage { from, keyspace: keyspace.clone() });
    cluster.step(&JobStep::Fence { from });
    cluster.step(&JobStep::Replace { hidden, keyspace, until_s: 100 });
    let undelete = |id| Change::Undelete { name: "carts".to_owned(), id };
    cluster.refuses(&undelete(Some(from)), "cannot serve at once");
    cluster.change(&delete("carts")).unwrap();
    cluster.change(&Change::Purge { id: hidden }).unwrap();
    cluster.confirm(2);
    cluster.refuses(&undelete(None), "from before a conversion");
    assert_eq!(cluster.change(&undelete(Some(from))), Ok(from));
}

#[test]
fn only_a_stronger_guarantee_waits_for_all_members() {
    let mut cluster = Cluster::new();
    let mut check = |level, more, expect: &[&str]| {
        cluster.confirm(2);
        for _ in 0..2 {
            let id =
                cluster.change(&Change::Alter { keyspace: redis("redis", level, more) }).unwrap();
            assert_eq!(awaited_members(&cluster.0, id), expect, "{level} {more}");
        }
    };
    check("sequential", "", &[]);
    check("sequential", "max_staleness = '500ms'", &["n2"]);
    check("sequential", "max_staleness = '900ms'\ndurability = \"memory\"", &[]);
    check("linearizable", "durability = \"memory\"", &["n2"]);
    check("linearizable", "maxmemory = 5\neviction = \"allkeys-lru\"", &["n2"]);
    check("linearizable", "maxmemory = 5", &["n2"]);
    check("linearizable", "leader_region = \"eu\"", &[]);
    for (level, more, setting) in
        [("causal", "", "level"), ("linearizable", "shards = 2", "shards")]
    {
        cluster.refuses(
            &Change::Alter { keyspace: redis("redis", level, more) },
            &format!("`{setting}`"),
        );
    }
}

#[test]
fn a_deleted_name_is_free_when_no_member_serves_it() {
    let mut cluster = Cluster::new();
    let team = || create(Keyspace::plain("team", Data::Keys));
    let undelete = Change::Undelete { name: "team".to_owned(), id: None };
    let first = cluster.change(&team()).unwrap();
    cluster.refuses(&delete("default"), "cannot be deleted");
    cluster.change(&delete("team")).unwrap();
    assert_eq!(cluster.change(&undelete), Ok(first));
    cluster.change(&delete("team")).unwrap();
    cluster.change(&Change::Purge { id: first }).unwrap();
    cluster.refuses(&undelete, "no deleted keyspace");
    cluster.refuses(&team(), "n2 may still accept writes");
    cluster.confirm(2);
    assert!(cluster.change(&team()).unwrap() > first);
}
