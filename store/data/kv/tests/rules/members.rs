//! Tests that the list of members is part of the state. `quorate_membership` tests its rules.

use crate::support::{apply, empty};
use quorate_kv::{Command, Kv, Outcome, Refusal};
use quorate_membership::{Member, MemberCommand, MemberRefusal};
use quorate_types::NodeId;

fn of_three() -> Kv {
    let mut kv = empty();
    let member = |id| Member { id: NodeId(id), ..Member::default() };
    let members = [1, 2, 3].map(member).to_vec();
    let bootstrap = Command::Members(MemberCommand::Bootstrap {
        members,
        bootstrap_id: 7,
        hash_secret: 9,
        keyspaces: Box::default(),
    });
    assert!(apply(&mut kv, bootstrap).is_ok());
    kv
}

#[test]
fn the_list_is_part_of_the_hash_and_survives_a_restart() {
    let mut kv = of_three();
    let mut other = of_three();
    assert_eq!(kv.state_hash(), other.state_hash());
    let remove = Command::Members(MemberCommand::Remove { id: NodeId(1) });
    let Ok(Outcome::Members(list)) = apply(&mut kv, remove.clone()) else {
        panic!("1 is a member")
    };
    assert_ne!(kv.state_hash(), other.state_hash());
    assert!(apply(&mut other, remove.clone()).is_ok());
    assert_eq!(kv.state_hash(), other.state_hash());
    let view = kv.commit().expect("tables in memory").view;
    assert_eq!(view.members(), &list);
    quorate_kv::verify(&view).expect("the rows match the list");
    assert_eq!(apply(&mut kv, remove), Err(Refusal::Members(MemberRefusal::NotFound)));
}
