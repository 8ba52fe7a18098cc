//! The operations, and the members of their requests.
//!
//! Source: the model `states-2016-11-23` that AWS's SDKs are generated from.

use quorate_states_language::definition::BUILD_BYTES_MAX;
use quorate_states_language::execution::DECISION_BYTES_MAX;
use quorate_states_language::json::DATA_BYTES_MAX;
use quorate_states_language::mock_file::TEST_CASE_BYTES_MAX;

use crate::shape::Shape::{
    self, Boolean, Data, Enum, Integer, List, Object, Pattern, Percentage, Sensitive, Structure, Text,
};
use crate::shape::{Member, optional, required};
use crate::{exchange, policies, schedules, signals, triggers};

/// The size of a definition.
const DEFINITION_BYTES_MAX: usize = 1 << 20;
/// How long a request may wait for the end of an execution.
const WAIT_MILLIS_MAX: i64 = 600_000;

const ARN: Shape = Text(1, 256);
const LONG_ARN: Shape = Text(1, 2000);
const NAME: Shape = Text(1, 80);
const DATA: Shape = Data(0, DATA_BYTES_MAX);
const DEFINITION: Shape = Data(1, DEFINITION_BYTES_MAX);
const DESCRIPTION: Shape = Sensitive(0, 256);
const COUNT: Shape = Integer(0, i32::MAX as i64);
const TAG_KEY: Shape = Text(1, 128);
const TAGS: Shape =
    List(0, usize::MAX, &Structure("Tag", &[required("key", TAG_KEY), optional("value", Text(0, 256))]));
const ROUTE: Shape = Structure(
    "RoutingConfigurationListItem",
    &[required("stateMachineVersionArn", ARN), required("weight", Integer(0, 100))],
);
const ROUTING: Shape = List(1, 2, &ROUTE);
const ALIAS_NAME: Shape = Pattern(1, 80, r"^(?=.*[a-zA-Z_\-\.])[a-zA-Z0-9_\-\.]+$", |name| {
    is_plain(name) && !name.bytes().all(|byte| byte.is_ascii_digit())
});
const SCHEDULE_NAME: Shape = Pattern(1, schedules::NAME_CHARS_MAX, r"[a-zA-Z0-9_\-\.]+", is_plain);
const LOG_GROUP: Shape = Structure("CloudWatchLogsLogGroup", &[optional("logGroupArn", ARN)]);
const LOG_DESTINATION: Shape = Structure("LogDestination", &[optional("cloudWatchLogsLogGroup", LOG_GROUP)]);
const MOCK: Shape = Structure(
    "MockInput",
    &[
        optional("result", DATA),
        optional("errorOutput", Structure("MockErrorOutput", &[ERROR, CAUSE])),
        optional("fieldValidationMode", Enum(&["STRICT", "PRESENT", "NONE"])),
    ],
);
const STATE_CONFIGURATION: Shape = Structure(
    "TestStateConfiguration",
    &[
        optional("retrierRetryCount", COUNT),
        optional("errorCausedByState", NAME),
        optional("mapIterationFailureCount", COUNT),
        optional("mapItemReaderData", DATA),
    ],
);

const ACTIVITY: Member = required("activityArn", ARN);
const ALIAS: Member = required("stateMachineAliasArn", ARN);
const EXECUTION: Member = required("executionArn", ARN);
const MACHINE: Member = required("stateMachineArn", ARN);
const MAP_RUN: Member = required("mapRunArn", LONG_ARN);
const RESOURCE: Member = required("resourceArn", ARN);
const TASK_TOKEN: Member = required("taskToken", Text(1, 2048));
const ERROR: Member = optional("error", Sensitive(0, 256));
const CAUSE: Member = optional("cause", Sensitive(0, 32_768));
const INPUT: Member = optional("input", DATA);
const TYPE: Member = optional("type", Enum(&["STANDARD", "EXPRESS"]));
const INCLUDED_DATA: Member = optional("includedData", Enum(&["ALL_DATA", "METADATA_ONLY"]));
const PAGE_SIZE: Member = optional("maxResults", Integer(0, 1000));
const PAGE_TOKEN: Member = optional("nextToken", Text(1, 1024));
const PUBLISH: Member = optional("publish", Boolean);
const VERSION_DESCRIPTION: Member = optional("versionDescription", DESCRIPTION);
const TRACE_HEADER: Member = optional("traceHeader", Pattern(0, 256, r"\p{ASCII}*", str::is_ascii));
const TRACING: Member =
    optional("tracingConfiguration", Structure("TracingConfiguration", &[optional("enabled", Boolean)]));
