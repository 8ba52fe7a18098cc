//! What needs no server. `tests/workflows/test_aws*.py` compare the protocols with botocore, and call moto.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::Response;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::endpoint::Endpoint;
use crate::table::{operations, services};
use crate::xml::Element;
use crate::{Aws, Call, Error, Key, Names, Settings, Unknown, answer, find, fuzz, keys, request};

const LISTING: &str = "<?xml version=\"1.0\"?><ListBucketResult xmlns=\"s3\"><IsTruncated>false</IsTruncated><Contents>\
    <Key>a&amp;&#x1;<![CDATA[<]]></Key><Size>3</Size><LastModified>2027-01-15T08:00:00.000Z</LastModified></Contents></ListBucketResult>";
const TASKS: &str = r#"{"tasks":[{"taskArn":"t","createdAt":1800000000.5,"containers":[{"exitCode":0}],"later":1}]}"#;

fn read(service: &str, action: &str, names: Names, status: u16, body: &str) -> Result<Value, Error> {
    let response = Response::builder().status(status).body(Bytes::from(body.to_owned())).expect("an answer");
    answer::read(find(service, action).expect("an operation"), names, response).map(|answer| answer.result)
}

fn body_of(service: &str, action: &str, names: Names, parameters: &Value, token: Option<&str>) -> String {
    let call = Call {
        bytes_max: None,
        operation: find(service, action).expect("an operation"),
        parameters,
        names,
        token,
        behalf: crate::Behalf::default(),
    };
    String::from_utf8_lossy(request::build(&call).expect("valid parameters").body()).into_owned()
}

#[test]
fn each_service_unpacks_and_each_operation_makes_a_request_or_names_what_it_lacks() {
    for operation in services().flat_map(operations) {
        let call = Call {
            bytes_max: None,
            operation,
            parameters: &json!({}),
            names: Names::Sdk,
            token: Some("é"),
            behalf: crate::Behalf::default(),
        };
        if let Err(error) = request::build(&call) {
            assert!(error.to_string().contains("needs the field"), "{error}");
        }
    }
}

#[test]
fn a_misspelled_name_is_told_from_a_service_that_the_table_lacks() {
    let unknown = |service, action| find(service, action).expect_err("no operation");
    assert_eq!(unknown("dynamdb", "putItem"), Unknown::Service { nearest: Some("dynamodb".into()) });
    assert_eq!(unknown("dynamodb", "putitem"), Unknown::Action { nearest: Some("putItem".into()) });
    assert_eq!(unknown("dynamodb", "launchRocket"), Unknown::Action { nearest: None });
    assert_eq!(unknown("swf", "listDomains"), Unknown::Service { nearest: None });
    assert!(find("secretsmanager", "CreateSecret").is_ok() && find("sts", "assumeRole").is_err());
}

#[test]
fn public_hosts_and_signatures_follow_the_service_and_the_partition() {
    let target = |service, region, prefix| {
        let target = Endpoint::Public.target(service, region, prefix).ok()?;
        Some(format!("{} {} {}", target.origin.authority, target.region, target.signing_name))
    };
    for (service, region, prefix, expected) in [
        ("s3", "eu-west-1", "", "s3.eu-west-1.amazonaws.com eu-west-1 s3"),
        ("iam", "eu-west-1", "", "iam.amazonaws.com us-east-1 iam"),
        ("iam", "us-gov-east-1", "", "iam.us-gov.amazonaws.com us-gov-west-1 iam"),
        ("bedrockruntime", "us-west-2", "", "bedrock-runtime.us-west-2.amazonaws.com us-west-2 bedrock"),
        ("eventbridge", "cn-north-1", "", "events.cn-north-1.amazonaws.com.cn cn-north-1 events"),
        ("execute-api", "us-east-1", "a1.", "a1.execute-api.us-east-1.amazonaws.com us-east-1 execute-api"),
    ] {
        assert_eq!(target(service, region, prefix).as_deref(), Some(expected));
    }
    for prefix in ["other.example/.", "a.b.", "user@a.", "."] {
        assert_eq!(target("execute-api", "us-east-1", prefix), None);
    }
}

#[test]
fn settings_name_a_whole_endpoint_and_aws_needs_a_key() {
    let is_valid = |endpoint: &str| {
        let settings = Settings { endpoint: endpoint.into(), region: Some("us-east-1".into()), key: None };
        Aws::new(Some(settings), BTreeMap::new(), Err(String::new())).is_ok()
    };
    assert!(["http://127.0.0.1:5000", "https://s3.example/base/", "http://[::1]"].into_iter().all(is_valid));
    assert!(
        !["aws", "", "s3.example", "ftp://a", "http://u:p@a", "http://a?b", "http://a:99999"].into_iter().any(is_valid)
    );
}

#[test]
fn a_key_comes_from_one_section_of_a_file() {
    let file = "[a]\naws_access_key_id=A\n# aws_session_token=old\naws_secret_access_key = s=\r\n[profile b]\naws_access_key_id=B\n";
    let key = keys::parse(file, "a").expect("a whole key");
    assert_eq!((key.id.as_str(), key.secret.as_str(), key.session_token), ("A", "s=", None));
    assert_eq!(keys::parse(file, "b"), None);
}

