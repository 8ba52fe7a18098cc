//! Code has no states before it runs. So its picture is made from its history: a box for each name of a command, and an arrow from the
//! command that had ended last when another one began.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde_json::Value;

use crate::definition::{CODE_STATE, Definition, Kind, Language, State};

/// How many names a picture has. Further ones are left out.
const STATES_MAX: usize = 100;

/// The definition of code, with the commands in these events as its states. It can be drawn and replayed, but not run.
pub fn with_commands<'e>(definition: &Definition, events: impl Iterator<Item = &'e str>) -> Definition {
    let mut drawn = definition.clone();
    // The state that each event belongs to.
    let mut owners: BTreeMap<u64, String> = BTreeMap::new();
    for event in events.filter_map(|event| serde_json::from_str::<Value>(event).ok()) {
        let before = event["previousEventId"].as_u64().and_then(|previous| owners.get(&previous));
        let before = before.map_or(CODE_STATE, String::as_str);
        let entered = event["stateEnteredEventDetails"]["name"].as_str().filter(|name| !is_of_compensation(name));
        let owner = match entered {
            Some(name) if drawn.states.contains_key(name) || drawn.states.len() <= STATES_MAX => {
                add(&mut drawn, before, name, event["type"].as_str().unwrap_or_default());
                name
            }
            _ => before,
        };
        owners.insert(event["id"].as_u64().unwrap_or_default(), owner.into());
    }
    drawn
}

fn add(drawn: &mut Definition, before: &str, name: &str, event_type: &str) {
    let type_name = ["Wait", "Pass"].into_iter().find(|kind| event_type.starts_with(kind)).unwrap_or("Task");
    // As a choice, it has no arrow to the end.
    let kind = Kind::Choice { rules: Vec::new(), default: None };
    drawn.states.entry(name.into()).or_insert_with(|| State { kind, ..State::blank(type_name, Language::JsonPath) });
    let followers = drawn.states.get_mut(before).map(|state| &mut state.followers);
    if let Some(followers) = followers.filter(|known| name != CODE_STATE && !known.iter().any(|it| it == name)) {
        followers.push(name.into());
    }
}

fn is_of_compensation(name: &str) -> bool {
    [" (compensation)", " (resolution)", " (skipped)"].iter().any(|suffix| name.ends_with(suffix))
}
