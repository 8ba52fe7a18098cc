//! Named credentials: a table `[workflows.connections.NAME]` stands for the EventBridge connection with that name.
//!
//! | the table has | a request gets |
//! |---------------|----------------|
//! | `username`, `password` | basic authentication |
//! | `token_endpoint` | a bearer token, from OAuth's grant of client credentials (RFC 6749, section 4.4) |
//! | `headers`, `query`, `body` | these, in place of the task's own with the same names |
//!
//! No error of this file quotes a value.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use quorate_frontend::Frontend;
use quorate_node::config::ConnectionConfig;
use quorate_states_language::execution::CallFailure;
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::client::Client;
use super::http_task::is_reserved;
use super::origins::{Origin, Origins};
use super::secrets::Secrets;
use super::{FORM, JSON, form, request};
use crate::tasks::aws::has_role;

/// How long a task waits for a token, also behind other tasks.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a token is used at most, also if its server names no time.
const TOKEN_AGE_MAX: Duration = Duration::from_secs(3600);
const NO_TOKEN: &str = "Events.ConnectionResource.InvalidConnectionState";
/// The errors of RFC 6749, section 5.2. Any other text of a token's server may repeat the secret.
const OAUTH_ERRORS: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

pub(super) struct Credentials {
    name: String,
    pub origins: Origins,
    roles: Vec<String>,
    pub headers: HeaderMap,
    pub query: Map<String, Value>,
    pub body: Map<String, Value>,
    /// All but the token.
    pub secrets: Secrets,
    oauth: Option<OAuth>,
}

struct OAuth {
    endpoint: Uri,
    client: Option<HeaderValue>,
    form: String,
    /// It stays locked while a token is fetched, so that many tasks cause one request.
    token: Mutex<Option<Token>>,
}

struct Token {
    bearer: String,
    used_until: Instant,
}

impl Credentials {
    pub fn new(name: &str, config: &ConnectionConfig) -> Result<Self, String> {
        if config.origins.is_empty() || config.origins.iter().any(|origin| origin == "*") {
            return Err("`origins` must name the servers that may get these credentials".to_owned());
        }
        if config.username.is_none() && config.password.is_some() {
            return Err("`password` needs `username`".to_owned());
        }
        if config.token_endpoint.is_none() && !config.token_parameters.is_empty() {
            return Err("`token_parameters` needs `token_endpoint`".to_owned());
        }
        let mut secrets = secrets_of(config);
        let mut headers = headers_of(config)?;
        let basic = config.username.as_ref().map(|user| {
            let pair = STANDARD.encode(format!("{user}:{}", config.password.as_deref().unwrap_or_default()));
            secrets.add(&pair);
            HeaderValue::try_from(format!("Basic {pair}")).expect("Base64 is visible ASCII")
        });
        let oauth = match (&config.token_endpoint, basic) {
            (Some(endpoint), client) => Some(OAuth::new(endpoint, client, &config.token_parameters)?),
            (None, Some(basic)) => {
                headers.insert(AUTHORIZATION, basic);
                None
            }
            (None, None) => None,
        };
        Ok(Self {
            name: name.to_owned(),
            origins: Origins::new(&config.origins)?,
            roles: config.roles.clone(),
            headers,
            query: object(&config.query),
            body: object(&config.body),
            secrets,
            oauth,
        })
    }

    /// Fails unless a task of this author may send the credentials to this address.
    pub async fn permit(&self, uri: &Uri, frontend: &Frontend, author: Option<&str>) -> Result<(), CallFailure> {
        let table = format!("[workflows.connections.{}] of the node's configuration", self.name);
        if !has_role(frontend, author, &self.roles).await? {
            let cause = format!("the definition's author has none of the `roles` in {table}");
            return Err(CallFailure::new("Events.ConnectionResource.AccessDenied", cause));
        }
        if !self.origins.contains(uri) {
            return Err(CallFailure::new("States.Permissions", format!("{uri} is not among `origins` in {table}")));
        }
        Ok(())
    }

