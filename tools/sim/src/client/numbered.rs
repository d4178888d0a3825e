//! Numbered writes, which a client repeats until it gets a response.
//!
//! **Problem:** when a node crashes or does not respond, its client does not know whether a write
//! was applied. If it repeats the write, the write could be applied twice. **Idea:** like
//! `quorate-client`, the client numbers its writes within a session, and repeats a write with the
//! same number. It gets the response of the write, whichever attempt was applied. **Invariant:** a
//! number belongs to one write, and is acknowledged only after the client has finished this write.
//! Only a response to the number itself settles an unknown result: an error from a later attempt
//! says nothing about earlier attempts.

use super::coverage_points;
use super::request::Response;
use super::state::Why;
use quorate_kv::{Command, Envelope, Outcome, Refusal, SessionWrite};
use quorate_types::SessionId;

/// Maximum number of attempts of a write.
const SENDS_MAX: u64 = 40;
/// Maximum number of attempts to open a session, per write.
const OPENS_MAX: u64 = 8;

/// The session of a client.
#[derive(Default, Debug)]
pub(super) struct Numbers {
    session: Option<SessionId>,
    /// The last number that was used.
    last: u64,
    /// The client has reported that it got all responses up to this number.
    acknowledged: u64,
}

/// Whether a command can be part of a session.
pub(super) fn may_carry(command: &Command) -> bool {
    !matches!(command, Command::Members(_))
}

/// A write that must be applied at most once.
#[derive(Debug)]
pub(super) struct Attempted {
    command: Command,
    /// `None` before the first attempt.
    number: Option<SessionWrite>,
    /// Whether it also acknowledges all responses before its own.
    acknowledges: bool,
    is_in_doubt: bool,
    sends: u64,
    opens: u64,
}

/// What to do after an attempt.
#[derive(Debug)]
pub(super) enum NextAction {
    /// Send this immediately.
    Send(Envelope),
    /// Send [`Attempted::again`] after a delay.
    Wait,
    /// The write has ended with this response.
    Ended(Response),
    /// The write was never sent.
    Unsent(Why),
    /// It remains unknown whether the write was applied.
    InDoubt(Why),
}

impl Attempted {
    pub(super) fn new(command: Command, acknowledges: bool) -> Self {
        Attempted { command, number: None, acknowledges, is_in_doubt: false, sends: 0, opens: 0 }
    }

    /// The next request: the write, or a request for a session.
    pub(super) fn again(&mut self, numbers: &mut Numbers) -> Envelope {
        let Some(session) = numbers.session else {
            self.opens += 1;
            return Command::SessionOpen.into();
        };
        self.sends += 1;
        let number = self.number.get_or_insert_with(|| {
            if self.acknowledges {
                numbers.acknowledged = numbers.last;
            }
            numbers.last += 1;
            let sequence = numbers.last;
            let acknowledged = numbers.acknowledged;
            SessionWrite { session, sequence, acknowledged }
        });
        Envelope { session: Some(*number), ..self.command.clone().into() }
    }

    /// Whether the last request was the write itself, not a request for a session.
    pub(super) fn is_sent(&self) -> bool {
        self.number.is_some()
    }

    /// The client no longer waits for the last attempt.
    pub(super) fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// Handles the result of an attempt. `elsewhere` means that it went to a different node than
    /// the first attempt.
    pub(super) fn on_response(
        &mut self,
        response: Response,
        elsewhere: bool,
        numbers: &mut Numbers,
    ) -> NextAction {
        if self.is_sent() {
            self.on_sent(response, elsewhere, numbers)
        } else {
            self.on_opened(&response, numbers)
        }
    }

    fn on_opened(&mut self, response: &Response, numbers: &mut Numbers) -> NextAction {
        if let Response::Written(reply) = response
            && let Ok(Outcome::SessionOpened { id }) = reply.outcome
        {
            *numbers = Numbers { session: Some(id), ..Numbers::default() };
            return NextAction::Send(self.again(numbers));
        }
        // The cluster eventually removes a session that was opened for an abandoned request.
        if self.opens < OPENS_MAX {
            NextAction::Wait
        } else {
            NextAction::Unsent(Why::Message("the client could not open a session"))
        }
    }