#[test]
fn an_error_does_not_repeat_the_session_token() {
    let key = Key { id: "A".into(), secret: "s".into(), session_token: Some("to/ken".into()) };
    assert_eq!(key.without_token(r"token:to/ken, to\/ken".into()), "token:(hidden), (hidden)");
}

#[test]
fn a_key_stays_in_its_bucket_and_metadata_is_limited() {
    let is_valid = |parameters: &Value| {
        let operation = find("s3", "putObject").expect("an operation");
        request::build(&Call {
            bytes_max: None,
            operation,
            parameters,
            names: Names::Sdk,
            token: None,
            behalf: crate::Behalf::default(),
        })
        .is_ok()
    };
    let takes = |key: &str| is_valid(&json!({"Bucket": "b", "Key": key}));
    assert!(["a/", "/a", "a//b", "a/../b", "..a"].into_iter().all(takes));
    assert!(!["//", "./", "a/..", "../other/k", "a/../../other/k"].into_iter().any(takes));
    // With the last count, a map of headers is just full.
    for (count, expected) in [(700, true), (24_576, false)] {
        let metadata: Value = (0..count).map(|number| (format!("{number:x}"), 0)).collect();
        assert_eq!(is_valid(&json!({"Bucket": "b", "Key": "k", "Metadata": metadata})), expected);
    }
}

#[test]
fn names_decide_how_members_times_and_bytes_are_spelled() {
    let tasks = |names| read("ecs", "describeTasks", names, 200, TASKS).expect("a result");
    let sdk = json!({"Containers": [{"ExitCode": 0}], "CreatedAt": "2027-01-15T08:00:00.500Z", "TaskArn": "t"});
    assert_eq!(tasks(Names::Sdk)["Tasks"][0], sdk);
    assert_eq!(tasks(Names::Pascal)["Tasks"][0]["CreatedAt"], 1_800_000_000_500u64);
    assert_eq!(tasks(Names::Wire)["tasks"][0]["taskArn"], "t");
    let put = |names| body_of("kinesis", "putRecord", names, &json!({"Data": "dGV4dA=="}), None);
    assert_eq!([put(Names::Wire), put(Names::Sdk)], [r#"{"Data":"dGV4dA=="}"#, r#"{"Data":"ZEdWNGRBPT0="}"#]);
    let store = |names| body_of("s3", "putObject", names, &json!({"Bucket": "b", "Key": "k", "Body": "text"}), None);
    assert_eq!([store(Names::Wire), store(Names::Sdk)], ["text", "\"text\""]);
    let decrypted = read("kms", "decrypt", Names::Sdk, 200, r#"{"Plaintext":"/w=="}"#).expect("a result");
    assert_eq!(decrypted["Plaintext"], "/w==", "bytes that are no text are not lost");
}

#[test]
fn a_token_is_the_operation_id_where_that_fits() {
    let token = |id: &str| body_of("athena", "startQueryExecution", Names::Sdk, &json!({}), Some(id));
    let long = "order-17-of-the-customer-with-a-long-name";
    assert!(token(long).contains(long));
    assert!(!token("short").contains("short") && token("short") == token("short") && token("short") != token("other"));
}

#[test]
fn only_a_refusal_by_the_service_or_its_throttle_says_that_nothing_was_done() {
    let is_unknown = |status, code: &str| {
        let body = format!("<Error><Code>{code}</Code></Error>");
        read("s3", "copyObject", Names::Sdk, status, &body).expect_err("an error").is_unknown()
    };
    assert!(!is_unknown(403, "AccessDenied") && !is_unknown(503, "SlowDown"));
    assert!(is_unknown(500, "InternalError") && is_unknown(200, "InternalError"));
    let stored = read("s3", "getObject", Names::Sdk, 200, "<Error/>").expect("an object may have any content");
    assert_eq!(stored["Body"], "<Error/>");
}

#[test]
fn xml_has_no_entities_of_its_own_and_a_limited_depth() {
    let listed = read("s3", "listObjectsV2", Names::Sdk, 200, LISTING).expect("a result");
    assert_eq!(listed["Contents"], json!([{"Key": "a&\u{1}<", "LastModified": "2027-01-15T08:00:00Z", "Size": 3}]));
    for document in ["<!DOCTYPE a [<!ENTITY e \"x\">]><a>&e;</a>", &"<a>".repeat(100_000), "<a><b></a></b>", "<a>"] {
        assert!(Element::parse(document.as_bytes()).is_err(), "{document:.50}");
    }
}

#[test]
fn no_damaged_answer_makes_a_reader_panic() {
    let mut chance = ChaCha8Rng::seed_from_u64(1);
    for sample in [LISTING, TASKS, "Fri, 15 Jan 2027 08:00:00 GMT", "9999-12-31T23:59:59-23:59", "1e300"] {
        for _ in 0..200 {
            let mut bytes = sample.as_bytes().to_vec();
            for _ in 0..chance.random_range(0..3) {
                let (from, to) = (chance.random_range(0..bytes.len()), chance.random_range(0..bytes.len()));
                bytes[to] = if chance.random() { bytes[from] } else { chance.random() };
            }
            fuzz::answers(&bytes);
        }
    }
}
