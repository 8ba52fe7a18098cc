//! The triggers of state machines.

use super::MACHINE;
use super::operate;
use super::shapes::shapes;
use super::translation::{Subject, Target};
use crate::v1::content::Empty;
use crate::v1::parameter::{Parameter, in_path};
use crate::v1::permission::Needs;
use crate::v1::route::Rate;
use crate::v1::route::routes;

const TRIGGER: Parameter = in_path("trigger", "Its name.").example("uploads");

routes! {
    |services, name, head, body|

    /// List the triggers of a state machine.
    listTriggers: GET "/v1/workflows/{machine}/triggers" -> WorkflowTriggers {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ListTriggers", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
    }

    /// Create or replace a trigger.
    ///
    /// With the same prefix as before, it goes on where it was.
    putTrigger: PUT "/v1/workflows/{machine}/triggers/{trigger}" (NewTrigger) -> WorkflowTrigger {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.PutTrigger", Subject::Trigger), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, TRIGGER],
        example: r#"{"prefix": "uploads/"}"#,
    }

    /// Delete a trigger.
    deleteTrigger: DELETE "/v1/workflows/{machine}/triggers/{trigger}" -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DeleteTrigger", Subject::Trigger), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, TRIGGER],
    }
}

shapes! {
    WorkflowTriggers { triggers: Vec<WorkflowTrigger> }
    /// Either `prefix` or `queueUrl`.
    NewTrigger {
        /// Each change of a key with this prefix starts an execution.
        prefix[?]: String,
        /// Each message of this queue of SQS starts an execution.
        queueUrl[?]: String,
        paused[?]: bool,
    }
    WorkflowTrigger {
        name: String,
        stateMachineArn: String,
        prefix[?]: String,
        queueUrl[?]: String,
        paused: bool,
        /// Why it starts nothing now.
        problem[?]: String,
        /// Which changes it has missed, because they were compacted.
        gap[?]: String,
    }
}
