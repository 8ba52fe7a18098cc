//! The fuzz target for answers: no bytes make a reader panic, and a workflow can take whatever result they give.

use bytes::Bytes;
use http::{HeaderValue, Response};
use quorate_states_language::json;

use crate::{Names, answer, find};

/// Operations of each protocol, with results of many shapes.
const OPERATIONS: [(&str, &str); 9] = [
    ("dynamodb", "query"),
    ("ecs", "describeTasks"),
    ("lambda", "getFunction"),
    ("s3", "listObjectsV2"),
    ("s3", "headObject"),
    ("s3", "getBucketAcl"),
    ("sns", "getTopicAttributes"),
    ("rds", "describeDBInstances"),
    ("ec2", "describeInstances"),
];
/// Headers that are parsed.
const HEADERS: [&str; 4] = ["last-modified", "x-amz-missing-meta", "x-amzn-errortype", "x-amzn-query-error"];

/// Reads `bytes` as the body and as the headers of a success and of an error.
///
/// # Panics
/// When it finds a bug.
pub fn answers(bytes: &[u8]) {
    for (service, action) in OPERATIONS {
        let operation = find(service, action).expect("the table has it");
        for (status, names) in [(200, Names::Sdk), (200, Names::Pascal), (400, Names::Sdk)] {
            let mut response = Response::builder().status(status);
            if let Ok(value) = HeaderValue::from_bytes(bytes) {
                response = HEADERS.iter().fold(response, |response, name| response.header(*name, &value));
            }
            let response = response.body(Bytes::copy_from_slice(bytes)).expect("its parts are valid");
            if let Ok(answer) = answer::read(operation, names, response) {
                let result = answer.with_metadata();
                assert!(result.is_object() && json::is_within(&result, json::DEPTH_MAX), "{result}");
            }
        }
    }
}