    fn on_sent(
        &mut self,
        response: Response,
        elsewhere: bool,
        numbers: &mut Numbers,
    ) -> NextAction {
        let why = match &response {
            Response::Written(reply) => match reply.outcome {
                Ok(Outcome::DoneBefore) => {
                    return NextAction::InDoubt(Why::Message("the response is no longer stored"));
                }
                Ok(_) => {
                    self.note_response(elsewhere);
                    return NextAction::Ended(response);
                }
                Err(refusal) => return self.on_refused(response, refusal, numbers),
            },
            Response::Failed(failure) => {
                self.is_in_doubt |= failure.may_be_done();
                Why::Failed(*failure)
            }
            Response::Gone { sent } => {
                self.is_in_doubt |= sent;
                Why::Message("the node is down")
            }
            Response::Readable(_) | Response::Redis(_) => {
                unreachable!("writes never have this response")
            }
        };
        match self.is_in_doubt {
            false => NextAction::Ended(response),
            true if self.sends < SENDS_MAX => NextAction::Wait,
            true => NextAction::InDoubt(why),
        }
    }

    fn on_refused(
        &mut self,
        response: Response,
        refusal: Refusal,
        numbers: &mut Numbers,
    ) -> NextAction {
        let is_gone = refusal == Refusal::SessionNotFound;
        if is_gone {
            numbers.session = None;
        }
        if self.is_in_doubt {
            if is_gone {
                coverage_points::SESSION_LOST_IN_DOUBT.reach();
            }
            return NextAction::InDoubt(Why::Refused(refusal));
        }
        if !is_gone || self.opens >= OPENS_MAX {
            return NextAction::Ended(response);
        }
        coverage_points::SESSION_LOST.reach();
        self.number = None;
        NextAction::Send(self.again(numbers))
    }