    /// The header `Authorization` with OAuth's token, if this connection has one. `refused` is a header that a server did not accept.
    pub async fn bearer(&self, client: &Client, refused: Option<&str>) -> Result<Option<String>, CallFailure> {
        let Some(oauth) = &self.oauth else { return Ok(None) };
        let bearer = timeout(TOKEN_TIMEOUT, oauth.bearer(client, refused)).await;
        let bearer = bearer.unwrap_or_else(|_| Err("its `token_endpoint` does not answer in time".to_owned()));
        let failure = |why| CallFailure::new(NO_TOKEN, format!("the connection {} has no token: {why}", self.name));
        bearer.map(Some).map_err(failure)
    }
}

impl OAuth {
    fn new(endpoint: &str, client: Option<HeaderValue>, parameters: &BTreeMap<String, String>) -> Result<Self, String> {
        let endpoint = endpoint.parse().ok().filter(|uri| Origin::of(uri).is_some());
        let endpoint = endpoint.ok_or("`token_endpoint` is not like https://login.example/token")?;
        let mut members = object(parameters);
        members.entry("grant_type").or_insert_with(|| "client_credentials".into());
        let form = form::query(&members).map_err(|_| "`token_parameters` is too long")?;
        Ok(Self { endpoint, client, form, token: Mutex::default() })
    }

    async fn bearer(&self, client: &Client, refused: Option<&str>) -> Result<String, String> {
        let mut kept = self.token.lock().await;
        let usable = kept.take().filter(|token| Instant::now() < token.used_until && refused != Some(&token.bearer));
        let token = match usable {
            Some(token) => token,
            None => self.fetch(client).await?,
        };
        Ok(kept.insert(token).bearer.clone())
    }

    async fn fetch(&self, client: &Client) -> Result<Token, String> {
        let mut request = request(Method::POST, self.endpoint.clone(), FORM, self.form.clone());
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static(JSON));
        if let Some(basic) = &self.client {
            request.headers_mut().insert(AUTHORIZATION, basic.clone());
        }
        let asked_at = Instant::now();
        let answer = client.send(request, TOKEN_TIMEOUT, NO_TOKEN).await.map_err(|failure| failure.cause)?;
        let grant: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
        let is_token = |token: &&str| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        let Some(token) = grant["access_token"].as_str().filter(is_token).filter(|_| answer.status().is_success())
        else {
            let error = OAUTH_ERRORS.into_iter().find(|error| grant["error"] == *error).unwrap_or("no `access_token`");
            return Err(format!("its `token_endpoint` answers {} with {error}", answer.status().as_u16()));
        };
        let seconds = grant["expires_in"].as_u64().or_else(|| grant["expires_in"].as_str()?.parse().ok());
        let lifetime = seconds.map_or(TOKEN_AGE_MAX, Duration::from_secs).min(TOKEN_AGE_MAX);
        // The last tenth is left for the requests that are under way.
        Ok(Token { bearer: format!("Bearer {token}"), used_until: asked_at + lifetime * 9 / 10 })
    }
}

/// The `NAME` in `arn:aws:events:REGION:ACCOUNT:connection/NAME/ID`. Any other text is a name itself.
pub(super) fn name_in(arn: &str) -> &str {
    let rest = arn.split_once(":connection/").map_or(arn, |(_, rest)| rest);
    rest.split_once('/').map_or(rest, |(name, _)| name)
}

fn headers_of(config: &ConnectionConfig) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in &config.headers {
        let wrong = || format!("the header `{name}` cannot be sent");
        let name = name.parse::<HeaderName>().ok().filter(|name| !is_reserved(name)).ok_or_else(wrong)?;
        headers.try_insert(name, value.parse().map_err(|_| wrong())?).map_err(|_| wrong())?;
    }
    Ok(headers)
}

fn secrets_of(config: &ConnectionConfig) -> Secrets {
    let mut secrets = Secrets::default();
    let tables = [&config.headers, &config.query, &config.body];
    for (name, value) in tables.into_iter().flatten() {
        let name = name.to_ascii_lowercase();
        let names_a_format = name.starts_with("accept") || name == "content-type" || name.ends_with("version");
        if !names_a_format {
            secrets.add(value);
        }
    }
    // Without a password, the user is the key of the API.
    if let Some(secret) = config.password.as_ref().filter(|password| !password.is_empty()).or(config.username.as_ref())
    {
        secrets.add(secret);
    }
    secrets
}

fn object(table: &BTreeMap<String, String>) -> Map<String, Value> {
    table.iter().map(|(name, text)| (name.clone(), text.as_str().into())).collect()
}
