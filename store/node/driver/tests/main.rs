//! All integration tests of this crate. One program is built faster than one for each file.

mod cluster;
mod embedded;
mod membership;
mod stalled_disk;

/// The keyspace `name`, once the node has it from the catalog.
fn served(node: &quorate_driver::Running, name: &str) -> quorate_driver::Keyspace {
    let wait = || std::thread::sleep(std::time::Duration::from_millis(5));
    let found = (0..6_000).find_map(|_| {
        let found = node.handle().keyspace(name);
        found.is_none().then(wait);
        found
    });
    found.unwrap_or_else(|| panic!("the node does not serve {name}"))
}
