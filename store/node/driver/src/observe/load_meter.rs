//! Measures how busy the state machine of a shard is, and with which buckets.

use quorate_node::shard_policy::Load;
use quorate_node::{MachineInput, RedisRequest, ToMachine};
use quorate_types::{Lock, Rng, Time};
use std::sync::Mutex;
use std::time::Duration;

#[derive(Default)]
pub struct LoadMeter(Mutex<Load>);

impl LoadMeter {
    /// The bucket of a random command in a batch of requests.
    pub fn sample(now: Time, input: &MachineInput) -> Option<u8> {
        let MachineInput::Redis { message: ToMachine::Execute { requests }, .. } = input else {
            return None;
        };
        LoadMeter::sample_of(now, requests)
    }

    /// Like [`LoadMeter::sample`], for requests that are not part of an input.
    pub fn sample_of(now: Time, requests: &[RedisRequest]) -> Option<u8> {
        Load::sample(&mut Rng::new(now.0), requests)
    }

    /// Records one step of the machine.
    pub fn note(&self, took: Duration, sample: Option<u8>) {
        self.0.hold().note(took, sample);
    }

    /// The load since the last call.
    pub fn take(&self) -> Load {
        std::mem::take(&mut self.0.hold())
    }
}
