//! Every optimized integration of AWS that is not about functions, HTTP or executions, and how each `.sync` task follows its job.
//!
//! Source: "Integrating optimized services" in the developer guide of AWS Step Functions, and the API reference of each service.

/// A service, as `arn:aws:states:::NAME:ACTION` names it.
pub(crate) struct Service {
    pub name: &'static str,
    /// Its name in the settings, and in `aws-sdk:`.
    pub sdk: &'static str,
    /// What the names of its errors begin with.
    pub prefix: &'static str,
    /// The name of its client in AWS's SDK for Java, which shows in causes.
    pub client: &'static str,
    /// The actions that end with their answer.
    pub actions: &'static [&'static str],
    /// The actions that also have `.sync`.
    pub jobs: &'static [Job],
    /// The actions that AWS has, and Quorate has not.
    pub missing: &'static [&'static str],
}

/// An action that starts a job.
pub(crate) struct Job {
    pub action: &'static str,
    /// The JSON of the parameters that name the job. Each text in it is a pointer into the action's answer, or else into its parameters.
    pub identity: &'static str,
    /// The action that describes the job.
    pub describe: &'static str,
    /// The action that stops it, with parameters like `identity`. A text that is no pointer stays as it is.
    pub stop: Option<(&'static str, &'static str)>,
    /// Where the description has the status.
    pub status: &'static str,
    pub succeeded: &'static [&'static str],
    pub failed: &'static [&'static str],
    /// Where the description has the task's result. `None` is all of it, with the metadata.
    pub result: Option<&'static str>,
}

impl Service {
    pub fn named(name: &str) -> Option<&'static Self> {
        SERVICES.iter().find(|service| service.name == name)
    }

    pub fn job(&self, action: &str) -> Option<&'static Job> {
        self.jobs.iter().find(|job| job.action == action)
    }

    /// The actions that Quorate can call.
    pub fn supported(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.actions.iter().copied().chain(self.jobs.iter().map(|job| job.action))
    }

    /// The name of an action in the settings. Bedrock runs models and manages them at different endpoints.
    pub fn sdk_of(&self, action: &str) -> &'static str {
        if (self.name, action) == ("bedrock", "invokeModel") { "bedrockruntime" } else { self.sdk }
    }
}

const PLAIN: Service = Service { name: "", sdk: "", prefix: "", client: "", actions: &[], jobs: &[], missing: &[] };

