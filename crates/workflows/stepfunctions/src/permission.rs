//! What the sender of a request needs: one function for all operations, which runs before any handler.
//!
//! Whatever belongs to a state machine (versions, aliases, executions, map runs, schedules) has the machine's name in its ARN, so no
//! decision reads the catalog, and a refusal does not show whether something exists. A task token is a capability: whoever has it may
//! answer the task, so `redaction` hides it from those who may only see.

use crate::arn::{ACTIVITY, Arn, EXECUTION, EXPRESS, MACHINE, MAP_RUN};
use crate::exception::Exception;
use crate::operation::Operation;
use crate::shape::Request;

/// What a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need<'a> {
    /// To come from any user.
    User,
    /// A right on the state machine with this name, or on all.
    Machine(Right, Option<&'a str>),
    /// A right on the activity with this name, or on all.
    Activity(Right, Option<&'a str>),
}

/// What somebody may do with a state machine or an activity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Right {
    /// Describe and list it and its executions.
    See,
    /// Start, signal, stop, park and redrive its executions, or poll for its tasks.
    Run,
    /// Create, update, tag and delete it.
    Change,
}

/// What a request needs. Fails if the ARN that decides it is not valid.
pub(crate) fn need(operation: Operation, request: &Request) -> Result<Need<'_>, Exception> {
    use Operation::*;
    use Right::{Change, Run, See};
    let on = |right, member, kinds: &[&str]| {
        let arn = Arn::parse(request.text(member), kinds)?;
        Ok(if arn.kind == ACTIVITY {
            Need::Activity(right, Some(arn.name))
        } else {
            Need::Machine(right, Some(arn.name))
        })
    };
    match operation {
        CreateActivity => Ok(Need::Activity(Change, Some(request.text("name")))),
        DeleteActivity => on(Change, "activityArn", &[ACTIVITY]),
        DescribeActivity => on(See, "activityArn", &[ACTIVITY]),
        GetActivityTask => on(Run, "activityArn", &[ACTIVITY]),
        // The handler first checks each of the activities that the request names.
        ExchangeTasks => Ok(Need::User),
        ListActivities => Ok(Need::Activity(See, None)),

        CreateStateMachine => Ok(Need::Machine(Change, Some(request.text("name")))),
        UpdateStateMachine
        | DeleteStateMachine
        | PublishStateMachineVersion
        | PutSchedule
        | PauseSchedule
        | DeleteSchedule
        | PutTrigger
        | DeleteTrigger
        | RegisterBuild
        | PutRetention => on(Change, "stateMachineArn", &[MACHINE]),
        DescribeStateMachine
        | ListStateMachineAliases
        | ListStateMachineVersions
        | ListSchedules
        | ListTriggers
        | ListBuilds => on(See, "stateMachineArn", &[MACHINE]),
        ListParkedExecutions if request.get("stateMachineArn").is_some() => on(See, "stateMachineArn", &[MACHINE]),
        ListStateMachines | ListOperations | ListParkedExecutions => Ok(Need::Machine(See, None)),
        DeleteStateMachineVersion => on(Change, "stateMachineVersionArn", &[MACHINE]),
        // The handler refuses routes to different machines.
        CreateStateMachineAlias => Ok(Need::Machine(Change, Some(crate::aliases::first_route(request)?.name))),
        UpdateStateMachineAlias | DeleteStateMachineAlias => on(Change, "stateMachineAliasArn", &[MACHINE]),
        DescribeStateMachineAlias => on(See, "stateMachineAliasArn", &[MACHINE]),
        TagResource | UntagResource | PutLimit => on(Change, "resourceArn", &[MACHINE, ACTIVITY]),
        ListTagsForResource | DescribePolicy => on(See, "resourceArn", &[MACHINE, ACTIVITY]),

        StartExecution | StartSyncExecution => {
            let (arn, _) = crate::test_cases::split(request.text("stateMachineArn"));
            Ok(Need::Machine(Run, Some(Arn::parse(arn, &[MACHINE])?.name)))
        }
        StopExecution | ParkExecution | RedriveExecution | SignalExecution => {
            on(Run, "executionArn", &[EXECUTION, EXPRESS])
        }
        // A journal is for workers, so nothing in it may be hidden.
        DeleteExecution | GetJournal => on(Change, "executionArn", &[EXECUTION, EXPRESS]),
        DescribeExecution
        | DescribeStateMachineForExecution
        | GetExecutionHistory
        | ListMapRuns
        | ListVisits
        | WaitForExecution => on(See, "executionArn", &[EXECUTION, EXPRESS]),
        ListExecutions => match (request.get("stateMachineArn"), request.get("mapRunArn")) {
            (Some(_), None) => on(See, "stateMachineArn", &[MACHINE]),
            (None, Some(_)) => on(See, "mapRunArn", &[MAP_RUN]),
            (None, None) => Err(Exception::validation("Must provide a StateMachine ARN or MapRun ARN")),
            (Some(_), Some(_)) => {
                Err(Exception::validation("Must provide a StateMachine ARN or MapRun ARN, but not both"))
            }
        },
        FindExecutions | CountExecutions => match (request.get("stateMachineArn"), request.get("mapRunArn")) {
            (Some(_), None) => on(See, "stateMachineArn", &[MACHINE]),
            (None, None) => Ok(Need::Machine(See, None)),
            // The lists of parked and stuck executions know no map runs, and would show those of all machines.
            (None, Some(_)) if crate::search::concern(request).is_none() => on(See, "mapRunArn", &[MAP_RUN]),
            (_, Some(_)) => {
                Err(Exception::validation("A map run goes with neither a state machine nor the status PARKED or STUCK"))
            }
        },
        // The handler takes the first of these that is given.
        DescribeGraph if request.get("executionArn").is_some() => on(See, "executionArn", &[EXECUTION, EXPRESS]),
        DescribeGraph => on(See, "stateMachineArn", &[MACHINE]),
        DrawDefinition | TestDefinition => Ok(Need::User),
        DescribeMapRun => on(See, "mapRunArn", &[MAP_RUN]),
        UpdateMapRun => on(Run, "mapRunArn", &[MAP_RUN]),

        SendTaskSuccess | SendTaskFailure | SendTaskHeartbeat | ValidateStateMachineDefinition => Ok(Need::User),
        // With a mock the handler carries out no task. Without one, a test can do whatever a new machine could.
        TestState if request.get("mock").is_some() => Ok(Need::User),
        TestState => Ok(Need::Machine(Change, None)),
    }
}
