//! One call from top to bottom: the service's settings, its turn, the key, the connection, the signature, the answer.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST, USER_AGENT};
use http::{HeaderValue, Method, Request, Response};
use quorate_tls::Connector;
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use crate::endpoint::{Endpoint, is_label, is_region};
use crate::issuers;
use crate::keys::Keys;
use crate::pool::Pool;
use crate::table::{self, Operation};
use crate::temporary::{Issued, Temporary};
use crate::{Answer, Error, Key, KeySource, Names, answer, request};

/// How many requests a node has under way to one service. Further ones wait, so a slow service holds up no other. The engine shares half
/// of them among the tasks of all state machines.
const REQUESTS_MAX: usize = 1_024;
/// The longest answer to a call. It leaves room for XML, since the result may have 256 KiB.
const ANSWER_BYTES_MAX: usize = 2 << 20;
/// Longer answers are parsed on another thread.
const PARSED_IN_PLACE_BYTES_MAX: usize = 16 << 10;
/// How long a service may take, and how long one that runs a function or a model.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
const INVOCATION_TIMEOUT: Duration = Duration::from_secs(900);
const INVOKING: [&str; 4] = ["lambda", "bedrockruntime", "bedrockagentruntime", "sagemakerruntime"];
/// How many keys of roles are kept.
const ROLE_KEYS_MAX: usize = 4_096;
/// The APIs behind API Gateway, which have no model.
const EXECUTE_API: &str = "execute-api";
const DEFAULT_REGION: &str = "us-east-1";

/// The caller of all services. Clones share everything.
#[derive(Clone)]
pub struct Aws(Arc<Shared>);

struct Shared {
    routes: BTreeMap<&'static str, Route>,
    pool: Pool,
    /// By the id of the key that assumed the role, the role, and the state machine.
    role_keys: Mutex<BTreeMap<[String; 3], Arc<Temporary>>>,
}

/// How a service is reached.
struct Route {
    account: Arc<Account>,
    turns: Semaphore,
}

/// Checked [`Settings`].
struct Account {
    endpoint: Endpoint,
    region: Option<String>,
    keys: Keys,
}

/// Where a service is, and who calls it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// A URL, or `aws` for the public host.
    pub endpoint: String,
    /// Default: that of the state machine.
    pub region: Option<String>,
    /// Required with `aws`. Default: a placeholder, which emulators accept.
    pub key: Option<KeySource>,
}

/// A call of an operation.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// What is called.
    pub operation: Operation,
    /// An object.
    pub parameters: &'a Value,
    /// How values and the result are spelled.
    pub names: Names,
    /// Becomes the idempotency token, if the operation has one and the parameters do not.
    pub token: Option<&'a str>,
    /// For whom it is made.
    pub behalf: Behalf<'a>,
    /// How long the answer may be. Default: 2 MiB.
    pub bytes_max: Option<usize>,
}

/// For whom a request is made. The default is the node itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Behalf<'a> {
    /// The ARN of the state machine. It has the region, and is the `ExternalId` for each role.
    pub machine_arn: Option<&'a str>,
    /// The ARNs of the roles that are assumed, each with the key of the one before.
    pub roles: [Option<&'a str>; 2],
}

/// A request that its caller has put together.
#[derive(Debug)]
pub struct Raw<'a> {
    /// The name of the service in the settings.
    pub service: &'a str,
    /// Only the path and the query of its address count.
    pub request: Request<Bytes>,
    /// How long the answer may take.
    pub within: Duration,
    /// The longest body of the answer.
    pub bytes_max: usize,
    /// For whom it is sent.
    pub behalf: Behalf<'a>,
    /// One label before the public host, such as the id of an API. It counts for no other endpoint.
    pub host_prefix: Option<&'a str>,
}

impl Aws {
    /// `common` is for each service that `services` lacks. An error in `tls` concerns only `https`.
    ///
    /// # Errors
    /// When a setting is wrong, or a file has no key. The error has the service, if only its settings are concerned, and the reason.
    pub fn new(
        common: Option<Settings>,
        services: BTreeMap<String, Settings>,
        tls: Result<Connector, String>,
    ) -> Result<Self, (Option<String>, String)> {
        let known = || table::services().chain([EXECUTE_API]);
        let route = |account| Route { account, turns: Semaphore::new(REQUESTS_MAX) };
        let mut routes = BTreeMap::new();
        if let Some(settings) = common {
            let account = Arc::new(Account::new(settings).map_err(|why| (None, why))?);
            routes.extend(known().map(|service| (service, route(Arc::clone(&account)))));
        }
        for (name, settings) in services {
            let Some(service) = known().find(|service| *service == name) else {
                let hint = table::nearest(&name, known()).map(|nearest| format!(", such as `{nearest}`"));
                let why = format!("name a service as `aws-sdk:SERVICE:action` does{}", hint.unwrap_or_default());
                return Err((Some(name), why));
            };
            let account = Account::new(settings).map_err(|why| (Some(name), why))?;
            routes.insert(service, route(Arc::new(account)));
        }
        Ok(Self(Arc::new(Shared { routes, pool: Pool::new(tls), role_keys: Mutex::default() })))
    }

