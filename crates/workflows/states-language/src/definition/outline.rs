//! What a definition says about the parameters of its tasks, before any expression is evaluated.

use alloc::format;
use alloc::string::String;

use serde_json::Value;

use super::{Definition, Kind, Language, Resource};
use crate::expression::{Node, Template};

/// The parameters of a task or a compensation, as far as they are written out.
#[derive(Clone, Debug)]
pub struct Outline<'a> {
    /// What gets them.
    pub resource: &'a Resource,
    /// Such as `/States/Save/Parameters`.
    pub location: String,
    /// An object. A member that is computed has its name without `.$`, and is null.
    pub parameters: Value,
}

impl Definition {
    /// Each call of a service whose `Parameters` or `Arguments` are written as an object.
    pub fn outlines(&self) -> impl Iterator<Item = Outline<'_>> {
        let tasks = self.states.values().filter_map(|state| match &state.kind {
            Kind::Task(task) => Some((state, task)),
            _ => None,
        });
        tasks.flat_map(|(state, task)| {
            let field = if state.language == Language::Jsonata { "Arguments" } else { "Parameters" };
            let own = Outline::of(&task.resource, state.arguments.as_ref(), format!("{}/{field}", task.location));
            let undo = task.compensate.as_ref().and_then(|undo| {
                Outline::of(&undo.resource, undo.arguments.as_ref(), format!("{}/Compensate/{field}", task.location))
            });
            own.into_iter().chain(undo)
        })
    }
}

impl<'a> Outline<'a> {
    fn of(resource: &'a Resource, arguments: Option<&Template>, location: String) -> Option<Self> {
        let Resource::Service { .. } = resource else { return None };
        let parameters = written(&arguments?.0);
        parameters.is_object().then_some(Self { resource, location, parameters })
    }
}

fn written(node: &Node) -> Value {
    match node {
        Node::Constant(value) => value.clone(),
        Node::Array(items) => items.iter().map(written).collect(),
        Node::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), written(field))).collect(),
        Node::Path { .. } | Node::Call { .. } | Node::Jsonata(_) => Value::Null,
    }
}