const LOGGING: Member = optional(
    "loggingConfiguration",
    Structure(
        "LoggingConfiguration",
        &[
            optional("level", Enum(&["ALL", "ERROR", "FATAL", "OFF"])),
            optional("includeExecutionData", Boolean),
            optional("destinations", List(0, usize::MAX, &LOG_DESTINATION)),
        ],
    ),
);
const ENCRYPTION: Member = optional(
    "encryptionConfiguration",
    Structure(
        "EncryptionConfiguration",
        &[
            optional("kmsKeyId", Text(1, 2048)),
            optional("kmsDataKeyReusePeriodSeconds", Integer(60, 900)),
            required("type", Enum(&["AWS_OWNED_KEY", "CUSTOMER_MANAGED_KMS_KEY"])),
        ],
    ),
);

// Members that AWS's model does not have.
const ALL_REGIONS: Member = optional("allRegions", Boolean);
/// Our own: asks for the warnings about a definition, which the answers of AWS do not have.
const WITH_DIAGNOSTICS: Member = optional("includeDiagnostics", Boolean);
const ANY_MACHINE: Member = optional("stateMachineArn", ARN);
const ANY_MAP_RUN: Member = optional("mapRunArn", LONG_ARN);
const NAME_PART: Member = optional("name", NAME);
const NAME_PREFIX: Member = optional("namePrefix", NAME);
const NAME_EXACT: Member = optional("nameExact", NAME);
const SINCE: Member = optional("sinceMillis", Integer(0, i64::MAX));
const UNTIL: Member = optional("untilMillis", Integer(0, i64::MAX));
const FORMAT: Member = optional("format", Enum(&["json", "svg"]));
const MAP: Member = optional("map", NAME);
const ITERATION: Member = optional("iteration", Text(1, 256));
const PRIORITY: Member = optional("priority", Integer(-100, 100));
const LABELS: Member = optional("labels", Object);
const SIGNAL_NAME: Member = required("name", Text(1, 128));
const SIGNAL_ID: Member = optional("id", Text(1, 256));
const PAYLOAD: Member = optional("payload", DATA);
const SIGNALS: Member =
    optional("signals", List(0, signals::WITH_START_MAX, &Structure("Signal", &[SIGNAL_NAME, PAYLOAD, SIGNAL_ID])));
const PAUSED: Member = optional("paused", Boolean);
const TRIGGER_NAME: Member = required("name", Pattern(1, triggers::NAME_CHARS_MAX, r"[a-zA-Z0-9_\-\.]+", is_plain));
const LIMITED: Shape = Integer(0, policies::COUNT_MAX);
const KEPT: Shape = Integer(1, policies::RETENTION_SECONDS_MAX);
const REPORT: Shape = Structure(
    "Report",
    &[TASK_TOKEN, optional("output", DATA), ERROR, CAUSE, optional("decision", Data(0, DECISION_BYTES_MAX))],
);
const BUILD: Shape = Pattern(1, BUILD_BYTES_MAX, r"[a-zA-Z0-9_\-\.]+", is_plain);

fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

macro_rules! operations {
    ($($service:literal { $($name:ident: $members:expr,)* })*) => {
        /// What a request asks for.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Operation { $($($name,)*)* }

        impl Operation {
            pub const TARGETS: &[&str] = &[$($(concat!($service, ".", stringify!($name)),)*)*];

            pub fn of_target(target: &str) -> Option<Self> {
                match target {
                    $($(concat!($service, ".", stringify!($name)) => Some(Self::$name),)*)*
                    _ => None,
                }
            }

            pub fn members(self) -> &'static [Member] {
                match self { $($(Self::$name => const { &$members },)*)* }
            }
        }
    };
}