    /// Whether the settings say where the service is.
    #[must_use]
    pub fn is_configured(&self, service: &str) -> bool {
        self.0.routes.contains_key(service)
    }

    /// The region of a service that is configured.
    #[must_use]
    pub fn region<'a>(&'a self, service: &str, behalf: Behalf<'a>) -> Option<&'a str> {
        self.0.routes.get(service)?.account.region_for(behalf).ok()
    }

    /// Makes a call, once.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn call(&self, call: Call<'_>) -> Result<Answer, Error> {
        let route = self.route(call.operation.service())?;
        let request = request::build(&call)?;
        let _turn = route.turns.acquire().await;
        let key = self.key(route, call.behalf).await?;
        self.call_with(route, &key, &call, request).await
    }

    /// Signs a request and sends it, once. An answer with any status is a success.
    ///
    /// # Errors
    /// Any but [`Error::Refused`].
    pub async fn send(&self, raw: Raw<'_>) -> Result<Response<Bytes>, Error> {
        let route = self.route(raw.service)?;
        table::unpack(raw.service).await;
        let _turn = route.turns.acquire().await;
        let key = self.key(route, raw.behalf).await?;
        let host_prefix = raw.host_prefix.map(|label| format!("{label}."));
        self.exchange(route, Some(&key), Raw { host_prefix: host_prefix.as_deref(), ..raw }).await
    }

    /// The same without a signature, for an API that must not see one.
    ///
    /// # Errors
    /// Any but [`Error::Refused`].
    pub async fn send_unsigned(&self, raw: Raw<'_>) -> Result<Response<Bytes>, Error> {
        let route = self.route(raw.service)?;
        let _turn = route.turns.acquire().await;
        let host_prefix = raw.host_prefix.map(|label| format!("{label}."));
        self.exchange(route, None, Raw { host_prefix: host_prefix.as_deref(), ..raw }).await
    }

    fn route(&self, service: &str) -> Result<&Route, Error> {
        self.0.routes.get(service).ok_or_else(|| Error::not_configured(service))
    }

    async fn key(&self, route: &Route, behalf: Behalf<'_>) -> Result<Key, Error> {
        let mut key = self.own_key(route, behalf).await?;
        for role in behalf.roles.into_iter().flatten() {
            let kept = self.role_key([&key.id, role, behalf.machine_arn.unwrap_or_default()].map(str::to_owned)).await;
            key = kept.key(self.assume(&key, role, behalf)).await.map_err(|error| match error {
                Error::NotConfigured(why) => Error::NotConfigured(format!("`Credentials` needs STS, but {why}")),
                error => Error::Unsent(format!("cannot assume the role {role:.2048}: {error}")),
            })?;
        }
        Ok(key)
    }

    async fn own_key(&self, route: &Route, behalf: Behalf<'_>) -> Result<Key, Error> {
        let (issuer, kept) = match &route.account.keys {
            Keys::Given(key) => return Ok(key.clone()),
            Keys::File(file) => return Ok(file.current().await),
            Keys::Issued(issuer, kept) => (issuer, kept),
        };
        let to_sts = |request| async move {
            let (within, bytes_max) = (issuers::ANSWER_TIMEOUT, issuers::BYTES_MAX);
            let raw = Raw { service: "sts", request, within, bytes_max, behalf, host_prefix: None };
            self.exchange(self.route("sts").map_err(|error| error.to_string())?, None, raw)
                .await
                .map_err(|error| error.to_string())
        };
        let no_key = |why| Error::Unsent(format!("the node gets no key for AWS: {why}"));
        kept.key(Box::pin(async { issuer.issue(&self.0.pool, to_sts).await.map_err(no_key) })).await
    }

    async fn role_key(&self, name: [String; 3]) -> Arc<Temporary> {
        let mut keys = self.0.role_keys.lock().await;
        if !keys.contains_key(&name) && keys.len() >= ROLE_KEYS_MAX {
            keys.retain(|_, kept| kept.has_key());
            keys.pop_first();
        }
        Arc::clone(keys.entry(name).or_default())
    }

    /// The key of the called service assumes the role, since that is the one which the definition's author may use.
    async fn assume(&self, own: &Key, role: &str, behalf: Behalf<'_>) -> Result<Issued, Error> {
        let route = self.route("sts")?;
        let operation = table::operations("sts").find(|it| it.assumes_role()).expect("the table has AssumeRole");
        let mut parameters = json!({ "RoleArn": role, "RoleSessionName": "quorate" });
        if let Some(machine_arn) = behalf.machine_arn {
            parameters["ExternalId"] = machine_arn.into();
        }
        let call =
            Call { operation, parameters: &parameters, names: Names::Wire, token: None, behalf, bytes_max: None };
        let request = request::build(&call)?;
        let answer = self.call_with(route, own, &call, request).await?;
        let credentials = &answer.result["Credentials"];
        let member = |name: &str| credentials[name].as_str().map(str::to_owned);
        let (id, secret) = member("AccessKeyId")
            .zip(member("SecretAccessKey"))
            .ok_or(Error::Broken("the answer of STS has no key".to_owned()))?;
        Ok((Key { id, secret, session_token: member("SessionToken") }, credentials["Expiration"].as_i64()))
    }

    async fn call_with(
        &self,
        route: &Route,
        key: &Key,
        call: &Call<'_>,
        request: Request<Bytes>,
    ) -> Result<Answer, Error> {
        let Call { operation, names, behalf, .. } = *call;
        let (service, host_prefix) = (operation.service(), operation.action.host_prefix.as_deref());
        let within = if INVOKING.contains(&service) { INVOCATION_TIMEOUT } else { ANSWER_TIMEOUT };
        let raw = Raw {
            service,
            request,
            within,
            bytes_max: call.bytes_max.unwrap_or(ANSWER_BYTES_MAX),
            behalf,
            host_prefix,
        };
        let response = self.exchange(route, Some(key), raw).await?;
        if response.body().len() <= PARSED_IN_PLACE_BYTES_MAX {
            return answer::read(operation, names, response);
        }
        let parsed = tokio::task::spawn_blocking(move || answer::read(operation, names, response)).await;
        parsed.map_err(|error| Error::Broken(format!("the answer was not read: {error}")))?
    }

    /// Here `host_prefix` has its separator, and `key` is that of the role.
    async fn exchange(&self, route: &Route, key: Option<&Key>, raw: Raw<'_>) -> Result<Response<Bytes>, Error> {
        let Raw { service, mut request, within, bytes_max, behalf, host_prefix } = raw;
        let (endpoint, region) = (&route.account.endpoint, route.account.region_for(behalf)?);
        let target = endpoint.target(service, region, host_prefix.unwrap_or_default())?;
        let invalid = |why: &dyn Display| Error::Invalid(format!("the request to {service} is not valid: {why}"));
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = format!("{}{path}", target.base_path).parse().map_err(|error| invalid(&error))?;
        let length = Some(request.body().len());
        let length = length.filter(|length| *length > 0 || [Method::POST, Method::PUT].contains(request.method()));
        let headers = request.headers_mut();
        headers.insert(HOST, target.origin.authority.parse().map_err(|error| invalid(&error))?);
        headers.remove(CONTENT_LENGTH);
        if let Some(key) = key {
            key.sign(&mut request, &target).ok_or_else(|| invalid(&"a header is not ASCII"))?;
        }
        // Proxies may change these, so they are not signed.
        request.headers_mut().extend(length.map(|length| (CONTENT_LENGTH, length.into())));
        request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static("quorate"));

        let mut connection = self.0.pool.take(&target.origin).await?;
        let address = &target.origin.address;
        let cut = |why: &dyn Display| {
            Error::Broken(format!("Unable to execute HTTP request: no answer from {address}: {why}"))
        };
        let response = match timeout(within, connection.fetch(request, bytes_max)).await {
            Ok(Ok(response)) => response,
            Ok(Err(quorate_http_client::Error::TooLong(bytes_max))) => return Err(Error::TooLong(bytes_max)),
            Ok(Err(error)) => return Err(cut(&error)),
            Err(elapsed) => return Err(cut(&elapsed)),
        };
        self.0.pool.put(target.origin, connection);
        Ok(match key {
            Some(key) if !response.status().is_success() => response.map(|body| key.without_token(body)),
            _ => response,
        })
    }
}

