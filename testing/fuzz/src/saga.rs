//! A definition of a saga or a choreography. A saga is also run to its end.
//!
//! Zeros separate the definition, the input of the saga, and the responses of its services: a
//! status, then JSON.

use crate::repository::{self, NUMBERS};
use quorate_saga::{
    CallResult, Choreography, Coordinator, Definition, Effect, Filter, Input, Json, Origin, Saga,
    StoredDefinition,
};
use quorate_types::Time;

use std::collections::VecDeque;

/// Some steps are repeated forever.
const INPUTS_MAX: i64 = 60;

pub(crate) fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let mut parts = text.split('\0');
    let text = parts.next().unwrap_or_default();
    drop(Choreography::parse(text));
    let Ok(definition) = Definition::parse(text) else { return };
    let saved = serde_json::to_string(&definition).expect("a definition can be saved");
    Definition::parse(&saved).expect("a saved definition can be read");
    let input = serde_json::from_str(parts.next().unwrap_or_default()).unwrap_or_default();
    drive(definition, input, parts.map(respond));
}

fn respond(text: &str) -> CallResult {
    let (status, body) = text.split_once(' ').unwrap_or_default();
    let Ok(status) = status.parse() else { return CallResult::Lost(text.to_owned()) };
    CallResult::Response {
        status,
        retry_after: None,
        body: serde_json::from_str(body).unwrap_or_default(),
    }
}

fn drive(definition: Definition, input: Json, mut responses: impl Iterator<Item = CallResult>) {
    let mut coordinator = Coordinator::new("node".to_owned(), 1, 1);
    let mut now = Time::from_millis(1 << 40);
    let start = Input::Start {
        request: 1,
        id: None,
        origin: Origin::default(),
        definition: definition.name().to_owned(),
        input,
    };
    let mut inputs = VecDeque::from([Input::Definition(StoredDefinition::new(definition, 1))]);
    for revision in 1..INPUTS_MAX {
        if inputs.is_empty() {
            let Some(deadline) = coordinator.next_deadline() else { return };
            now = now.max(deadline);
        }
        let mut effects = Vec::new();
        coordinator.step(now, inputs.pop_front().unwrap_or(Input::Tick), &mut effects);
        coordinator.check_invariants();
        if revision == 1 {
            inputs.extend(
                coordinator.retention().into_iter().map(|time| Input::Retention { time, lease: 1 }),
            );
            inputs.push_back(start.clone());
        }
        for effect in effects {
            match effect {
                Effect::Commit(_) => inputs.push_back(Input::Committed { revision }),
                Effect::Call(call) => {
                    let response = responses.next().unwrap_or_else(|| respond("200 {}"));
                    inputs.push_back(Input::Responded {
                        saga: call.saga,
                        call: call.number,
                        response,
                    });
                }
                Effect::Ended(saga) => check_record(&saga),
                _ => {}
            }
        }
    }
}

fn check_record(saga: &Saga) {
    let saved = serde_json::to_vec(saga).expect("a record can be saved");
    let saga: Saga = serde_json::from_slice(&saved).expect("a saved record can be read");
    let filter =
        Filter {
            because: Some("…".to_owned()), search: Some("1".to_owned()), ..Filter::default()
        };
    std::hint::black_box(filter.selects(&saga));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut texts = repository::files("services/saga/participant", "order.toml");
    for page in
        ["docs/using", "docs/reference"].into_iter().flat_map(|dir| repository::files(dir, "saga"))
    {
        let page = String::from_utf8_lossy(&page).into_owned();
        let blocks = page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
        // Some examples show only a step.
        let head =
            |block: &str| if block.starts_with("[[step") { "[saga]\nname = \"a\"\n" } else { "" };
        texts.extend(blocks.map(|block| [head(block), block].concat().into_bytes()));
    }
    let definitions =
        texts.iter().filter_map(|text| Definition::parse(str::from_utf8(text).ok()?).ok());
    let as_json: Vec<Vec<u8>> =
        definitions.filter_map(|parsed| serde_json::to_vec(&parsed).ok()).collect();
    let input = "\0{\"customer\":\"ä\",\"amount\":1,\"order\":\"o/1\",\"items\":[{\"id\":1}]}\x00200 {\"id\":7}\0";
    let ends =
        ["200 {}", "402 {\"error\":\"no 1\"}", "503 {}\0lost"].map(|end| [input, end].concat());
    texts
        .iter()
        .chain(&as_json)
        .flat_map(|text| ends.iter().map(|end| [text, end.as_bytes()].concat()))
        .collect()
}

pub(crate) fn words() -> Vec<String> {
    let words = "[[step]] kind= call= undo= body= refusals= parallel=true timeout_ms= deadline_ms= retention_s= locks= wait_s= wait_until= signal=true headers= replies= {secret.a} \
        \"pivot\" \"retriable\" \"wait\" {input} {input.items.0} {saga.id} {reserve} [[[[[[[[ ]]]]]]]] null nan inf";
    repository::words(&format!("{words} {NUMBERS}"))
}
