//! Map runs: the runs of distributed Map states. Each is part of the execution that entered the state.

use quorate_herd::Record;
use quorate_states_language::execution::Input;
use quorate_states_language::json::without_nulls;
use serde_json::{Value, json};

use crate::exception::Exception;
use crate::page::Page;
use crate::shape::Request;
use crate::wire::{answer, empty};
use crate::{Answer, Api};

impl Api {
    pub(crate) async fn describe_map_run(&self, request: &Request) -> Answer {
        answer(self.map_run(request.text("mapRunArn")).await?.1)
    }

    pub(crate) async fn list_map_runs(&self, request: &Request) -> Answer {
        let (arn, record) = self.execution(request).await?;
        let page = Page::new(request, &format!("map runs/{}", arn.text))?;
        let after = page.number()?;
        let mut runs: Vec<_> =
            (0u64..).zip(record.execution.map_runs()).filter(|(index, _)| Some(*index) > after).collect();
        let token = page.cut(&mut runs, |(index, _)| index.to_string());
        let machine_arn = record.execution.describe().start.machine_arn;
        let items = runs.iter().map(|(_, run)| {
            without_nulls(json!({
                "executionArn": arn.text,
                "mapRunArn": run["mapRunArn"],
                "stateMachineArn": machine_arn,
                "startDate": run["startDate"],
                "stopDate": run["stopDate"],
            }))
        });
        answer(json!({"mapRuns": items.collect::<Value>(), "nextToken": token}))
    }

    pub(crate) async fn update_map_run(&self, request: &Request) -> Answer {
        let arn = request.text("mapRunArn");
        let completed = || {
            Exception::validation("Cannot update a Map Run that has completed")
                .with("reason", "CANNOT_UPDATE_COMPLETED_MAP_RUN")
        };
        let (record, run) = self.map_run(arn).await?;
        if run["status"] != "RUNNING" {
            return Err(completed());
        }
        let update = Input::UpdateMapRun {
            arn: arn.to_owned(),
            concurrency_max: request.number("maxConcurrency"),
            tolerated_count: request.number("toleratedFailureCount"),
            tolerated_percentage: request.get("toleratedFailurePercentage").and_then(Value::as_f64),
        };
        match self.herd.steps.apply(&record.execution.describe().start.arn, update).await? {
            Some(Ok(_)) => empty(),
            Some(Err(_)) => Err(completed()),
            None => Err(Exception::no_resource(arn)),
        }
    }

    /// The execution of a map run, and the run's description.
    pub(crate) async fn map_run(&self, arn: &str) -> Result<(Record, Value), Exception> {
        let record = self.herd.records.map_run(arn).await?.ok_or_else(|| Exception::no_resource(arn))?;
        let run = record.execution.map_runs().into_iter().find(|run| run["mapRunArn"] == arn);
        Ok((record, run.ok_or_else(|| Exception::no_resource(arn))?))
    }
}
