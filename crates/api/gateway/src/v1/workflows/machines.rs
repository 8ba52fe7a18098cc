//! State machines, their versions, aliases and schedules, and definitions that are not stored.

use super::operate;
use super::shapes::{Date, Document, Object, shapes};
use super::translation::{Subject, Target};
use super::{FORMAT, IN_REGION, MACHINE, PAGE_TOKEN};
use crate::v1::content::Empty;
use crate::v1::parameter::{LIMIT, Parameter, in_path};
use crate::v1::permission::Needs;
use crate::v1::route::routes;
use crate::v1::route::{Rate, Waits};
use quorate_schema::Either;

const SCHEDULE: Parameter = in_path("schedule", "Its name.").example("nightly");
const ALIAS: Parameter = in_path("alias", "Its name.").example("live");

routes! {
    |services, name, head, body|

    /// List the state machines.
    ///
    /// Bodies and answers about workflows have the members of the Step Functions API, and need the same grants.
    listStateMachines: GET "/v1/workflows" -> MachinePage {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.ListStateMachines", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[IN_REGION, LIMIT, PAGE_TOKEN],
    }

    /// Create a state machine.
    ///
    /// The same request may be repeated. Another definition under a name that exists is refused with 409.
    createStateMachine: PUT "/v1/workflows/{machine}" (NewMachine) -> CreatedMachine {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.CreateStateMachine", Subject::Name), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
        example: r#"{"definition": {"StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": true}}}}"#,
    }

    /// Give a state machine a new definition.
    updateStateMachine: PATCH "/v1/workflows/{machine}" (ChangedMachine) -> UpdatedMachine {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.UpdateStateMachine", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
        example: r#"{"definition": {"StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": true}}}}"#,
    }

    /// Show a state machine with its definition.
    showStateMachine: GET "/v1/workflows/{machine}" -> StateMachine {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DescribeStateMachine", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
    }

    /// Delete a state machine with its versions, aliases, schedules and executions.
    deleteStateMachine: DELETE "/v1/workflows/{machine}" -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DeleteStateMachine", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
    }

    /// Lay out the graph of a state machine.
    drawStateMachine: GET "/v1/workflows/{machine}/graph" -> Graph {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DescribeGraph", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, FORMAT],
    }

    /// List the schedules of a state machine.
    listSchedules: GET "/v1/workflows/{machine}/schedules" -> WorkflowSchedules {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ListSchedules", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
    }

    /// Create or replace a schedule.
    putSchedule: PUT "/v1/workflows/{machine}/schedules/{schedule}" (NewSchedule) -> NextStart {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.PutSchedule", Subject::Schedule), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, SCHEDULE],
        example: r#"{"cron": "30 2 * * *"}"#,
    }

    /// Pause a schedule, or let it go on.
    pauseSchedule: PATCH "/v1/workflows/{machine}/schedules/{schedule}" (SchedulePause) -> NextStart {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.PauseSchedule", Subject::Schedule), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, SCHEDULE],
        example: r#"{"paused": true}"#,
    }

    /// Delete a schedule.
    deleteSchedule: DELETE "/v1/workflows/{machine}/schedules/{schedule}" -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DeleteSchedule", Subject::Schedule), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, SCHEDULE],
    }

    /// List the versions of a state machine.
    listVersions: GET "/v1/workflows/{machine}/versions" -> VersionPage {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.ListStateMachineVersions", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, LIMIT, PAGE_TOKEN],
    }

    /// Keep the current definition as a version.
    ///
    /// Answer: the version. If the definition has one already, that one.
    publishVersion: POST "/v1/workflows/{machine}/versions" (NewVersion) -> PublishedVersion {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.PublishStateMachineVersion", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
        example: r#"{"description": "with refunds"}"#,
    }

    /// List the aliases of a state machine.
    listAliases: GET "/v1/workflows/{machine}/aliases" -> AliasPage {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.ListStateMachineAliases", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, LIMIT, PAGE_TOKEN],
    }

    /// Show an alias.
    showAlias: GET "/v1/workflows/{machine}/aliases/{alias}" -> Alias {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DescribeStateMachineAlias", Subject::Alias), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, ALIAS],
    }

    /// Create an alias for one or two versions.
    createAlias: PUT "/v1/workflows/{machine}/aliases/{alias}" (NewAlias) -> CreatedAlias {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.CreateStateMachineAlias", Subject::NewAlias), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, ALIAS],
        example: r#"{"routingConfiguration": [{"stateMachineVersionArn": 1, "weight": 100}]}"#,
    }

    /// Lead an alias to other versions.
    updateAlias: PATCH "/v1/workflows/{machine}/aliases/{alias}" (NewAlias) -> UpdatedAlias {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.UpdateStateMachineAlias", Subject::Alias), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, ALIAS],
        example: r#"{"routingConfiguration": [{"stateMachineVersionArn": 1, "weight": 100}]}"#,
    }

    /// Delete an alias.
    deleteAlias: DELETE "/v1/workflows/{machine}/aliases/{alias}" -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DeleteStateMachineAlias", Subject::Alias), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE, ALIAS],
    }

    /// Check a definition.
    validateDefinition: POST "/v1/definitions/validate" (DefinitionToValidate) -> Validation {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.ValidateStateMachineDefinition", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        example: r#"{"definition": {"StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": true}}}}"#,
    }

    /// Lay out the graph of a definition.
    drawDefinition: POST "/v1/definitions/graph" (NewDefinition) -> Graph {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DrawDefinition", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[FORMAT],
        example: r#"{"definition": {"StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": true}}}}"#,
    }

    /// Run a definition with a mock for each task, and without waits.
    testDefinition: POST "/v1/definitions/test" (DefinitionTest) -> DefinitionTestResult {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.TestDefinition", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        example: r#"{"definition": {"StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": true}}}}"#,
    }

    /// Run one state, with a mock or with its real task.
    testState: POST "/v1/definitions/test-state" (StateTest) -> StateTestResult {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.TestState", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        waits: Waits::Always,
        example: r#"{"definition": {"Type": "Pass", "End": true}, "input": {"sku": 7}}"#,
    }
}

