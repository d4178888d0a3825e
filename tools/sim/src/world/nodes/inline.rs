//! Threads with other work that run a state machine: connections that execute their own requests,
//! and keep the responses until their tickets end.

use quorate_node::{
    Executed, Machine, MachineEffect, MachineFailure, MachineInput, Origin, RedisRequest, Ticket,
    ToMachine,
};
use quorate_redis_data::ShardResponse;
use quorate_types::{Rng, Time};
use std::time::Duration;

/// The longest time until a thread closes the open entry.
const TURN_MAX_NS: u64 = 2_000_000;

#[derive(Default)]
pub struct InlineThreads {
    held: Vec<(Ticket, RedisRequest, ShardResponse)>,
    repeated: Vec<RedisRequest>,
    turn_ends_at: Option<Time>,
}

impl InlineThreads {
    /// When the machine gets the tick that it needs at `deadline`.
    pub fn tick_at(&self, deadline: Time) -> Time {
        deadline.max(self.turn_ends_at.unwrap_or_default())
    }

    /// As [`Machine::step`], but mostly within this allowance unless it is 0. Tickets become
    /// responses.
    pub fn step(
        &mut self,
        machine: &mut Machine,
        now: Time,
        input: MachineInput,
        allowance: u64,
        rng: &mut Rng,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let is_inline = allowance > 0 && rng.chance(4, 5);
        let rest =
            if is_inline { self.execute(machine, now, input, allowance, out) } else { Some(input) };
        let Some(input) = rest else {
            self.turn_ends_at.get_or_insert(now + Duration::from_nanos(rng.below(TURN_MAX_NS)));
            return Ok(());
        };
        // Timers wake the machine's own thread.
        let is_timer = self.turn_ends_at.take().is_none() && matches!(input, MachineInput::Tick);
        let allowance =
            (is_inline && !is_timer && machine.can_step_inline(&input, allowance, false))
                .then_some(allowance);
        machine.step_within(now, input, allowance, out)?;
        self.end_tickets(out);
        Ok(())
    }

    /// Executes the requests of this node's clients. Returns the rest of the input.
    fn execute(
        &mut self,
        machine: &mut Machine,
        now: Time,
        input: MachineInput,
        allowance: u64,
        out: &mut Vec<MachineEffect>,
    ) -> Option<MachineInput> {
        let Machine::Redis(machine) = machine else { return Some(input) };
        let MachineInput::Redis { message: ToMachine::Execute { requests }, unix } = input else {
            return Some(input);
        };
        machine.set_unix_time(now, unix);
        let mut rest = Vec::new();
        for mut request in requests {
            let is_here = matches!(request.origin, Origin::Here(_));
            match is_here
                .then(|| machine.execute_inline(now, &mut request, allowance, out))
                .flatten()
            {
                Some(Executed::Ready(response)) => {
                    out.push(MachineEffect::Respond {
                        sequence: sequence(&request),
                        response: Ok(response),
                    });
                }
                Some(Executed::Held(body, ticket)) => self.held.push((ticket, request, body)),
                None => rest.push(request),
            }
        }
        (!rest.is_empty())
            .then_some(MachineInput::Redis { message: ToMachine::Execute { requests: rest }, unix })
    }

    fn end_tickets(&mut self, out: &mut Vec<MachineEffect>) {
        for effect in std::mem::take(out) {
            let MachineEffect::EndTicket { ticket, outcome } = effect else {
                out.push(effect);
                continue;
            };
            for (_, request, body) in self.held.extract_if(.., |(held, ..)| *held == ticket) {
                let commands: Vec<_> =
                    request.body.client_commands().into_iter().flatten().cloned().collect();
                match outcome.resolve(&commands, body) {
                    Some(response) => {
                        out.push(MachineEffect::Respond { sequence: sequence(&request), response });
                    }
                    None => self.repeated.push(request),
                }
            }
        }
    }

    /// The requests whose tickets were lost.
    pub fn take_repeated(&mut self) -> Option<ToMachine> {
        (!self.repeated.is_empty())
            .then(|| ToMachine::Execute { requests: std::mem::take(&mut self.repeated) })
    }
}

fn sequence(request: &RedisRequest) -> u64 {
    let Origin::Here(sequence) = request.origin else {
        unreachable!("only clients of this node execute inline")
    };
    sequence
}
