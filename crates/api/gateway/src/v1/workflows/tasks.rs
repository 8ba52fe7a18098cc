//! Activities, tasks, and the operations that wait for a result.

use super::operate;
use super::shapes::{Date, Document, Object, shapes};
use super::translation::{Subject, Target};
use super::{IN_REGION, PAGE_TOKEN};
use crate::survey::SilentNode;
use crate::v1::content::Empty;
use crate::v1::parameter::{LIMIT, Parameter, in_path, query};
use crate::v1::permission::Needs;
use crate::v1::route::routes;
use crate::v1::route::{Rate, Waits};
use serde_json::Value;

pub(super) const ACTIVITY: Parameter = in_path("activity", "The name of an activity, or its ARN.").example("pack");

routes! {
    |services, name, head, body|

    /// Give a task its result.
    succeedTask: POST "/v1/task-tokens/succeed" (TaskSuccess) -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.SendTaskSuccess", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        example: r#"{"taskToken": "TOKEN", "output": {"approved": true}}"#,
    }

    /// Let a task fail.
    failTask: POST "/v1/task-tokens/fail" (TaskFailure) -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.SendTaskFailure", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        example: r#"{"taskToken": "TOKEN", "error": "Rejected"}"#,
    }

    /// Say that the work on a task goes on.
    heartbeatTask: POST "/v1/task-tokens/heartbeat" (TaskHeartbeat) -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.SendTaskHeartbeat", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        example: r#"{"taskToken": "TOKEN"}"#,
    }

    /// List the unfinished operations that affect a resource.
    listOperations: GET "/v1/operations" -> OperationList {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ListOperations", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[query("resource", "As in `Affects`.").required().example("account/42")],
    }

    /// List the activities with their queues.
    ///
    /// Answer: a page. A queue without `lastPollDate` has had no poll since the nodes started.
    listActivities: GET "/v1/activities" -> ActivityPage {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.ListActivities", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[IN_REGION, LIMIT, PAGE_TOKEN],
    }

    /// Create an activity.
    createActivity: PUT "/v1/activities/{activity}" -> CreatedActivity {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.CreateActivity", Subject::Name), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[ACTIVITY],
    }

    /// Show an activity.
    showActivity: GET "/v1/activities/{activity}" -> Activity {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DescribeActivity", Subject::Activity), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[ACTIVITY],
    }

    /// Delete an activity.
    deleteActivity: DELETE "/v1/activities/{activity}" -> Empty {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DeleteActivity", Subject::Activity), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[ACTIVITY],
    }

    /// Show the queue of an activity.
    showQueue: GET "/v1/activities/{activity}/queue" -> ActivityWithQueue {
        needs: Needs::Login,
        run: operate(services, Target("AWSStepFunctions.DescribeActivity", Subject::Activity), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[ACTIVITY],
    }

    /// Report on tasks of activities, and claim the next ones.
    ///
    /// The request of workers. It may be repeated at any node. A task that gets no report within 5 s of its claim is offered again.
    ///
    /// Answer: a receipt for each report, in their order, and the tasks that were claimed.
    exchangeTasks: POST "/v1/tasks/exchange" (Exchange) -> ExchangeAnswer {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.ExchangeTasks", Subject::Nothing), name, head, body),
        rate: Rate::PerOperation,
        waits: Waits::AsLongPoll,
        example: r#"{"reports": [{"taskToken": "TOKEN", "output": "{}"}], "activities": ["pack"]}"#,
    }
}

shapes! {
    TaskSuccess { taskToken: String, output: Document }
    TaskFailure { taskToken: String, error[?]: String, cause[?]: String }
    TaskHeartbeat { taskToken: String }
    OperationList { operations: Vec<OpenOperation> }
    OpenOperation { operationId: String, executionArn: String, state: String }
    ActivityPage {
        activities: Vec<ListedActivity>,
        /// The nodes whose workers are missing.
        unanswered: Vec<SilentNode>,
        /// The path of the next page. Only its absence means the end.
        next[?]: String,
    }
    ListedActivity { activityArn: String, name: String, creationDate: Date, queue: ActivityQueue }
    ActivityQueue {
        /// How many tasks wait for a worker.
        queued: u32,
        /// How many polls wait for a task.
        pollers: u32,
        lastPollDate[?]: Date,
        lastWorker[?]: String,
    }
    CreatedActivity { activityArn: String, creationDate: Date }
    Activity { activityArn: String, name: String, creationDate: Date, encryptionConfiguration[?]: Object }
    ActivityWithQueue {
        activityArn: String,
        name: String,
        creationDate: Date,
        queue: ActivityQueue,
        /// The nodes whose workers are missing.
        unanswered: Vec<SilentNode>,
    }
    Exchange {
        reports[?]: Vec<TaskReport>,
        /// Names or ARNs. Each needs the right to run it, and one has to exist.
        activities[?]: Vec<String>,
        /// Each is `WORKFLOW/BUILD`, and needs the right to change that workflow.
        builds[?]: Vec<String>,
        /// Takes only the decision tasks of the builds.
        decisionsOnly[?]: bool,
        maxTasks[?]: u32,
        /// How long to wait for a task. A request with reports never waits.
        waitMillis[?]: u32,
        workerName[?]: String,
    }
    /// A result with `output`, a failure with `error` or `cause`, and otherwise a heartbeat.
    TaskReport {
        taskToken: String,
        /// JSON, or text that holds JSON.
        output[?]: Value,
        error[?]: String,
        cause[?]: String,
        /// What the code of a workflow does next. JSON, or text that holds JSON.
        decision[?]: Document,
    }
    ExchangeAnswer {
        /// For a request without reports, the indexes of the activities that do not exist.
        missing[?]: Vec<u32>,
        receipts: Vec<String>,
        tasks: Vec<AssignedTask>,
    }
    AssignedTask {
        /// The index of its activity in the request. The builds count on from the activities.
        activity: u32,
        taskToken: String,
        /// Text that holds JSON.
        input: String,
        operationId: String,
        /// The parent of the worker's span, if the execution is traced.
        traceParent[?]: String,
        /// Begin such a task only after a heartbeat for it was accepted.
        redelivered: bool,
        code[?]: TaskOfBuild,
    }
    TaskOfBuild {
        kind: String = ["decision", "step", "undo", "query"],
        /// Its ARN.
        execution: String,
        run: String,
        /// The time of the execution, in milliseconds since 1970.
        time: f64,
        /// The function to call.
        step[?]: String,
        /// The command whose outcome the result will be, if a decision may come with that result.
        command[?]: u32,
    }
}