shapes! {
    MachinePage {
        stateMachines: Vec<ListedMachine>,
        /// The path of the next page. Only its absence means the end.
        next[?]: String,
    }
    ListedMachine { stateMachineArn: String, name: String, type: String = ["STANDARD", "EXPRESS"], creationDate: Date }
    NewMachine {
        definition: Document,
        type[?]: String = ["STANDARD", "EXPRESS"],
        /// It gives rights only with `assume_machine_role`.
        roleArn[?]: String,
    }
    CreatedMachine { stateMachineArn: String, creationDate: Date, diagnostics[?]: Vec<Diagnostic> }
    Diagnostic { severity: String = ["ERROR", "WARNING"], code: String, message: String, location[?]: String }
    NewDefinition { definition: Document }
    ChangedMachine { definition: Document, roleArn[?]: String }
    UpdatedMachine { updateDate: Date, revisionId[?]: String, diagnostics[?]: Vec<Diagnostic> }
    StateMachine {
        stateMachineArn: String,
        name: String,
        /// JSON as text.
        definition: String,
        status[?]: String = ["ACTIVE", "DELETING"],
        type[?]: String = ["STANDARD", "EXPRESS"],
        creationDate[?]: Date,
        updateDate[?]: Date,
        description[?]: String,
        label[?]: String,
        mapRunArn[?]: String,
        revisionId[?]: String,
        roleArn[?]: String,
        loggingConfiguration[?]: Object,
        tracingConfiguration[?]: Object,
        encryptionConfiguration[?]: Object,
        variableReferences[?]: Object,
        /// Of a workflow that is code, if no worker has registered for 10 s.
        noWorkerSince[?]: Date,
    }
    /// With `format=svg`, only `svg`. Lengths are pixels, for names in a font of 14 pixels and other text in one of 11.
    Graph {
        width[?]: u32,
        height[?]: u32,
        /// Each box comes before those within it.
        boxes[?]: Vec<GraphBox>,
        edges[?]: Vec<GraphEdge>,
        svg[?]: String,
        /// The history is too long, and the answer shows the execution as it was after this event.
        truncatedAt[?]: u32,
    }
    GraphBox {
        /// The type of its state; or `Start`, `End`, or `Branch` for a frame.
        type: String,
        state[?]: String,
        notes[?]: String,
        /// The function or service of a task, such as `batch:submitJob.sync`.
        calls[?]: String,
        activityArn[?]: String,
        x: u32,
        y: u32,
        width: u32,
        height: u32,
        mark[?]: String = ["active", "parked", "compensated", "failed", "aborted", "succeeded"],
        /// How many iterations have each mark.
        counts[?]: MarkCounts,
        iterationCount[?]: u32,
        /// Of a `Map`: at most 200, of which those that have not succeeded are chosen first.
        iterations[?]: Vec<Iteration>,
    }
    /// How many iterations have each mark.
    MarkCounts {
        active[?]: u32,
        parked[?]: u32,
        compensated[?]: u32,
        failed[?]: u32,
        aborted[?]: u32,
        succeeded[?]: u32,
    }
    Iteration { iteration: String, mark: String = ["active", "parked", "compensated", "failed", "aborted", "succeeded"] }
    GraphEdge {
        /// Missing at the start.
        from[?]: String,
        /// Missing at the end.
        to[?]: String,
        isError: bool,
        /// A path of SVG, which ends at its head.
        path: String,
        label[?]: EdgeLabel,
        /// How often the execution took it.
        taken: u32,
    }
    EdgeLabel {
        text: String,
        /// Its middle.
        x: u32,
        /// Its top.
        y: u32,
    }
    WorkflowSchedules { schedules: Vec<WorkflowSchedule> }
    WorkflowSchedule {
        name: String,
        stateMachineArn: String,
        input: String,
        cron[?]: String,
        everySeconds[?]: u32,
        timeZone[?]: String,
        overlap[?]: String = ["SKIP", "REPLACE"],
        paused[?]: bool,
        nextDate[?]: Date,
    }
    SchedulePause { paused: bool }
    /// Either `cron` or `everySeconds`.
    NewSchedule {
        /// Also AWS's `cron(…)`, `rate(…)` and `at(…)`.
        cron[?]: String,
        everySeconds[?]: u32,
        /// Such as `Europe/Berlin`. Default: UTC.
        timeZone[?]: String,
        /// What a tick does while the last execution runs. Default: `ALLOW`.
        overlap[?]: String = ["ALLOW", "SKIP", "REPLACE"],
        paused[?]: bool,
        input[?]: Document,
    }
    NextStart { nextDate[?]: Date }
    VersionPage { stateMachineVersions[?]: Vec<PublishedVersion>, next[?]: String }
    PublishedVersion { stateMachineVersionArn[?]: String, creationDate[?]: Date }
    NewVersion {
        description[?]: String,
        /// Refuse unless this is the current revision.
        revisionId[?]: String,
    }
    AliasPage { stateMachineAliases[?]: Vec<CreatedAlias>, next[?]: String }
    CreatedAlias { stateMachineAliasArn[?]: String, creationDate[?]: Date }
    Alias {
        stateMachineAliasArn[?]: String,
        name[?]: String,
        description[?]: String,
        routingConfiguration[?]: Vec<AliasRoute>,
        creationDate[?]: Date,
        updateDate[?]: Date,
    }
    AliasRoute {
        /// The ARN of a version. A request may give its number instead.
        stateMachineVersionArn: Either<String, u32>,
        /// In percent.
        weight: u32,
    }
    NewAlias { routingConfiguration[?]: Vec<AliasRoute>, description[?]: String }
    UpdatedAlias { updateDate[?]: Date }
    DefinitionToValidate { definition: Document, type[?]: String = ["STANDARD", "EXPRESS"] }
    Validation { result: String = ["OK", "FAIL"], diagnostics: Vec<Diagnostic>, truncated[?]: bool }
    DefinitionTest {
        definition: Document,
        input[?]: Document,
        /// By the name of each task: `{"Return": …}`, `{"Throw": {"Error": …}}`, or a response of a mock file.
        mocks[?]: Document,
    }
    DefinitionTestResult {
        status: String = ["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED"],
        output[?]: String,
        error[?]: String,
        cause[?]: String,
        /// Why it has not ended.
        obstacle[?]: String,
        graph: Graph,
    }
    StateTest {
        definition: Document,
        /// Without it, the definition is a single state.
        stateName[?]: String,
        input[?]: Document,
        variables[?]: Document,
        context[?]: Document,
        mock[?]: Mock,
        stateConfiguration[?]: StateConfiguration,
        inspectionLevel[?]: String = ["INFO", "DEBUG", "TRACE"],
        roleArn[?]: String,
    }
    Mock {
        /// JSON.
        result[?]: String,
        errorOutput[?]: ErrorOutput,
        fieldValidationMode[?]: String = ["STRICT", "PRESENT", "NONE"],
    }
    ErrorOutput { error[?]: String, cause[?]: String }
    StateConfiguration {
        retrierRetryCount[?]: u32,
        errorCausedByState[?]: String,
        mapIterationFailureCount[?]: u32,
        mapItemReaderData[?]: String,
    }
    StateTestResult {
        status[?]: String = ["SUCCEEDED", "FAILED", "RETRIABLE", "CAUGHT_ERROR"],
        output[?]: String,
        error[?]: String,
        cause[?]: String,
        nextState[?]: String,
        inspectionData[?]: Object,
    }
}
