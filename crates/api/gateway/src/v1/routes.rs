//! The method and the path of each request of `/v1`, and their description.

use http::Method;

/// The OpenAPI description of all requests.
pub(super) const DESCRIPTION: &str = include_str!("openapi.json");

macro_rules! routes {
    ($($name:ident: $method:ident $path:literal;)*) => {
        /// All requests.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(super) enum Route { $($name,)* }

        /// The method and the path of each request. Braces stand for one part of the path, except that a key may have several parts.
        pub(super) const ROUTES: &[(Route, Method, &str)] = &[$((Route::$name, Method::$method, $path),)*];
    };
}

routes! {
    Describe: GET "/v1/openapi.json";
    ListKeys: GET "/v1/kv";
    DeleteKeys: DELETE "/v1/kv";
    GetKey: GET "/v1/kv/{key}";
    PutKey: PUT "/v1/kv/{key}";
    DeleteKey: DELETE "/v1/kv/{key}";
    ListNames: GET "/v1/keys";
    CountKeys: GET "/v1/keys/count";
    ShowHistory: GET "/v1/history/{key}";
    ListLeases: GET "/v1/leases";
    GrantLease: POST "/v1/leases";
    RenewLease: POST "/v1/leases/{lease}/renew";
    ShowLease: GET "/v1/leases/{lease}";
    RevokeLease: DELETE "/v1/leases/{lease}";
    Txn: POST "/v1/txn";
    Watch: GET "/v1/watch";
    ListBases: GET "/v1/versions";
    GetVersion: GET "/v1/versions/{key}";
    PutVersion: PUT "/v1/versions/{key}";
    ForgetVersions: DELETE "/v1/versions/{key}";
    ListLocks: GET "/v1/locks";
    GetLock: GET "/v1/locks/{key}";
    TakeLock: POST "/v1/locks/{key}";
    RenewLock: PUT "/v1/locks/{key}";
    ReleaseLock: DELETE "/v1/locks/{key}";
    ShowFleet: GET "/v1/jlb";
    ShowFlow: GET "/v1/jlb/flows/{client}";
    DrainHost: POST "/v1/jlb/machines/{address}/drain";
    UndrainHost: POST "/v1/jlb/machines/{address}/undrain";
    SetHost: POST "/v1/jlb/machines/{address}/settings";
    ResetHost: DELETE "/v1/jlb/machines/{address}/settings";
    RemoveMachine: DELETE "/v1/jlb/machines/{address}";
    ReadClock: GET "/v1/time";
    ShowStatus: GET "/v1/status";
    ShowKeyspaceStatus: GET "/v1/status/keyspaces";
    ShowRoundTrips: GET "/v1/status/round-trips";
    ListAlarms: GET "/v1/alarms";
    DisarmAlarms: DELETE "/v1/alarms";
    ListFigures: GET "/v1/figures";
    ListOwnFigures: GET "/v1/figures/own";
    Stream: GET "/v1/stream";
    ListNodes: GET "/v1/nodes";
    Register: POST "/v1/nodes";
    Drain: POST "/v1/nodes/{node}/drain";
    Restore: POST "/v1/nodes/{node}/restore";
    Remove: DELETE "/v1/nodes/{node}";
    ListEvents: GET "/v1/events";
    SubmitEvents: POST "/v1/events";
    ListTraces: GET "/v1/traces";
    RecordTrace: POST "/v1/traces";
    ShowTrace: GET "/v1/traces/{trace}";
    DeleteTrace: DELETE "/v1/traces/{trace}";
    StopTrace: POST "/v1/traces/{trace}/stop";
    ListTraceRequests: GET "/v1/traces/{trace}/requests";
    DrawTrace: GET "/v1/traces/{trace}/diagram";
    OrderTraceSteps: GET "/v1/traces/{trace}/order";
    AddTicket: POST "/v1/tickets";
    ShowCa: GET "/v1/ca";
    RotateCa: POST "/v1/ca/rotate";
    ListChains: GET "/v1/chains";
    Lengthen: POST "/v1/chains/{keyspace}/length";
    SetCopies: POST "/v1/chains/{keyspace}/copies";
    Lead: POST "/v1/chains/{keyspace}/head";
    ShowRebalance: GET "/v1/rebalance";
    SwitchRebalance: POST "/v1/rebalance";
    ListKeyspaces: GET "/v1/keyspaces";
    Create: POST "/v1/keyspaces";
    ShowKeyspace: GET "/v1/keyspaces/{name}";
    Move: POST "/v1/keyspaces/{name}/move";
    Release: POST "/v1/keyspaces/{name}/release";
    Compact: POST "/v1/keyspaces/{name}/compact";
    Reshard: POST "/v1/keyspaces/{name}/shards";
    Delete: DELETE "/v1/keyspaces/{name}";
    ShowSettings: GET "/v1/settings";
    SetSetting: PUT "/v1/settings/{setting}";
    UnsetSetting: DELETE "/v1/settings/{setting}";
    ShowLogLevel: GET "/v1/log-level";
    SetLogLevel: PUT "/v1/log-level";
    UnsetLogLevel: DELETE "/v1/log-level";
    ListMachines: GET "/v1/workflows";
    ShowMachine: GET "/v1/workflows/{machine}";
    CreateMachine: PUT "/v1/workflows/{machine}";
    UpdateMachine: PATCH "/v1/workflows/{machine}";
    DeleteMachine: DELETE "/v1/workflows/{machine}";
    DrawMachine: GET "/v1/workflows/{machine}/graph";
    ListSchedules: GET "/v1/workflows/{machine}/schedules";
    PutSchedule: PUT "/v1/workflows/{machine}/schedules/{schedule}";
    DeleteSchedule: DELETE "/v1/workflows/{machine}/schedules/{schedule}";
    ListVersions: GET "/v1/workflows/{machine}/versions";
    PublishVersion: POST "/v1/workflows/{machine}/versions";
    ListAliases: GET "/v1/workflows/{machine}/aliases";
    ShowAlias: GET "/v1/workflows/{machine}/aliases/{alias}";
    CreateAlias: PUT "/v1/workflows/{machine}/aliases/{alias}";
    UpdateAlias: PATCH "/v1/workflows/{machine}/aliases/{alias}";
    DeleteAlias: DELETE "/v1/workflows/{machine}/aliases/{alias}";
    StartExecution: POST "/v1/workflows/{machine}/executions";
    RunExecution: POST "/v1/workflows/{machine}/run";
    ValidateDefinition: POST "/v1/definitions/validate";
    DrawDefinition: POST "/v1/definitions/graph";
    TestState: POST "/v1/definitions/test-state";
    ListExecutions: GET "/v1/executions";
    CountExecutions: GET "/v1/executions/count";
    StartExecutions: POST "/v1/executions/start";
    StopExecutions: POST "/v1/executions/stop";
    RedriveExecutions: POST "/v1/executions/redrive";
    ShowExecution: GET "/v1/executions/{execution}";
    ShowExecutedMachine: GET "/v1/executions/{execution}/machine";
    ListExecutionEvents: GET "/v1/executions/{execution}/history";
    DrawExecution: GET "/v1/executions/{execution}/graph";
    ListVisits: GET "/v1/executions/{execution}/visits";
    StopExecution: POST "/v1/executions/{execution}/stop";
    RedriveExecution: POST "/v1/executions/{execution}/redrive";
    ParkExecution: POST "/v1/executions/{execution}/park";
    ListMapRuns: GET "/v1/executions/{execution}/map-runs";
    ShowMapRun: GET "/v1/map-runs/{map_run}";
    SucceedTask: POST "/v1/task-tokens/succeed";
    FailTask: POST "/v1/task-tokens/fail";
    HeartbeatTask: POST "/v1/task-tokens/heartbeat";
    ListOperations: GET "/v1/operations";
    ListActivities: GET "/v1/activities";
    ShowActivity: GET "/v1/activities/{activity}";
    CreateActivity: PUT "/v1/activities/{activity}";
    DeleteActivity: DELETE "/v1/activities/{activity}";
    ShowQueue: GET "/v1/activities/{activity}/queue";
    ExchangeTasks: POST "/v1/tasks/exchange";
    ListWorkflowShards: GET "/v1/workflow-shards";
    AddWorkflowShards: POST "/v1/workflow-shards";
    ListCommits: GET "/v1/commits";
    ShowCommit: GET "/v1/commits/{branch}";
    ResolveCommit: POST "/v1/commits/{branch}/resolve";
    ListServices: GET "/v1/services";
    ShowService: GET "/v1/services/{service}";
    PutService: PUT "/v1/services/{service}";
    PatchService: PATCH "/v1/services/{service}";
    DeleteService: DELETE "/v1/services/{service}";
    ListLiveServices: GET "/v1/live-services";
    ShowLiveService: GET "/v1/services/{service}/live";
    ListReports: GET "/v1/services/{service}/reports";
    ListProxies: GET "/v1/proxies";
    PutTarget: PUT "/v1/services/{service}/targets/{address}";
    PatchTarget: PATCH "/v1/services/{service}/targets/{address}";
    DeleteTarget: DELETE "/v1/services/{service}/targets/{address}";
    WhoAmI: GET "/v1/whoami";
    LogIn: POST "/v1/login";
    ShowAuth: GET "/v1/auth";
    EnableAuth: POST "/v1/auth/enable";
    DisableAuth: POST "/v1/auth/disable";
    ListUsers: GET "/v1/users";
    CreateUser: POST "/v1/users";
    ShowUser: GET "/v1/users/{user}";
    DeleteUser: DELETE "/v1/users/{user}";
    SetPassword: PUT "/v1/users/{user}/password";
    GrantRole: PUT "/v1/users/{user}/roles";
    RevokeRole: DELETE "/v1/users/{user}/roles";
    ListRoles: GET "/v1/roles";
    CreateRole: POST "/v1/roles";
    ShowRole: GET "/v1/roles/{role}";
    DeleteRole: DELETE "/v1/roles/{role}";
    AddPermission: PUT "/v1/roles/{role}/permissions";
    RemovePermission: DELETE "/v1/roles/{role}/permissions";
    ListGrants: GET "/v1/roles/{role}/grants";
    AddGrant: PUT "/v1/roles/{role}/grants";
    RemoveGrant: DELETE "/v1/roles/{role}/grants";
    ListAccessKeys: GET "/v1/users/{user}/access-keys";
    AddAccessKey: POST "/v1/users/{user}/access-keys";
    DeleteAccessKey: DELETE "/v1/users/{user}/access-keys";
    ListAudit: GET "/v1/audit";
    ListBackups: GET "/v1/backups";
    ListBackupSchedules: GET "/v1/backups/schedules";
    SaveSnapshot: POST "/v1/snapshot";
    CollectBundle: POST "/v1/debug/bundle";
}

