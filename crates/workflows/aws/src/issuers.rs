//! Gets a temporary key from the place where the node runs. Only the settings turn one of these on; its variables are those of AWS's SDKs.
//!
//! | issuer | variables |
//! |--------|-----------|
//! | the instance, by the second version of its metadata service | `AWS_EC2_METADATA_SERVICE_ENDPOINT` |
//! | the container, on ECS and with the pod identities of EKS | `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` or `…_FULL_URI`; `AWS_CONTAINER_AUTHORIZATION_TOKEN` or `…_TOKEN_FILE` |
//! | STS, for a web identity | `AWS_ROLE_ARN`, `AWS_WEB_IDENTITY_TOKEN_FILE`, `AWS_ROLE_SESSION_NAME` |
//!
//! A file with a token is read for each key, since its owner replaces it.
//!
//! Source: "Standardized credential providers", in the reference guide of AWS's SDKs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::{Method, Request, Response};
use quorate_sigv4::encode;
use serde_json::Value;
use tokio::time::timeout;

use crate::endpoint::{Endpoint, Origin};
use crate::pool::Pool;
use crate::temporary::Issued;
use crate::timestamp::Timestamp;
use crate::xml::Element;
use crate::{Key, Refusal};

const METADATA_SERVICE: &str = "http://169.254.169.254";
const ECS_AGENT: &str = "http://169.254.170.2";
const ROLES_PATH: &str = "/latest/meta-data/iam/security-credentials/";
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest answer, and the longest file with a token.
pub(crate) const BYTES_MAX: usize = 64 << 10;

/// The issuer of the node's key.
#[derive(Clone, Debug)]
pub enum Issuer {
    /// The metadata service at this URL.
    Instance(String),
    /// The agent of a container.
    Container {
        /// Where it has the key.
        url: String,
        /// The header `Authorization`.
        token: Option<Token>,
    },
    /// STS.
    WebIdentity {
        /// The role that is assumed.
        role_arn: String,
        /// The file with the token of the identity.
        token_file: PathBuf,
        /// Shows in AWS's logs.
        session: String,
    },
}

/// A secret, or the file that has it.
#[derive(Clone)]
pub enum Token {
    /// The secret.
    Given(String),
    /// The file.
    File(PathBuf),
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

impl Issuer {
    /// The issuer with this name in the settings.
    ///
    /// # Errors
    /// When there is none, or a variable that it needs is not set.
    pub fn named(name: &str) -> Result<Self, String> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let required = |needed: &str| {
            variable(needed).ok_or_else(|| format!("`credentials = \"{name}\"` needs the variable {needed}"))
        };
        Ok(match name {
            "instance" => {
                Self::Instance(variable("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or(METADATA_SERVICE.into()))
            }
            "container" => {
                let url = match variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
                    Some(path) => format!("{ECS_AGENT}{path}"),
                    None => required("AWS_CONTAINER_CREDENTIALS_FULL_URI").map_err(|why| why + " or …_RELATIVE_URI")?,
                };
                let file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(|path| Token::File(path.into()));
                Self::Container {
                    url,
                    token: file.or_else(|| variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Token::Given)),
                }
            }
            "web_identity" => Self::WebIdentity {
                role_arn: required("AWS_ROLE_ARN")?,
                token_file: required("AWS_WEB_IDENTITY_TOKEN_FILE")?.into(),
                session: variable("AWS_ROLE_SESSION_NAME").unwrap_or("quorate".into()),
            },
            _ => return Err("`credentials` is \"instance\", \"container\" or \"web_identity\"".to_owned()),
        })
    }