/// The jobs of SageMaker differ only in their kind and in the member for their status.
macro_rules! sagemaker_job {
    ($kind:literal, $status:literal) => {{
        const IDENTITY: &str = concat!(r#"{""#, $kind, r#"Name": "/"#, $kind, r#"Name"}"#);
        Job {
            action: concat!("create", $kind),
            identity: IDENTITY,
            describe: concat!("describe", $kind),
            stop: Some((concat!("stop", $kind), IDENTITY)),
            status: $status,
            succeeded: &["Completed"],
            failed: &["Failed", "Stopped"],
            result: None,
        }
    }};
}

const APPLICATION: Job = Job {
    action: "",
    identity: r#"{"ApplicationId": "/ApplicationId"}"#,
    describe: "getApplication",
    stop: None,
    status: "/Application/State",
    succeeded: &[],
    failed: &["TERMINATED"],
    result: Some("/Application"),
};

const SERVERLESS_RUN: Job = Job {
    action: "startJobRun",
    identity: r#"{"ApplicationId": "/ApplicationId", "JobRunId": "/JobRunId"}"#,
    describe: "getJobRun",
    stop: Some(("cancelJobRun", r#"{"ApplicationId": "/ApplicationId", "JobRunId": "/JobRunId"}"#)),
    status: "/JobRun/State",
    succeeded: &["SUCCESS"],
    failed: &["FAILED", "CANCELLED"],
    result: Some("/JobRun"),
};

const CLUSTER: Job = Job {
    action: "createCluster",
    identity: r#"{"ClusterId": "/ClusterId"}"#,
    describe: "describeCluster",
    stop: None, // AWS leaves the cluster running, too
    status: "/Cluster/Status/State",
    succeeded: &["WAITING", "TERMINATED"],
    failed: &["TERMINATED_WITH_ERRORS"],
    result: None,
};

const BUILD_BATCH: Job = Job {
    action: "startBuildBatch",
    identity: r#"{"Ids": ["/BuildBatch/Id"]}"#,
    describe: "batchGetBuildBatches",
    stop: Some(("stopBuildBatch", r#"{"Id": "/BuildBatch/Id"}"#)),
    status: "/BuildBatches/0/BuildBatchStatus",
    succeeded: &["SUCCEEDED"],
    failed: &["FAILED", "FAULT", "STOPPED", "TIMED_OUT"],
    result: None,
};

#[rustfmt::skip]
pub(crate) const SERVICES: &[Service] = &[
    Service { name: "apigateway", sdk: "execute-api", prefix: "ApiGateway", actions: &["invoke"], ..PLAIN },
    Service {
        name: "athena", sdk: "athena", prefix: "Athena", client: "AmazonAthena",
        actions: &["getQueryExecution", "getQueryResults", "stopQueryExecution"],
        jobs: &[Job {
            action: "startQueryExecution", identity: r#"{"QueryExecutionId": "/QueryExecutionId"}"#, describe: "getQueryExecution",
            stop: Some(("stopQueryExecution", r#"{"QueryExecutionId": "/QueryExecutionId"}"#)),
            status: "/QueryExecution/Status/State", succeeded: &["SUCCEEDED"], failed: &["FAILED", "CANCELLED"], result: None,
        }],
        ..PLAIN
    },
    Service {
        name: "batch", sdk: "batch", prefix: "Batch", client: "AWSBatch",
        jobs: &[Job {
            action: "submitJob", identity: r#"{"Jobs": ["/JobId"]}"#, describe: "describeJobs",
            stop: Some(("terminateJob", r#"{"JobId": "/JobId", "Reason": "The workflow has given up the task"}"#)),
            status: "/Jobs/0/Status", succeeded: &["SUCCEEDED"], failed: &["FAILED"], result: Some("/Jobs/0"),
        }],
        ..PLAIN
    },
    Service {
        name: "bedrock", sdk: "bedrock", prefix: "Bedrock", client: "AmazonBedrock", actions: &["invokeModel"],
        jobs: &[Job {
            action: "createModelCustomizationJob", identity: r#"{"JobIdentifier": "/JobArn"}"#, describe: "getModelCustomizationJob",
            stop: Some(("stopModelCustomizationJob", r#"{"JobIdentifier": "/JobArn"}"#)),
            status: "/Status", succeeded: &["Completed"], failed: &["Failed", "Stopped"], result: Some(""),
        }],
        ..PLAIN
    },
    Service {
        name: "codebuild", sdk: "codebuild", prefix: "CodeBuild", client: "AWSCodeBuild",
        actions: &["batchDeleteBuilds", "batchGetReports", "deleteBuildBatch", "stopBuild", "stopBuildBatch"],
        jobs: &[
            Job {
                action: "startBuild", identity: r#"{"Ids": ["/Build/Id"]}"#, describe: "batchGetBuilds",
                stop: Some(("stopBuild", r#"{"Id": "/Build/Id"}"#)), status: "/Builds/0/BuildStatus", ..BUILD_BATCH
            },
            BUILD_BATCH,
            Job { action: "retryBuildBatch", ..BUILD_BATCH },
        ],
        ..PLAIN
    },
    Service {
        name: "databrew", sdk: "databrew", prefix: "DataBrew", client: "AWSGlueDataBrew",
        jobs: &[Job {
            action: "startJobRun", identity: r#"{"Name": "/Name", "RunId": "/RunId"}"#, describe: "describeJobRun",
            stop: Some(("stopJobRun", r#"{"Name": "/Name", "RunId": "/RunId"}"#)),
            status: "/State", succeeded: &["SUCCEEDED"], failed: &["FAILED", "STOPPED", "TIMEOUT"], result: None,
        }],
        ..PLAIN
    },
    Service {
        name: "dynamodb", sdk: "dynamodb", prefix: "DynamoDB", client: "AmazonDynamoDBv2",
        actions: &["deleteItem", "getItem", "putItem", "updateItem"], ..PLAIN
    },
    Service {
        name: "ecs", sdk: "ecs", prefix: "ECS", client: "AmazonECS",
        jobs: &[Job {
            action: "runTask", identity: r#"{"Cluster": "/Tasks/0/ClusterArn", "Tasks": ["/Tasks/0/TaskArn"]}"#, describe: "describeTasks",
            stop: Some((
                "stopTask", r#"{"Cluster": "/Tasks/0/ClusterArn", "Task": "/Tasks/0/TaskArn", "Reason": "The workflow has given up the task"}"#,
            )),
            status: "/Tasks/0/LastStatus", succeeded: &["STOPPED"], failed: &[], result: Some("/Tasks/0"),
        }],
        ..PLAIN
    },
    Service {
        name: "eks",
        missing: &[
            "call", "createCluster", "createFargateProfile", "createNodegroup", "deleteCluster", "deleteFargateProfile", "deleteNodegroup",
            "runJob",
        ],
        ..PLAIN
    },
    Service {
        name: "elasticmapreduce", sdk: "emr", prefix: "EMR", client: "AmazonElasticMapReduce",
        actions: &["cancelStep", "setClusterTerminationProtection"],
        jobs: &[
            CLUSTER,
            Job { action: "terminateCluster", succeeded: &["TERMINATED", "TERMINATED_WITH_ERRORS"], failed: &[], ..CLUSTER },
            Job {
                action: "addStep", identity: r#"{"ClusterId": "/ClusterId", "StepId": "/StepId"}"#, describe: "describeStep",
                stop: Some(("cancelSteps", r#"{"ClusterId": "/ClusterId", "StepIds": ["/StepId"]}"#)),
                status: "/Step/Status/State", succeeded: &["COMPLETED"], failed: &["CANCELLED", "FAILED", "INTERRUPTED"], result: None,
            },
        ],
        missing: &["modifyInstanceFleetByName", "modifyInstanceGroupByName"],
    },
    Service { name: "emr-containers", missing: &["createVirtualCluster", "deleteVirtualCluster", "startJobRun"], ..PLAIN },
    Service {
        name: "emr-serverless", sdk: "emrserverless", prefix: "EMRServerless", client: "AWSEMRServerless",
        jobs: &[
            Job { action: "createApplication", succeeded: &["CREATED", "STARTED", "STOPPED"], ..APPLICATION },
            Job { action: "startApplication", succeeded: &["STARTED"], ..APPLICATION },
            Job { action: "stopApplication", succeeded: &["STOPPED"], ..APPLICATION },
            Job { action: "deleteApplication", succeeded: &["TERMINATED"], failed: &[], ..APPLICATION },
            SERVERLESS_RUN,
            Job { action: "cancelJobRun", stop: None, succeeded: &["CANCELLED"], failed: &["FAILED", "SUCCESS"], ..SERVERLESS_RUN },
        ],
        ..PLAIN
    },
    Service { name: "events", sdk: "eventbridge", prefix: "EventBridge", client: "AmazonEventBridge", actions: &["putEvents"], ..PLAIN },
    Service {
        name: "glue", sdk: "glue", prefix: "Glue", client: "AWSGlue",
        jobs: &[Job {
            action: "startJobRun", identity: r#"{"JobName": "/JobName", "RunId": "/JobRunId"}"#, describe: "getJobRun",
            stop: Some(("batchStopJobRun", r#"{"JobName": "/JobName", "JobRunIds": ["/JobRunId"]}"#)),
            status: "/JobRun/JobRunState", succeeded: &["SUCCEEDED"], failed: &["ERROR", "EXPIRED", "FAILED", "STOPPED", "TIMEOUT"],
            result: Some("/JobRun"),
        }],
        ..PLAIN
    },
    Service {
        name: "mediaconvert", sdk: "mediaconvert", prefix: "MediaConvert", client: "AWSMediaConvert",
        jobs: &[Job {
            action: "createJob", identity: r#"{"Id": "/Job/Id"}"#, describe: "getJob", stop: Some(("cancelJob", r#"{"Id": "/Job/Id"}"#)),
            status: "/Job/Status", succeeded: &["COMPLETE"], failed: &["CANCELED", "ERROR"], result: None,
        }],
        ..PLAIN
    },
    // The `ItemReader` and the `ResultWriter` of a `Map`.
    Service { name: "s3", sdk: "s3", prefix: "S3", client: "Amazon S3", actions: &["getObject", "listObjectsV2", "putObject"], ..PLAIN },
    Service {
        name: "sagemaker", sdk: "sagemaker", prefix: "SageMaker", client: "AmazonSageMaker",
        actions: &["createEndpoint", "createEndpointConfig", "createModel", "updateEndpoint"],
        jobs: &[
            sagemaker_job!("HyperParameterTuningJob", "/HyperParameterTuningJobStatus"),
            sagemaker_job!("LabelingJob", "/LabelingJobStatus"),
            sagemaker_job!("ProcessingJob", "/ProcessingJobStatus"),
            sagemaker_job!("TrainingJob", "/TrainingJobStatus"),
            sagemaker_job!("TransformJob", "/TransformJobStatus"),
        ],
        ..PLAIN
    },
    Service { name: "sns", sdk: "sns", prefix: "SNS", client: "AmazonSNS", actions: &["publish"], ..PLAIN },
    Service { name: "sqs", sdk: "sqs", prefix: "SQS", client: "AmazonSQS", actions: &["sendMessage"], ..PLAIN },
];

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::super::dialect::api_action;
    use super::*;

    #[test]
    fn each_row_names_actions_and_parameters_that_its_service_has() {
        for service in SERVICES.iter().filter(|service| service.name != "apigateway") {
            for action in service.supported() {
                let found = quorate_aws::find(service.sdk_of(action), api_action(service.name, action));
                assert!(found.is_ok(), "{}:{action}", service.name);
            }
            for (action, template) in
                service.jobs.iter().flat_map(|job| job.stop.into_iter().chain([(job.describe, job.identity)]))
            {
                let Ok(operation) = quorate_aws::find(service.sdk, action) else { panic!("{}:{action}", service.name) };
                let given: Map<String, Value> = serde_json::from_str(template).expect("a template is an object");
                let known = operation.parameters();
                assert!(given.keys().all(|name| known.iter().any(|(known, _)| known == name)), "{action}: {template}");
                assert!(known.iter().all(|(name, is_required)| !is_required || given.contains_key(*name)), "{action}");
            }
        }
    }
}