/// What `path` has in place of the braces in `pattern`, or an empty text if there are none. `None` if the path does not match.
/// Of a pattern with two pairs of braces, this is both parts and what is between them.
pub(super) fn parameter<'p>(pattern: &str, path: &'p str) -> Option<&'p str> {
    let Some((before, rest)) = pattern.split_once('{') else { return (pattern == path).then_some("") };
    let (name, after) = rest.split_once('}')?;
    if let Some((between, _)) = after.split_once('{') {
        let both = path.strip_prefix(before)?;
        let parts: [&str; 2] = both.split_once(between)?.into();
        return parts.iter().all(|part| !part.is_empty() && !part.contains('/')).then_some(both);
    }
    let part = path.strip_prefix(before)?.strip_suffix(after)?;
    (!part.is_empty() && (name == "key" || !part.contains('/'))).then_some(part)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    #[test]
    fn the_description_has_each_request_that_is_served_and_no_other() {
        let description: Value = serde_json::from_str(DESCRIPTION).expect("JSON");
        let paths = description["paths"].as_object().expect("paths");
        let mut described = Vec::new();
        for (path, requests) in paths {
            let methods = requests.as_object().expect("by method").keys().filter(|method| *method != "parameters");
            described.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
        }
        let mut served: Vec<_> = ROUTES.iter().map(|(_, method, path)| format!("{method} {path}")).collect();
        described.sort();
        served.sort();
        assert_eq!(described, served);
    }

    /// Generators of clients need both: without a schema they leave the body out, and without a name they make one up.
    #[test]
    fn each_request_has_a_name_and_each_body_a_schema() {
        fn bodies(at: &str, value: &Value) {
            if let Some(content) = value.get("content") {
                for (kind, body) in content.as_object().expect("by kind") {
                    assert!(body["schema"].is_object(), "{at} has no schema for {kind}");
                }
            }
            for (name, within) in value.as_object().into_iter().flatten() {
                bodies(&format!("{at}/{name}"), within);
            }
        }
        let description: Value = serde_json::from_str(DESCRIPTION).expect("JSON");
        bodies("", &description);
        let paths = description["paths"].as_object().expect("paths").values();
        let requests = paths.flat_map(|path| path.as_object().expect("by method"));
        let requests = requests.filter(|(method, _)| *method != "parameters");
        let names: Vec<_> = requests.map(|(_, request)| request["operationId"].as_str().expect("a name")).collect();
        assert!(names.iter().all(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic())), "{names:?}");
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), ROUTES.len(), "{names:?}");
    }

    #[test]
    fn a_key_has_slashes_and_a_name_has_none() {
        for (pattern, path, part) in [
            ("/v1/kv", "/v1/kv", Some("")),
            ("/v1/kv", "/v1/kv/a", None),
            ("/v1/kv/{key}", "/v1/kv//a/b", Some("/a/b")),
            ("/v1/kv/{key}", "/v1/kv/", None),
            ("/v1/nodes/{node}", "/v1/nodes/4", Some("4")),
            ("/v1/nodes/{node}", "/v1/nodes/4/drain", None),
            ("/v1/nodes/{node}/drain", "/v1/nodes/4/drain", Some("4")),
            ("/v1/nodes/{node}/drain", "/v1/nodes/drain", None),
            ("/v1/s/{service}/t/{address}", "/v1/s/web/t/a:1", Some("web/t/a:1")),
            ("/v1/s/{service}/t/{address}", "/v1/s/web/t/a/1", None),
            ("/v1/s/{service}/t/{address}", "/v1/s//t/a:1", None),
        ] {
            assert_eq!(parameter(pattern, path), part, "{path}");
        }
    }
}