impl Account {
    fn new(settings: Settings) -> Result<Self, String> {
        let endpoint = Endpoint::parse(&settings.endpoint)?;
        if matches!(endpoint, Endpoint::Public) && settings.key.is_none() {
            return Err(
                "AWS needs `credentials`, `credentials_file`, or `access_key_id` with `secret_access_key`".into()
            );
        }
        let region = settings.region;
        if !region.as_deref().is_none_or(is_label) {
            return Err(format!("`region` must be like {DEFAULT_REGION}"));
        }
        let placeholder = || KeySource::Given(Key { id: "test".into(), secret: "test".into(), session_token: None });
        let keys = Keys::new(settings.key.unwrap_or_else(placeholder))?;
        Ok(Self { endpoint, region, keys })
    }

    /// The operator's region, or else the state machine's.
    fn region_for<'a>(&'a self, behalf: Behalf<'a>) -> Result<&'a str, Error> {
        match (&self.region, behalf.machine_arn.and_then(|arn| arn.split(':').nth(3))) {
            (Some(fixed), _) => Ok(fixed),
            (None, Some(own)) if is_region(own) => Ok(own),
            (None, Some(own)) if matches!(self.endpoint, Endpoint::Public) => Err(Error::NotConfigured(format!(
                "the state machine is in '{own:.100}', which is no region of AWS: set `region` in [workflows.aws]"
            ))),
            (None, _) => Ok(DEFAULT_REGION),
        }
    }
}