operations! {
    "AWSStepFunctions" {
        CreateActivity: [required("name", NAME), optional("tags", TAGS), ENCRYPTION],
        CreateStateMachine: [
            required("name", NAME), required("definition", DEFINITION), required("roleArn", ARN), TYPE, LOGGING, optional("tags", TAGS),
            TRACING, PUBLISH, VERSION_DESCRIPTION, ENCRYPTION, WITH_DIAGNOSTICS,
        ],
        CreateStateMachineAlias: [
            optional("description", DESCRIPTION), required("name", ALIAS_NAME), required("routingConfiguration", ROUTING),
        ],
        DeleteActivity: [ACTIVITY],
        DeleteStateMachine: [MACHINE],
        DeleteStateMachineAlias: [ALIAS],
        DeleteStateMachineVersion: [required("stateMachineVersionArn", LONG_ARN)],
        DescribeActivity: [ACTIVITY],
        DescribeExecution: [EXECUTION, INCLUDED_DATA],
        DescribeMapRun: [MAP_RUN],
        DescribeStateMachine: [MACHINE, INCLUDED_DATA],
        DescribeStateMachineAlias: [ALIAS],
        DescribeStateMachineForExecution: [EXECUTION, INCLUDED_DATA],
        GetActivityTask: [ACTIVITY, optional("workerName", NAME)],
        GetExecutionHistory: [
            EXECUTION, PAGE_SIZE, optional("reverseOrder", Boolean), PAGE_TOKEN, optional("includeExecutionData", Boolean),
        ],
        ListActivities: [PAGE_SIZE, PAGE_TOKEN, ALL_REGIONS],
        ListExecutions: [
            optional("stateMachineArn", ARN),
            optional("statusFilter", Enum(&["SUCCEEDED", "TIMED_OUT", "PENDING_REDRIVE", "ABORTED", "FAILED", "RUNNING"])),
            PAGE_SIZE, optional("nextToken", Text(1, 3096)), optional("mapRunArn", LONG_ARN),
            optional("redriveFilter", Enum(&["REDRIVEN", "NOT_REDRIVEN"])),
        ],
        ListMapRuns: [EXECUTION, PAGE_SIZE, PAGE_TOKEN],
        ListStateMachineAliases: [MACHINE, PAGE_TOKEN, PAGE_SIZE],
        ListStateMachineVersions: [MACHINE, PAGE_TOKEN, PAGE_SIZE],
        ListStateMachines: [PAGE_SIZE, PAGE_TOKEN, ALL_REGIONS],
        ListTagsForResource: [RESOURCE],
        PublishStateMachineVersion: [MACHINE, optional("revisionId", Text(0, 256)), optional("description", DESCRIPTION)],
        RedriveExecution: [
            EXECUTION, optional("clientToken", Pattern(1, 64, "[!-~]+", |token| token.bytes().all(|byte| byte.is_ascii_graphic()))),
            ANY_MACHINE, optional("build", BUILD),
        ],
        SendTaskFailure: [TASK_TOKEN, ERROR, CAUSE],
        SendTaskHeartbeat: [TASK_TOKEN],
        SendTaskSuccess: [TASK_TOKEN, required("output", DATA)],
        StartExecution: [MACHINE, optional("name", NAME), INPUT, TRACE_HEADER, PRIORITY, LABELS, SIGNALS],
        StartSyncExecution: [MACHINE, optional("name", NAME), INPUT, TRACE_HEADER, INCLUDED_DATA, PRIORITY, LABELS, SIGNALS],
        StopExecution: [EXECUTION, ERROR, CAUSE],
        TagResource: [RESOURCE, required("tags", TAGS)],
        TestState: [
            required("definition", DEFINITION), optional("roleArn", ARN), INPUT,
            optional("inspectionLevel", Enum(&["INFO", "DEBUG", "TRACE"])), optional("revealSecrets", Boolean),
            optional("variables", DATA), optional("stateName", NAME), optional("mock", MOCK), optional("context", DATA),
            optional("stateConfiguration", STATE_CONFIGURATION),
        ],
        UntagResource: [RESOURCE, required("tagKeys", List(0, usize::MAX, &TAG_KEY))],
        UpdateMapRun: [
            MAP_RUN, optional("maxConcurrency", COUNT), optional("toleratedFailurePercentage", Percentage),
            optional("toleratedFailureCount", Integer(0, i64::MAX)),
        ],
        UpdateStateMachine: [
            MACHINE, optional("definition", DEFINITION), optional("roleArn", ARN), LOGGING, TRACING, PUBLISH, VERSION_DESCRIPTION,
            ENCRYPTION, WITH_DIAGNOSTICS,
        ],
        UpdateStateMachineAlias: [ALIAS, optional("description", DESCRIPTION), optional("routingConfiguration", ROUTING)],
        ValidateStateMachineDefinition: [
            required("definition", DEFINITION), TYPE, optional("severity", Enum(&["ERROR", "WARNING"])),
            optional("maxResults", Integer(0, 100)),
        ],
    }
    "Quorate" {
        CountExecutions: [ANY_MACHINE, ANY_MAP_RUN, NAME_PART, NAME_PREFIX, NAME_EXACT, SINCE, UNTIL, ERROR, LABELS, PAGE_TOKEN],
        DeleteExecution: [EXECUTION],
        DeleteSchedule: [required("name", SCHEDULE_NAME), MACHINE],
        DeleteTrigger: [TRIGGER_NAME, MACHINE],
        DescribeGraph: [optional("executionArn", ARN), ANY_MACHINE, MAP, ITERATION, FORMAT],
        DescribePolicy: [RESOURCE],
        DrawDefinition: [required("definition", DEFINITION), FORMAT],
        ExchangeTasks: [
            optional("reports", List(0, exchange::REPORTS_MAX, &REPORT)), optional("activities", List(0, exchange::ACTIVITIES_MAX, &ARN)),
            optional("maxTasks", Integer(0, exchange::TASKS_MAX)), optional("waitMillis", Integer(0, exchange::WAIT_MILLIS_MAX)),
            optional("workerName", NAME), optional("builds", List(0, exchange::ACTIVITIES_MAX, &ARN)), optional("decisionsOnly", Boolean),
        ],
        FindExecutions: [
            ANY_MACHINE, ANY_MAP_RUN, NAME_PART, NAME_PREFIX, NAME_EXACT, SINCE, UNTIL, ERROR, LABELS, PAGE_SIZE, PAGE_TOKEN,
            optional("statusFilter", Enum(&["RUNNING", "SUCCEEDED", "FAILED", "TIMED_OUT", "ABORTED", "PARKED", "STUCK"])),
        ],
        GetJournal: [EXECUTION, optional("from", Integer(0, i64::MAX))],
        ListBuilds: [MACHINE],
        ListOperations: [required("resource", Text(1, 1024))],
        ListParkedExecutions: [optional("stateMachineArn", ARN), PAGE_SIZE, PAGE_TOKEN],
        ListSchedules: [MACHINE],
        ListTriggers: [MACHINE],
        ListVisits: [EXECUTION, required("state", NAME), MAP, ITERATION, PAGE_SIZE, PAGE_TOKEN],
        ParkExecution: [EXECUTION, optional("reason", Sensitive(0, 1000))],
        PauseSchedule: [required("name", SCHEDULE_NAME), MACHINE, PAUSED],
        PutLimit: [
            RESOURCE, optional("concurrency", LIMITED), optional("rate", LIMITED), optional("periodSeconds", Integer(1, policies::PERIOD_SECONDS_MAX)),
            optional("key", Text(1, 256)), optional("keyConcurrency", LIMITED), optional("keyRate", LIMITED),
        ],
        PutRetention: [
            MACHINE, optional("succeededSeconds", KEPT), optional("failedSeconds", KEPT), optional("timedOutSeconds", KEPT), optional("abortedSeconds", KEPT),
        ],
        PutSchedule: [
            required("name", SCHEDULE_NAME), MACHINE, optional("cron", Text(1, 256)),
            optional("everySeconds", Integer(1, schedules::INTERVAL_SECONDS_MAX)), optional("input", Data(0, schedules::INPUT_BYTES_MAX)),
            optional("timeZone", Text(1, 64)), optional("overlap", Enum(&["ALLOW", "SKIP", "REPLACE"])), PAUSED,
        ],
        PutTrigger: [TRIGGER_NAME, MACHINE, optional("prefix", Text(1, 1024)), optional("queueUrl", Text(1, 1024)), PAUSED],
        RegisterBuild: [MACHINE, required("build", BUILD), optional("timeoutSeconds", Integer(1, 99_999_999))],
        SignalExecution: [EXECUTION, SIGNAL_NAME, PAYLOAD, SIGNAL_ID],
        TestDefinition: [required("definition", DEFINITION), INPUT, optional("mocks", Data(0, TEST_CASE_BYTES_MAX))],
        WaitForExecution: [EXECUTION, optional("waitMillis", Integer(0, WAIT_MILLIS_MAX))],
    }
}