    /// Asks for a key. `to_sts` sends a request without a signature. The error is the reason.
    pub(crate) async fn issue<F: Future<Output = Result<Response<Bytes>, String>>>(
        &self,
        pool: &Pool,
        to_sts: impl FnOnce(Request<Bytes>) -> F,
    ) -> Result<Issued, String> {
        match self {
            Self::Instance(url) => {
                let url = url.trim_end_matches('/');
                let lasting = Some(("x-aws-ec2-metadata-token-ttl-seconds", "60"));
                let token = ask(pool, Method::PUT, url, "/latest/api/token", lasting).await?;
                let token = Some(("x-aws-ec2-metadata-token", token.trim()));
                let roles = ask(pool, Method::GET, url, ROLES_PATH, token).await?;
                let role = roles.lines().next().ok_or("the instance has no role")?;
                key_in_json(&ask(pool, Method::GET, url, &format!("{ROLES_PATH}{}", role.trim()), token).await?)
            }
            Self::Container { url, token } => {
                let token = match token {
                    Some(Token::File(path)) => Some(read_token(path).await?),
                    Some(Token::Given(token)) => Some(token.clone()),
                    None => None,
                };
                let last_slash = if url.ends_with('/') { "/" } else { "" };
                key_in_json(
                    &ask(pool, Method::GET, url, last_slash, token.as_deref().map(|token| ("authorization", token)))
                        .await?,
                )
            }
            Self::WebIdentity { role_arn, token_file, session } => {
                let [role, session, token] =
                    [role_arn, session, &read_token(token_file).await?].map(|text| encode(text.as_bytes()));
                let form = format!(
                    "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={role}&RoleSessionName={session}&WebIdentityToken={token}"
                );
                let request =
                    Request::post("/").header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.into());
                key_in_xml(&to_sts(request.expect("it has only constant parts")).await?)
            }
        }
    }
}

/// Returns the body of a successful answer.
async fn ask(
    pool: &Pool,
    method: Method,
    url: &str,
    path: &str,
    header: Option<(&str, &str)>,
) -> Result<String, String> {
    let Ok(Endpoint::Url { origin, base_path }) = Endpoint::parse(url) else {
        return Err("the address in its variable is not like http://127.0.0.1:8080/key".to_owned());
    };
    let path = Some(format!("{base_path}{path}")).filter(|path| !path.is_empty()).unwrap_or("/".into());
    let mut request = Request::builder().method(&method).uri(path).header(HOST, &origin.authority);
    if method == Method::PUT {
        request = request.header(CONTENT_LENGTH, 0);
    }
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    let request = request.body(Bytes::new()).map_err(|error| error.to_string())?;
    let silent = |_| format!("{} does not answer within {} s", origin.address, ANSWER_TIMEOUT.as_secs());
    let answer = timeout(ANSWER_TIMEOUT, fetch(pool, &origin, request)).await.map_err(silent)??;
    if !answer.status().is_success() {
        return Err(format!("{} answers {}", origin.address, answer.status()));
    }
    Ok(String::from_utf8_lossy(answer.body()).into_owned())
}

async fn fetch(pool: &Pool, origin: &Origin, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
    let mut connection = pool.take(origin).await.map_err(|error| error.to_string())?;
    connection.fetch(request, BYTES_MAX).await.map_err(|error| error.to_string())
}

async fn read_token(path: &Path) -> Result<String, String> {
    let owned = path.to_owned();
    let read = tokio::task::spawn_blocking(move || {
        quorate_text_file::read(&owned, BYTES_MAX).map_err(|error| error.to_string())
    });
    let text = read.await.unwrap_or_else(|error| Err(error.to_string()));
    text.map(|text| text.trim().to_owned()).map_err(|why| format!("cannot read {}: {why}", path.display()))
}

fn key_in_json(text: &str) -> Result<Issued, String> {
    let answer: Value = serde_json::from_str(text).unwrap_or_default();
    issued(["AccessKeyId", "SecretAccessKey", "Token", "Expiration"].map(|name| answer[name].as_str()))
}

fn key_in_xml(answer: &Response<Bytes>) -> Result<Issued, String> {
    if !answer.status().is_success() {
        let Refusal { code, message, .. } = Refusal::of(answer);
        return Err(format!("STS answers {code}: {message}"));
    }
    let root = Element::parse(answer.body())?;
    issued(
        ["AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration"].map(|name| Some(root.find(name)?.text.trim())),
    )
}

fn issued([id, secret, token, expiration]: [Option<&str>; 4]) -> Result<Issued, String> {
    let (id, secret) = id.zip(secret).ok_or("the answer has no key")?;
    let key = Key { id: id.to_owned(), secret: secret.to_owned(), session_token: token.map(str::to_owned) };
    Ok((key, expiration.and_then(Timestamp::parse).map(Timestamp::milliseconds)))
}
