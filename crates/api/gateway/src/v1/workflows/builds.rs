//! Workflows that are code: their builds, and the journals of their executions.

use super::executions::EXECUTION;
use super::operate;
use super::shapes::{Date, shapes};
use super::translation::{Subject, Target};
use crate::v1::parameter::{Parameter, in_path, query};
use crate::v1::permission::Needs;
use crate::v1::route::{Rate, routes};

const WORKFLOW: Parameter = in_path("machine", "The name of a workflow that is code, or its ARN.").example("checkout");

routes! {
    |services, name, head, body|

    /// Say that a worker runs a build of a workflow that is code.
    ///
    /// The first request creates the workflow. A worker repeats the request every 3 s.
    registerBuild: POST "/v1/workflows/{machine}/builds" (NewBuild) -> RegisteredBuild {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.RegisterBuild", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[WORKFLOW],
        example: r#"{"build": "1.4.0"}"#,
    }

    /// List the builds of a workflow, newest first.
    listBuilds: GET "/v1/workflows/{machine}/builds" -> BuildList {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ListBuilds", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[WORKFLOW],
    }

    /// Read the decisions that the code of an execution has made.
    ///
    /// Answer: about 1 MiB of them. It needs the right to change the workflow.
    showJournal: GET "/v1/executions/{execution}/journal" -> Journal {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.GetJournal", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION.example("checkout:first"), query("from", "The number of the first decision. Default: 0.")],
    }
}

shapes! {
    NewBuild {
        /// 1 to 64 letters, digits and `_-.`.
        build: String,
        /// How long an execution may take.
        timeoutSeconds[?]: u32,
    }
    RegisteredBuild {
        /// The build with which new executions begin.
        current: String,
        /// Builds without workers, whose tasks this worker is to take, too.
        adopts: Vec<String>,
    }
    BuildList {
        builds: Vec<Build>,
        /// Too many executions run to count them all.
        truncated: bool,
    }
    Build {
        build: String,
        creationDate: Date,
        lastWorkerDate: Date,
        hasWorkers: bool,
        /// New executions begin with it.
        current: bool,
        /// How many unfinished executions it has.
        running: u32,
        /// No execution needs its workers, and they need not take over from a current build that has none.
        canGo: bool,
    }
    Journal {
        /// Changes when the function starts anew.
        run: String,
        /// How many decisions the run has.
        length: u32,
        /// With the first decision. JSON as text.
        input[?]: String,
        decisions: Vec<JournalEntry>,
    }
    JournalEntry {
        id: String,
        /// The id of the decision before it, or else that of the run.
        after: String,
        /// Milliseconds since 1970.
        time: f64,
        outcomes: Vec<CommandOutcome>,
        cancels: Vec<u32>,
        commands: Vec<JournalCommand>,
        more[?]: bool,
    }
    /// A success with `output`, and otherwise a failure.
    CommandOutcome { command: u32, output[?]: String, error[?]: String, cause[?]: String, signal[?]: String }
    JournalCommand { name: String, input: String }
}
