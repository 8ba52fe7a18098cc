//! Labels are names with values by which people find an execution. Its start sets them, and so does a state with `Labels`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use serde_json::Value;

use super::Execution;
use super::branch::BranchId;
use super::fault::Fault;
use super::run::{Extra, Run};
use crate::expression::Template;
use crate::json;

/// How many labels an execution may have.
pub const LABELS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
const VALUE_BYTES_MAX: usize = 256;

/// Values by their names.
pub type Labels = BTreeMap<String, String>;

/// Adds the members of an object to some labels. A number or a boolean becomes its text, and null removes the label.
///
/// # Errors
/// Why the members can be no labels.
pub fn with_labels(mut labels: Labels, members: &Value) -> Result<Labels, String> {
    for (name, value) in members.as_object().ok_or("labels are an object")? {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
            return Err(format!(
                "a label's name has 1 to {NAME_BYTES_MAX} letters, digits and _-./, unlike '{name:.80}'"
            ));
        }
        let text = match value {
            Value::Null => {
                labels.remove(name);
                continue;
            }
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => json::text(value),
            Value::Array(_) | Value::Object(_) => {
                return Err(format!("the label '{name}' is no string, number or boolean"));
            }
        };
        if text.len() > VALUE_BYTES_MAX {
            return Err(format!("the label '{name}' has more than {VALUE_BYTES_MAX} bytes"));
        }
        labels.insert(name.clone(), text);
    }
    if labels.len() > LABELS_MAX {
        return Err(format!("an execution has at most {LABELS_MAX} labels"));
    }
    Ok(labels)
}

impl Execution {
    /// Its present labels.
    pub fn labels(&self) -> &Labels {
        &self.start.labels
    }
}

impl Run<'_, '_> {
    /// Evaluates the `Labels` of the state that a branch is about to carry out.
    pub fn set_labels(&mut self, id: BranchId, template: &Template) -> Result<(), Fault> {
        let members = self.frame(id, Extra::Nothing, |frame| frame.evaluate(template, &*frame.data()?))?;
        let labels = with_labels(self.execution.start.labels.clone(), &members);
        self.execution.start.labels =
            labels.map_err(|why| Fault::runtime(format!("The Labels are not valid: {why}.")))?;
        Ok(())
    }
}
