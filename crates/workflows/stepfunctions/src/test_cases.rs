//! `ARN#CASE`: an execution whose tasks get the responses of a test case from the node's mock file.
//!
//! The node that is asked reads the file at each such start, so an edit counts at once. The execution then carries its case, and no
//! other node needs the file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_states_language::mock_file::{MOCK_FILE_BYTES_MAX, NoTestCase, TestCase};
use serde_json::Value;

use crate::Api;
use crate::exception::Exception;
use crate::wire::excerpt;

impl Api {
    /// Takes test cases from this file, which need not exist yet.
    #[must_use]
    pub fn with_mock_file(self, mock_file: Option<PathBuf>) -> Self {
        Self { mock_file: mock_file.map(Arc::from), ..self }
    }

    pub(crate) async fn test_case(
        &self,
        machine: &str,
        name: &str,
        definition: &str,
    ) -> Result<Arc<TestCase>, Exception> {
        let Some(path) = self.mock_file.clone() else {
            let advice = "Set mock_file in [workflows], or SFN_MOCK_CONFIG";
            return Err(missing(&format!("This node has no mock file for the test case '{name}'. {advice}")));
        };
        let definition = self.valid_definition(definition, false).await?;
        let permit = self.parses.clone().acquire_owned().await.expect("nobody closes the semaphore");
        let (machine, name) = (machine.to_owned(), name.to_owned());
        let read = self.herd.evaluator.with_host(move |_| {
            let _permit = permit; // the thread goes on if the request is dropped
            let file =
                read_mock_file(&path).map_err(|reason| missing(&format!("The mock file cannot be read: {reason}")))?;
            TestCase::read(&file, &machine, &name, &definition).map_err(|reason| match reason {
                NoTestCase::Missing(message) => missing(&message),
                NoTestCase::Flawed(message) => Exception::validation(excerpt(&message)),
            })
        });
        read.await?.map(Arc::new)
    }
}

/// Splits what a start names into an ARN and a test case. No name within an ARN has a `#`.
pub fn split(target: &str) -> (&str, Option<&str>) {
    target.split_once('#').map_or((target, None), |(arn, case)| (arn, Some(case)))
}

/// Reads a mock file, as each start with a test case does.
///
/// # Errors
/// Why the file cannot serve as one.
pub fn read_mock_file(path: &Path) -> Result<Value, String> {
    let text = quorate_text_file::read(path, MOCK_FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let file: Value = serde_json::from_str(&text).map_err(|error| format!("it is not JSON: {error}"))?;
    if file["StateMachines"].is_object() { Ok(file) } else { Err("it has no StateMachines".to_owned()) }
}

/// LocalStack has the same exception.
fn missing(message: &str) -> Exception {
    Exception::client("InvalidName", excerpt(message))
}
