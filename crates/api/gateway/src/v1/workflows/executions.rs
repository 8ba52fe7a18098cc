//! Executions and map runs.

use super::batches;
use super::machines::Graph;
use super::machines::StateMachine;
use super::operate;
use super::shapes::Members as _;
use super::shapes::{Date, Document, Object, shapes};
use super::translation::{Subject, Target};
use super::{FORMAT, MACHINE, PAGE_TOKEN};
use crate::v1::content::Empty;
use crate::v1::parameter::{LIMIT, Parameter, in_path, query};
use crate::v1::permission::Needs;
use crate::v1::route::routes;
use crate::v1::route::{Rate, Waits};
use quorate_schema::Either;
use std::collections::BTreeMap;

const OF_MACHINE: Parameter =
    query("machine", "Only this state machine. By default all, which needs the right to see all.");
const MAP_RUN: Parameter = query("map_run", "Instead, the children of the map run with this ARN.");
const OF_NAME: Parameter = query("name", "Only names that have this text, whatever the case of its ASCII letters.");
const NAME_PREFIX: Parameter = query(
    "name_prefix",
    "Only names that begin with this text, whatever the case of its ASCII letters. Unlike `name`, it uses an index.",
);
const NAME_EXACT: Parameter = query("name_exact", "Only exactly this name. It uses an index.");
const SINCE: Parameter =
    query("since", "Only those that started since then: an age such as `15m`, or a time of RFC 3339.");
const UNTIL: Parameter = query("until", "Only those that started until then.");
const ERROR: Parameter = query("error", "Only those that ended with the error of this name.");
const LABEL: Parameter = query("label", "Only those with this label: `NAME=VALUE`. It may be given several times.");
pub(super) const EXECUTION: Parameter = in_path("execution", "`MACHINE:NAME`, or an ARN.").example("nap:first");
const MAP: Parameter = query("map", "With `iteration`: leaves out the other iterations of this `Map` state.");
const ITERATION: Parameter = query("iteration", "An index such as `2`, or `2.0` in a `Map` within a `Map`.");

