//! How a node comes to drive a saga: a client starts it, an operator changes it, or its driver has stopped.

use super::live::{Live, unix_ms};
use super::{Coordinator, Effect, Order, Refusal};
use crate::keys::is_valid_id;
use crate::record::Saga;
use quorate_types::Time;
use serde_json::Value;

impl Coordinator {
    pub(super) fn on_start(
        &mut self,
        now: Time,
        request: u64,
        id: Option<String>,
        user: Option<String>,
        definition: &str,
        input: Value,
        out: &mut Vec<Effect>,
    ) {
        let id = id.unwrap_or_else(|| format!("{:011x}-{:08x}", unix_ms(now), self.rng.next_u64() >> 32));
        let is_same = |live: &&mut Live| {
            live.is_new()
                && live.saga.user() == user.as_deref()
                && live.saga.is_started_by(definition, &input)
        };
        if let Some(live) = self.sagas.get_mut(&id).filter(is_same) {
            live.requests.push(request);
            return;
        }
        let refusal = match self.definitions.newest(definition) {
            None => Refusal::UnknownDefinition,
            _ if !is_valid_id(&id) => Refusal::InvalidId,
            _ if self.sagas.contains_key(&id) => Refusal::Exists,
            Some((version, definition)) => {
                let saga = Saga::new(id.clone(), &definition, version, input, self.driver(now));
                let begun = Live::begin(saga.with_user(user), definition, request);
                match begun.and_then(|live| self.memory.add(live, &mut self.sagas, true)) {
                    Ok(()) => return self.save(now, &id, out),
                    Err(refusal) => refusal,
                }
            }
        };
        out.push(Effect::Saved { request, id, refusal: Some(refusal) });
    }

    /// An operator's order also moves the saga to this node, so that its previous driver cannot interfere.
    pub(super) fn on_order(
        &mut self,
        now: Time,
        request: u64,
        order: &Order,
        mut saga: Saga,
        revision: i64,
        out: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        self.focus.set(&saga.id);
        match self.sagas.get(&saga.id) {
            _ if saga.has_ended() => return Err(Refusal::Ended),
            // The service may be working on it at this moment.
            Some(live) if live.is_busy_for(order) => return Err(Refusal::Busy),
            _ => {}
        }
        let definition = self.definitions.of(&saga).ok_or(Refusal::UnknownDefinition)?;
        if order.has_come_before(&saga, &definition, unix_ms(now)) {
            out.push(Effect::Saved { request, id: saga.id, refusal: None });
            return Ok(());
        }
        let own = self.sagas.get(&saga.id).filter(|live| live.knows_all && live.revision == revision);
        let mut may_have_arrived = true;
        if let Some(live) = own {
            may_have_arrived = live.may_have_arrived || live.is_called() || !live.siblings.is_empty();
            // This node may have come further than the record says.
            saga = live.saga.clone();
            saga.plan_later_steps();
        } else if saga.runs_ahead() {
            // Soon, a call fails or the saga ends, and its record is exact again.
            return Err(Refusal::Busy);
        }
        if saga.driver().is_none_or(|driver| driver.epoch != self.epoch) {
            saga.take_over(self.driver(now));
        }
        let id = saga.id.clone();
        let mut live = Live { may_have_arrived, ..Live::new(saga, revision, definition) };
        if *order == Order::Upgrade {
            let newest = self.definitions.newest(&live.saga.definition);
            newest.map_or(Ok(()), |(version, definition)| live.upgrade(version, definition))?;
        }
        live.on_order(order, now)?;
        live.requests.push(request);
        self.memory.add(live, &mut self.sagas, order.has_values())?;
        self.save(now, &id, out);
        Ok(())
    }

    /// Takes over a saga, unless it is unknown how to continue it, or there are too many.
    pub(super) fn on_orphan(&mut self, now: Time, mut saga: Saga, revision: i64, out: &mut Vec<Effect>) {
        let Some(definition) = self.definitions.of(&saga) else {
            return;
        };
        if saga.has_ended() || self.sagas.contains_key(&saga.id) {
            return;
        }
        self.focus.set(&saga.id);
        saga.take_over(self.driver(now));
        let (id, live) = (saga.id.clone(), Live::new(saga, revision, definition));
        if self.memory.add(live, &mut self.sagas, false).is_ok() {
            self.save(now, &id, out);
        }
    }
}
