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
use tokio::time::{Instant, timeout};

use crate::endpoint::{Endpoint, is_label};
use crate::keys::Keys;
use crate::pool::Pool;
use crate::table::{self, Operation};
use crate::{Answer, Error, Key, KeySource, Names, answer, request};

/// How many requests a node has under way to one service. Further ones wait, so a slow service holds up no other.
const REQUESTS_MAX: usize = 256;
/// The longest answer to a call. It leaves room for XML, since the result may have 256 KiB.
const ANSWER_BYTES_MAX: usize = 2 << 20;
/// Longer answers are parsed on another thread.
const PARSED_IN_PLACE_BYTES_MAX: usize = 16 << 10;
/// How long a service may take, and how long one that runs a function or a model.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
const INVOCATION_TIMEOUT: Duration = Duration::from_secs(900);
const INVOKING: [&str; 4] = ["lambda", "bedrockruntime", "bedrockagentruntime", "sagemakerruntime"];
/// The key of a role lasts an hour. It is used for half of that, and so many are kept.
const ROLE_KEY_USED_FOR: Duration = Duration::from_secs(1800);
const ROLE_KEYS_MAX: usize = 256;
/// The APIs behind API Gateway, which have no model.
const EXECUTE_API: &str = "execute-api";
const DEFAULT_REGION: &str = "us-east-1";

/// The caller of all services. Clones share everything.
#[derive(Clone)]
pub struct Aws(Arc<Shared>);

struct Shared {
    routes: BTreeMap<&'static str, Route>,
    pool: Pool,
    /// By the id of the key that assumed the role, and the role.
    role_keys: Mutex<BTreeMap<(String, String), (Key, Instant)>>,
}

/// How a service is reached.
struct Route {
    account: Arc<Account>,
    turns: Semaphore,
}

/// Checked [`Settings`].
struct Account {
    endpoint: Endpoint,
    region: String,
    keys: Keys,
}

/// Where a service is, and who calls it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// A URL, or `aws` for the public host.
    pub endpoint: String,
    /// Required with `aws`. Default: `us-east-1`.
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
    /// The ARN of a role to assume for the call.
    pub role: Option<&'a str>,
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
    /// The ARN of a role to assume for the request.
    pub role: Option<&'a str>,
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
    pub fn region(&self, service: &str) -> Option<&str> {
        self.0.routes.get(service).map(|route| route.account.region.as_str())
    }

    /// Makes a call, once.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn call(&self, call: Call<'_>) -> Result<Answer, Error> {
        let route = self.route(call.operation.service())?;
        let request = request::build(&call)?;
        let _turn = route.turns.acquire().await;
        let key = self.key(route, call.role).await?;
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
        let key = self.key(route, raw.role).await?;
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

    async fn key(&self, route: &Route, role: Option<&str>) -> Result<Key, Error> {
        let own = route.account.keys.current().await;
        let Some(role) = role else { return Ok(own) };
        let name = (own.id.clone(), role.to_owned());
        let is_fresh = |since: &Instant| since.elapsed() < ROLE_KEY_USED_FOR;
        if let Some((key, _)) = self.0.role_keys.lock().await.get(&name).filter(|(_, since)| is_fresh(since)) {
            return Ok(key.clone());
        }
        let since = Instant::now();
        let key = self.assume(&own, role).await.map_err(|error| match error {
            Error::NotConfigured(why) => Error::NotConfigured(format!("`Credentials` needs STS, but {why}")),
            error => Error::Unsent(format!("cannot assume the role {role:.2048}: {error}")),
        })?;
        let mut keys = self.0.role_keys.lock().await;
        keys.retain(|_, (_, since)| is_fresh(since));
        if keys.len() == ROLE_KEYS_MAX {
            keys.pop_first();
        }
        keys.insert(name, (key.clone(), since));
        Ok(key)
    }

    /// The key of the called service assumes the role, since that is the one which the definition's author may use.
    async fn assume(&self, own: &Key, role: &str) -> Result<Key, Error> {
        let route = self.route("sts")?;
        let operation = table::operations("sts").find(|it| it.assumes_role()).expect("the table has AssumeRole");
        let parameters = &json!({ "RoleArn": role, "RoleSessionName": "quorate" });
        let call = Call { operation, parameters, names: Names::Wire, token: None, role: None };
        let request = request::build(&call)?;
        let answer = self.call_with(route, own, &call, request).await?;
        let member = |name: &str| answer.result["Credentials"][name].as_str().map(str::to_owned);
        match (member("AccessKeyId"), member("SecretAccessKey")) {
            (Some(id), Some(secret)) => Ok(Key { id, secret, session_token: member("SessionToken") }),
            _ => Err(Error::Broken("the answer of STS has no key".to_owned())),
        }
    }

    async fn call_with(
        &self,
        route: &Route,
        key: &Key,
        call: &Call<'_>,
        request: Request<Bytes>,
    ) -> Result<Answer, Error> {
        let Call { operation, names, .. } = *call;
        let (service, host_prefix) = (operation.service(), operation.action.host_prefix.as_deref());
        let within = if INVOKING.contains(&service) { INVOCATION_TIMEOUT } else { ANSWER_TIMEOUT };
        let raw = Raw { service, request, within, bytes_max: ANSWER_BYTES_MAX, role: None, host_prefix };
        let response = self.exchange(route, Some(key), raw).await?;
        if response.body().len() <= PARSED_IN_PLACE_BYTES_MAX {
            return answer::read(operation, names, response);
        }
        let parsed = tokio::task::spawn_blocking(move || answer::read(operation, names, response)).await;
        parsed.map_err(|error| Error::Broken(format!("the answer was not read: {error}")))?
    }

    /// Here `host_prefix` has its separator, and `key` is that of the role.
    async fn exchange(&self, route: &Route, key: Option<&Key>, raw: Raw<'_>) -> Result<Response<Bytes>, Error> {
        let Raw { service, mut request, within, bytes_max, host_prefix, .. } = raw;
        let Account { endpoint, region, .. } = &*route.account;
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
        if matches!(endpoint, Endpoint::Public) && (settings.region.is_none() || settings.key.is_none()) {
            return Err("AWS needs `region`, and `credentials_file` or `access_key_id` with `secret_access_key`".into());
        }
        let region = settings.region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        if !is_label(&region) {
            return Err(format!("`region` must be like {DEFAULT_REGION}"));
        }
        let placeholder = || KeySource::Given(Key { id: "test".into(), secret: "test".into(), session_token: None });
        let keys = Keys::new(settings.key.unwrap_or_else(placeholder))?;
        Ok(Self { endpoint, region, keys })
    }
}
