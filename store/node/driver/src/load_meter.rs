//! Measures how busy the state machine of a shard is, and with which buckets.

use quorate_node::shard_policy::Load;
use quorate_node::{MachineInput, ToMachine};
use quorate_redis_data::{ShardRequest, bucket};
use quorate_types::{Lock, Rng, Time};
use std::sync::Mutex;
use std::time::Duration;

#[derive(Default)]
pub struct LoadMeter(Mutex<Load>);

impl LoadMeter {
    /// The bucket of a random command in a batch of requests.
    pub fn sample(now: Time, input: &MachineInput) -> Option<u8> {
        let MachineInput::Redis { message: ToMachine::Execute { requests }, .. } = input else { return None };
        LoadMeter::sample_of(now, requests)
    }

    pub fn sample_of(now: Time, requests: &[quorate_node::RedisRequest]) -> Option<u8> {
        let mut rng = Rng::new(now.0);
        let mut below = |count: usize| rng.below(count.max(1) as u64) as usize;
        let (ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. }) =
            &requests.get(below(requests.len()))?.body
        else {
            return None;
        };
        let key = commands.get(below(commands.len()))?.keys().next()?;
        Some(bucket(key))
    }

    /// Records one step of the machine.
    pub fn note(&self, took: Duration, sample: Option<u8>) {
        let mut load = self.0.hold();
        load.busy += took;
        if let Some(bucket) = sample {
            *load.samples.entry(bucket).or_default() += 1;
        }
    }

    /// The load since the last call.
    pub fn take(&self) -> Load {
        std::mem::take(&mut self.0.hold())
    }
}
