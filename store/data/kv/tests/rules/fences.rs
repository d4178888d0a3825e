//! Writes of nodes with an old catalog.

use super::*;
use quorate_kv::Envelope;
use quorate_table::{Engine, MemoryEngine};

#[test]
fn a_fence_refuses_the_writes_of_older_catalogs_also_after_a_restart() {
    let write =
        |catalog_version| Envelope { catalog_version, ..Command::Put(put("a", "1")).into() };
    let engine = MemoryEngine::new();
    let mut kv = Kv::open(engine.open("kv").unwrap()).unwrap();
    assert!(apply(&mut kv, write(None)).is_ok());
    // The second one is late.
    for version in [7, 5] {
        apply(&mut kv, Command::Fence { version }).unwrap();
    }
    let revision = kv.revision();
    assert_eq!(apply(&mut kv, write(None)), Err(Refusal::Fenced));
    kv.commit().unwrap();
    let mut kv = Kv::open(engine.open("kv").unwrap()).unwrap();
    assert_eq!(apply(&mut kv, write(Some(6))), Err(Refusal::Fenced));
    assert_eq!(kv.revision(), revision);
    assert!(apply(&mut kv, Command::Compact { revision }).is_ok());
    assert!(apply(&mut kv, write(Some(7))).is_ok());
}
