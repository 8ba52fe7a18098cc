//! Sends a signal to an execution. The interpreter's module `signals` has the inbox.

use quorate_herd::Record;
use quorate_states_language::execution::{Refusal, SIGNAL_BYTES_MAX, SIGNALS_MAX, Signal};
use serde_json::{Value, json};

use crate::arn::Arn;
use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::{answer, check_data};
use crate::{Answer, Api};

/// How many signals may come with a start. All of them fit into an empty inbox.
pub const WITH_START_MAX: usize = 4;

impl Api {
    /// `default_id` is the same whenever this request is repeated.
    pub(crate) async fn signal_execution(&self, request: Request, default_id: Option<String>) -> Answer {
        let arn = Arn::execution(request.text("executionArn"))?.text.to_owned();
        let mut signal = signal_in(&request.into_value())?;
        signal.id = signal.id.or(default_id);
        let is_new = self.signal(&arn, signal).await?.is_some();
        answer(json!({"repeated": !is_new}))
    }

    /// Returns the execution with the signal, or `None` if it has had that signal before.
    pub(crate) async fn signal(&self, arn: &str, signal: Signal) -> Result<Option<Record>, Exception> {
        match self.herd.steps.signal(arn, signal).await?.ok_or_else(|| Exception::no_execution(arn))? {
            Ok(record) => Ok(Some(record)),
            Err(Refusal::Repeated) => Ok(None),
            Err(Refusal::InboxFull) => Err(Exception::client(
                "ServiceQuotaExceededException",
                format!(
                    "The inbox of '{arn}' is full: at most {SIGNALS_MAX} signals with {SIGNAL_BYTES_MAX} bytes may wait there"
                ),
            )),
            Err(_) => {
                Err(Exception::client("ExecutionNotRunning", format!("'{arn}' has ended, so it takes no signal")))
            }
        }
    }
}

/// The signal with these members, which have passed the check of their shape.
pub fn signal_in(members: &Value) -> Result<Signal, Exception> {
    let text = |name: &str| members[name].as_str().map(str::to_owned);
    let payload = text("payload").unwrap_or_else(|| "{}".to_owned());
    check_data(&payload)
        .map_err(|reason| Exception::validation(format!("The payload of a signal is JSON: {reason}")))?;
    Ok(Signal { name: text("name").unwrap_or_default(), payload, id: text("id") })
}