    fn note_response(&self, elsewhere: bool) {
        if self.is_in_doubt {
            coverage_points::DOUBT_SETTLED.reach();
            if elsewhere {
                coverage_points::REPEATED_ELSEWHERE.reach();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Attempted, NextAction, Numbers};
    use crate::client::Response;
    use quorate_kv::{Command, Envelope, Outcome, Refusal};
    use quorate_node::WriteResult;
    use quorate_types::{LogIndex, RequestFailure, Revision, SessionId, Term};

    fn response(outcome: Result<Outcome, Refusal>) -> Response {
        Response::Written(WriteResult {
            outcome,
            revision: Revision(1),
            term: Term(1),
            index: LogIndex(1),
        })
    }

    fn opened(id: u64) -> Response {
        response(Ok(Outcome::SessionOpened { id: SessionId(id) }))
    }

    /// Session, number and acknowledged number of a request; zeros for a request to open a session.
    fn numbers_of(envelope: &Envelope) -> [u64; 3] {
        match (envelope.session, &envelope.command) {
            (Some(write), _) => [write.session.0, write.sequence, write.acknowledged],
            (None, Command::SessionOpen) => [0; 3],
            (None, other) => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn check_sent(then: &NextAction, expect: [u64; 3]) {
        match then {
            NextAction::Send(envelope) => assert_eq!(numbers_of(envelope), expect),
            other => panic!("{other:?}"),
        }
    }

    fn begin(numbers: &mut Numbers, acknowledges: bool) -> (Attempted, [u64; 3]) {
        let mut attempted = Attempted::new(Command::Tick, acknowledges);
        let first = numbers_of(&attempted.again(numbers));
        (attempted, first)
    }

    #[test]
    fn a_session_is_opened_once_and_some_writes_acknowledge_responses() {
        let mut numbers = Numbers::default();
        let (mut first, open) = begin(&mut numbers, true);
        assert_eq!(open, [0; 3]);
        assert!(matches!(
            first.on_response(Response::Gone { sent: true }, false, &mut numbers),
            NextAction::Wait
        ));
        assert_eq!(numbers_of(&first.again(&mut numbers)), [0; 3]);
        check_sent(&first.on_response(opened(9), false, &mut numbers), [9, 1, 0]);
        assert!(matches!(
            first.on_response(response(Ok(Outcome::Done)), false, &mut numbers),
            NextAction::Ended(_)
        ));
        assert_eq!(begin(&mut numbers, false).1, [9, 2, 0]);
        assert_eq!(begin(&mut numbers, true).1, [9, 3, 2]);
        assert_eq!(begin(&mut numbers, false).1, [9, 4, 2]);
    }

    /// A client with a session and a write that was sent once.
    fn sent() -> (Numbers, Attempted) {
        let mut numbers = Numbers { session: Some(SessionId(9)), ..Numbers::default() };
        let attempted = begin(&mut numbers, true).0;
        (numbers, attempted)
    }

    #[test]
    fn a_write_with_an_unknown_result_is_repeated_with_its_number() {
        let (mut numbers, mut write) = sent();
        assert!(matches!(
            write.on_response(Response::Gone { sent: true }, false, &mut numbers),
            NextAction::Wait
        ));
        assert_eq!(numbers_of(&write.again(&mut numbers)), [9, 1, 0]);
        let down = Response::Gone { sent: false };
        assert!(
            matches!(write.on_response(down, true, &mut numbers), NextAction::Wait),
            "the result is still unknown"
        );
        assert_eq!(numbers_of(&write.again(&mut numbers)), [9, 1, 0]);
        let reply = response(Ok(Outcome::Done));
        assert!(matches!(
            write.on_response(reply, true, &mut numbers),
            NextAction::Ended(Response::Written(_))
        ));
    }

    #[test]
    fn a_certain_failure_ends_the_write_immediately() {
        for response in [
            Response::Gone { sent: false },
            Response::Failed(RequestFailure::NotApplied),
            response(Err(Refusal::LeaseNotFound)),
        ] {
            let (mut numbers, mut write) = sent();
            assert!(matches!(
                write.on_response(response, false, &mut numbers),
                NextAction::Ended(_)
            ));
        }
    }

    #[test]
    fn an_error_does_not_settle_earlier_attempts() {
        for refusal in [Refusal::LeaseNotFound, Refusal::SessionNotFound] {
            let (mut numbers, mut write) = sent();
            let timed_out = Response::Failed(RequestFailure::TimedOut);
            assert!(matches!(write.on_response(timed_out, false, &mut numbers), NextAction::Wait));
            assert!(matches!(
                write.on_response(response(Err(refusal)), false, &mut numbers),
                NextAction::InDoubt(_)
            ));
        }
        let (mut numbers, mut write) = sent();
        let not_kept = response(Ok(Outcome::DoneBefore));
        assert!(matches!(write.on_response(not_kept, false, &mut numbers), NextAction::InDoubt(_)));
    }

    #[test]
    fn an_expired_session_is_replaced_if_no_result_is_unknown() {
        let (mut numbers, mut write) = sent();
        let lost = response(Err(Refusal::SessionNotFound));
        check_sent(&write.on_response(lost, false, &mut numbers), [0; 3]);
        check_sent(&write.on_response(opened(12), false, &mut numbers), [12, 1, 0]);
    }

    #[test]
    fn the_number_of_attempts_is_limited() {
        let (mut numbers, mut write) = sent();
        let gone = || Response::Gone { sent: true };
        for _ in 1..super::SENDS_MAX {
            assert!(matches!(write.on_response(gone(), false, &mut numbers), NextAction::Wait));
            write.again(&mut numbers);
        }
        assert!(matches!(write.on_response(gone(), false, &mut numbers), NextAction::InDoubt(_)));
        let mut numbers = Numbers::default();
        let mut write = begin(&mut numbers, true).0;
        for _ in 1..super::OPENS_MAX {
            assert!(matches!(write.on_response(gone(), false, &mut numbers), NextAction::Wait));
            write.again(&mut numbers);
        }
        assert!(matches!(write.on_response(gone(), false, &mut numbers), NextAction::Unsent(_)));
    }
}