routes! {
    |services, name, head, body|

    /// Start an execution.
    startExecution: POST "/v1/workflows/{machine}/executions" (NewExecution) -> StartedExecution {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.StartExecution", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
        example: r#"{"name": "first", "input": {"sku": 7}}"#,
    }

    /// Run an express workflow, and wait for its end.
    runExecution: POST "/v1/workflows/{machine}/run" (NewExecution) -> Execution {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.StartSyncExecution", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        waits: Waits::Always,
        parameters: &[in_path("machine", "The name of an express state machine, or its ARN.")],
        example: r#"{"input": {"sku": 7}}"#,
    }

    /// Find executions, newest first.
    ///
    /// Answer: a page. It looks at about 25,000 executions, so it may be short or empty although more follow.
    listExecutions: GET "/v1/executions" -> ExecutionPage {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.FindExecutions", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[
            OF_MACHINE,
            MAP_RUN,
            OF_NAME,
            NAME_PREFIX,
            NAME_EXACT,
            SINCE,
            UNTIL,
            ERROR,
            LABEL,
            query("status", "`parked` are running executions whose compensation or code waits for a person, and `stuck` those that have made no progress for \
                `stuck_after_ms`.").one_of(&["running", "succeeded", "failed", "timed_out", "aborted", "parked", "stuck"]),
            LIMIT,
            PAGE_TOKEN,
        ],
    }

    /// Count executions by state machine and status.
    ///
    /// Answer: the counts of about 25,000 executions. Add those of the next pages.
    countExecutions: GET "/v1/executions/count" -> ExecutionCounts {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.CountExecutions", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[OF_MACHINE, MAP_RUN, OF_NAME, NAME_PREFIX, NAME_EXACT, SINCE, UNTIL, ERROR, LABEL, PAGE_TOKEN],
    }

    /// Start many executions.
    ///
    /// Each execution is permitted and handled by itself, and has its own result.
    startExecutions: POST "/v1/executions/start" (StartBatch) -> BatchResults {
        needs: Needs::Login,
        run: batches::operate(services, Target("AWSStepFunctions.StartExecution", Subject::Machine), NewExecution::MEMBERS, head, body),
        rate: Rate::PerOperation,
        example: r#"{"machine": "nap", "executions": [{"name": "second"}, {"name": "third"}]}"#,
    }

    /// Stop many executions.
    ///
    /// Each execution is permitted and handled by itself, and has its own result.
    stopExecutions: POST "/v1/executions/stop" (StopBatch) -> BatchResults {
        needs: Needs::Login,
        run: batches::operate(services, Target("AWSStepFunctions.StopExecution", Subject::Execution), Stop::MEMBERS, head, body),
        rate: Rate::PerOperation,
        waits: Waits::Always,
        example: r#"{"executions": ["nap:second", "nap:third"]}"#,
    }

    /// Redrive many executions.
    ///
    /// Each execution is permitted and handled by itself, and has its own result.
    redriveExecutions: POST "/v1/executions/redrive" (RedriveBatch) -> BatchResults {
        needs: Needs::Login,
        run: batches::operate(services, Target("AWSStepFunctions.RedriveExecution", Subject::Execution), Redrive::MEMBERS, head, body),
        rate: Rate::PerOperation,
        example: r#"{"executions": ["nap:second", "nap:fourth"]}"#,
    }

    /// Show an execution, or wait for its end.
    ///
    /// Answer: the execution. It may still run when the time is up.
    showExecution: GET "/v1/executions/{execution}" -> Execution {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.WaitForExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION, query("wait", "Wait so long for its end: seconds or a duration, up to 600 s.")],
    }

    /// Delete an execution that has ended, with its history.
    deleteExecution: DELETE "/v1/executions/{execution}" -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DeleteExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[in_path("execution", "An execution that has ended: `MACHINE:NAME`, or an ARN.")],
    }

    /// Send a signal to an execution.
    ///
    /// It is kept until a task `quorate:waitForSignal` takes it.
    signalExecution: POST "/v1/executions/{execution}/signals" (Signal) -> Signalled {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.SignalExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION],
        example: r#"{"name": "approved", "payload": {"limit": 500}, "id": "ticket-7"}"#,
    }

    /// Show the definition that an execution runs.
    showStateMachineOfExecution: GET "/v1/executions/{execution}/machine" -> StateMachine {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DescribeStateMachineForExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION],
    }

    /// List the events of an execution.
    listExecutionEvents: GET "/v1/executions/{execution}/history" -> ExecutionHistory {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.GetExecutionHistory", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[
            EXECUTION,
            query("reverse", "Newest first.").flag(),
            query("data", "`false` leaves inputs and outputs out.").flag(),
            LIMIT,
            PAGE_TOKEN,
        ],
    }

    /// Lay out the graph of an execution, with its marks and the edges taken.
    drawExecution: GET "/v1/executions/{execution}/graph" -> Graph {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DescribeGraph", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION, MAP, ITERATION, FORMAT],
    }

    /// List the input, output and error of a state, for each time that it was entered.
    listVisits: GET "/v1/executions/{execution}/visits" -> VisitPage {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ListVisits", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION, query("state", "The name of the state.").required().example("Nap"), MAP, ITERATION, LIMIT, PAGE_TOKEN],
    }

    /// Stop an execution.
    stopExecution: POST "/v1/executions/{execution}/stop" (Stop) -> Stopped {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.StopExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        waits: Waits::Always,
        parameters: &[EXECUTION],
        example: r#"{"cause": "cancelled by the customer"}"#,
    }

    /// Continue an execution from the step that failed, or resume its parked compensation.
    redriveExecution: POST "/v1/executions/{execution}/redrive" (Redrive) -> Redriven {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.RedriveExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION],
        example: "{}",
    }

    /// Hold the compensation of an execution until a redrive.
    parkExecution: POST "/v1/executions/{execution}/park" (Park) -> Parked {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ParkExecution", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[in_path("execution", "An execution that compensates: `MACHINE:NAME`, or an ARN.")],
        example: r#"{"reason": "the refund service pays twice"}"#,
    }

    /// List the map runs of an execution.
    listMapRuns: GET "/v1/executions/{execution}/map-runs" -> MapRunPage {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.ListMapRuns", Subject::Execution), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[EXECUTION, LIMIT, PAGE_TOKEN],
    }

    /// Show how far a distributed Map is.
    showMapRun: GET "/v1/map-runs/{map_run}" -> MapRun {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DescribeMapRun", Subject::MapRun), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[in_path("map_run", "Its ARN, percent-encoded.").example("arn:aws:states:us-east-1:000000000000:mapRun:import%2FRows:1")],
    }
}

