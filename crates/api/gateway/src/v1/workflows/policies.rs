//! The limits of state machines and activities, and how long a machine's executions are kept.

use super::MACHINE;
use super::operate;
use super::shapes::shapes;
use super::tasks::ACTIVITY;
use super::translation::{Subject, Target};
use crate::v1::permission::Needs;
use crate::v1::route::Rate;
use crate::v1::route::routes;

routes! {
    |services, name, head, body|

    /// Show the limit and the retention of a state machine.
    showMachinePolicy: GET "/v1/workflows/{machine}/policy" -> WorkflowPolicy {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DescribePolicy", Subject::LimitedMachine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
    }

    /// Limit the executions of a state machine.
    ///
    /// It replaces the former limit, and `{}` removes it.
    putMachineLimit: PUT "/v1/workflows/{machine}/limit" (WorkflowLimit) -> WorkflowPolicy {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.PutLimit", Subject::LimitedMachine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
        example: r#"{"concurrency": 100, "key": "$.customer", "keyConcurrency": 2}"#,
    }

    /// Say how long the executions of a state machine are kept.
    ///
    /// What is left out is kept as long as the cluster says.
    putRetention: PUT "/v1/workflows/{machine}/retention" (WorkflowRetention) -> WorkflowPolicy {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.PutRetention", Subject::Machine), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[MACHINE],
        example: r#"{"succeededSeconds": 86400}"#,
    }

    /// Show the limit of an activity.
    showActivityPolicy: GET "/v1/activities/{activity}/policy" -> WorkflowPolicy {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.DescribePolicy", Subject::LimitedActivity), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[ACTIVITY],
    }

    /// Limit the tasks of an activity.
    ///
    /// It replaces the former limit, and `{}` removes it.
    putActivityLimit: PUT "/v1/activities/{activity}/limit" (WorkflowLimit) -> WorkflowPolicy {
        needs: Needs::Login,
        run: operate(services, Target("Quorate.PutLimit", Subject::LimitedActivity), name, head, body),
        rate: Rate::PerOperation,
        parameters: &[ACTIVITY],
        example: r#"{"rate": 600, "periodSeconds": 60}"#,
    }
}

shapes! {
    WorkflowPolicy {
        limit[?]: WorkflowLimit,
        /// How many executions or tasks wait for their turn under the limit.
        waiting: u32,
        /// How many run under it.
        running: u32,
        retention[?]: WorkflowRetention,
    }
    /// What is left out is not limited.
    WorkflowLimit {
        /// How many may run at once. 0 holds all back.
        concurrency[?]: u32,
        /// How many may begin within any period.
        rate[?]: u32,
        /// Default: 1.
        periodSeconds[?]: u32,
        /// A path into the input, such as `$.customer`.
        key[?]: String,
        /// How many with the same value there may run at once.
        keyConcurrency[?]: u32,
        /// How many with the same value there may begin within any period.
        keyRate[?]: u32,
    }
    WorkflowRetention { succeededSeconds[?]: u32, failedSeconds[?]: u32, timedOutSeconds[?]: u32, abortedSeconds[?]: u32 }
}
