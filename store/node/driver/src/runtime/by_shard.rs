//! A table of the shards of a keyspace that grows while requests read it.

use quorate_node::declaration;
use quorate_types::BUCKETS;
use std::ops::Index;
use std::sync::{Arc, OnceLock};

/// Something for each shard of a keyspace, by its number. A split adds to it, and all copies see
/// that.
#[derive(Clone)]
pub struct ByShard<T>(Arc<[OnceLock<T>]>);

impl<T> ByShard<T> {
    pub fn new(keyspace: &declaration::Keyspace) -> ByShard<T> {
        let count = if keyspace.data == declaration::Data::Redis { BUCKETS } else { 1 };
        ByShard((0..count).map(|_| OnceLock::new()).collect())
    }

    pub fn add(&self, number: usize, value: T) {
        assert!(self.0[number].set(value).is_ok(), "a shard is opened once");
    }

    pub fn get(&self, number: usize) -> Option<&T> {
        self.0.get(number)?.get()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().filter_map(OnceLock::get)
    }
}

impl<T> Index<usize> for ByShard<T> {
    type Output = T;

    fn index(&self, number: usize) -> &T {
        self.get(number).expect("only open shards are used")
    }
}