shapes! {
    NewExecution {
        /// By default a random one. With a name, the request may be repeated.
        name[?]: String,
        input[?]: Document,
        /// From -100 to 100; higher numbers go first. Default: 0.
        priority[?]: i32,
        labels[?]: Object,
        /// At most 4. If an execution with this name runs, it gets them.
        signals[?]: Vec<Signal>,
    }
    Signal {
        name: String,
        /// Default: `{}`.
        payload[?]: Document,
        /// With an id, the request may be repeated.
        id[?]: String,
    }
    Signalled {
        /// The execution has had a signal with this id before.
        repeated: bool,
    }
    /// Either `signal` or `taskToken`.
    WaitingTask { state: String, signal[?]: String, taskToken[?]: String }
    StartedExecution { executionArn: String, startDate: Date }
    Execution {
        executionArn: String,
        stateMachineArn: String,
        name: String,
        status: String = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED"],
        startDate: Date,
        stopDate[?]: Date,
        mapRunArn[?]: String,
        stateMachineVersionArn[?]: String,
        stateMachineAliasArn[?]: String,
        redriveCount[?]: u32,
        redriveDate[?]: Date,
        compensation[?]: Compensation,
        /// JSON as text.
        input[?]: String,
        /// JSON as text.
        output[?]: String,
        error[?]: String,
        cause[?]: String,
        activeStates[?]: Vec<String>,
        /// The case of the mock file that it was started with.
        testCase[?]: String,
        redriveStatus[?]: String = ["REDRIVABLE", "NOT_REDRIVABLE", "REDRIVABLE_BY_MAP_RUN"],
        redriveStatusReason[?]: String,
        labels[?]: BTreeMap<String, String>,
        priority[?]: i32,
        /// It waits for its turn under a limit, or one of its tasks does.
        waitsForLimit[?]: bool,
        /// At most 100 of the tasks that wait for a signal or for their token.
        waits[?]: Vec<WaitingTask>,
        /// The names of the signals that no task has taken.
        unreadSignals[?]: Vec<String>,
        /// If it is code, the build whose workers run it.
        build[?]: String,
        /// What its code shows. JSON as text.
        state[?]: String,
        /// Its trace in OpenTelemetry.
        traceId[?]: String,
        traceHeader[?]: String,
        inputDetails[?]: Object,
        outputDetails[?]: Object,
        billingDetails[?]: Object,
    }
    Compensation {
        status: String = ["NONE", "RUNNING", "PARKED", "COMPLETED"],
        /// Why it is parked.
        reason[?]: String,
        done[?]: u32,
        total[?]: u32,
        /// Of a long workflow that is code, only those that are undone next, or were undone last.
        operations[?]: Vec<CompensatedOperation>,
        failing[?]: FailingUndo,
        endsAs[?]: String = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED"],
        error[?]: String,
        cause[?]: String,
        childCount[?]: u32,
        children[?]: Vec<String>,
    }
    CompensatedOperation { operationId: String, stateName: String, state: String }
    FailingUndo { error: String, attempts: u32 }
    ExecutionPage {
        executions: Vec<ExecutionSummary>,
        /// The path of the next page. Only its absence means the end.
        next[?]: String,
    }
    ExecutionSummary {
        executionArn: String,
        stateMachineArn: String,
        name: String,
        status: String = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED"],
        startDate: Date,
        stopDate[?]: Date,
        mapRunArn[?]: String,
        stateMachineVersionArn[?]: String,
        stateMachineAliasArn[?]: String,
        redriveCount[?]: u32,
        redriveDate[?]: Date,
        error[?]: String,
        labels[?]: BTreeMap<String, String>,
        /// Only in the list of stuck executions.
        stuck[?]: Stuck,
        compensation[?]: Compensation,
    }
    /// Only in the list of stuck executions.
    Stuck { reason[?]: String }
    ExecutionCounts {
        stateMachines: Vec<MachineCounts>,
        /// The path of the next page. Only its absence means the end.
        next[?]: String,
    }
    MachineCounts { stateMachineArn: String, counts: StatusCounts }
    StatusCounts { RUNNING[?]: u32, SUCCEEDED[?]: u32, FAILED[?]: u32, TIMED_OUT[?]: u32, ABORTED[?]: u32 }
    StartBatch {
        /// At most 100.
        executions: Vec<BatchStart>,
        /// For the entries that have none.
        machine[?]: String,
        input[?]: Document,
    }
    BatchStart { machine[?]: String, name[?]: String, input[?]: Document, priority[?]: i32, labels[?]: Object, signals[?]: Vec<Signal> }
    BatchResults {
        /// In the order of the request.
        results: Vec<BatchResult>,
    }
    BatchResult {
        /// As the request for this one execution would have.
        status: u32,
        executionArn[?]: String,
        startDate[?]: Date,
        stopDate[?]: Date,
        redriveDate[?]: Date,
        error[?]: String,
        exception[?]: String,
        code[?]: String,
    }
    StopBatch {
        /// At most 100, each `MACHINE:NAME` or an ARN.
        executions: Vec<String>,
        /// `Quorate.Skip` skips the operation at which a compensation is parked.
        error[?]: String,
        cause[?]: String,
    }
    RedriveBatch {
        /// At most 100, each `MACHINE:NAME` or an ARN.
        executions: Vec<String>,
        /// A repeated request with the same token redrives nothing again.
        clientToken[?]: String,
        /// Goes on under another definition: the number of a version, the name of an alias, or `$LATEST`.
        version[?]: Either<String, u32>,
        /// For code: goes on with the workers of this build.
        build[?]: String,
    }
    ExecutionHistory {
        events: Vec<Object>,
        /// The path of the next page. Only its absence means the end.
        next[?]: String,
    }
    VisitPage {
        visits: Vec<Visit>,
        /// The history is too long, and was read up to this event.
        truncatedAt[?]: u32,
        /// The path of the next page. Only its absence means the end.
        next[?]: String,
    }
    Visit {
        /// The event that entered the state.
        eventId: u32,
        purpose: String = ["work", "resolution", "compensation", "skip"],
        /// The innermost `Map` around it.
        map[?]: String,
        iteration[?]: String,
        mark: String = ["active", "parked", "compensated", "failed", "aborted", "succeeded"],
        startDate: Date,
        stopDate[?]: Date,
        attempts: u32,
        /// What the last attempt sent to a service. JSON as text.
        parameters[?]: String,
        /// The service's answer to a task with `.sync` or `.waitForTaskToken`. JSON as text.
        submitted[?]: String,
        /// JSON as text.
        input[?]: String,
        /// JSON as text.
        output[?]: String,
        error[?]: String,
        cause[?]: String,
        mapRunArn[?]: String,
    }
    Stop {
        /// `Quorate.Skip` skips the operation at which a compensation is parked.
        error[?]: String,
        cause[?]: String,
    }
    Stopped { stopDate: Date }
    Redrive {
        /// A repeated request with the same token redrives nothing again.
        clientToken[?]: String,
        /// Goes on under another definition: the number of a version, the name of an alias, or `$LATEST`.
        version[?]: Either<String, u32>,
        /// For code: goes on with the workers of this build.
        build[?]: String,
    }
    Redriven { redriveDate: Date }
    Park { reason[?]: String }
    Parked { compensation: Compensation }
    MapRunPage { mapRuns[?]: Vec<ListedMapRun>, next[?]: String }
    ListedMapRun {
        mapRunArn[?]: String,
        executionArn[?]: String,
        stateMachineArn[?]: String,
        startDate[?]: Date,
        stopDate[?]: Date,
    }
    MapRun {
        mapRunArn[?]: String,
        executionArn[?]: String,
        status[?]: String,
        startDate[?]: Date,
        stopDate[?]: Date,
        maxConcurrency[?]: u32,
        toleratedFailureCount[?]: u32,
        toleratedFailurePercentage[?]: f64,
        itemCounts[?]: BTreeMap<String, u32>,
        executionCounts[?]: BTreeMap<String, u32>,
        /// What the ItemReader has found that the author of a file may not have meant.
        readerWarnings[?]: Vec<String>,
        redriveCount[?]: u32,
        redriveDate[?]: Date,
    }
}
