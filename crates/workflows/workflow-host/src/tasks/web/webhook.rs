//! Posts a status event to the webhook of the settings.

use std::time::Duration;

use http::{Method, Uri};
use quorate_node::config::StatusEventsConfig;
use tokio::time::timeout;

use super::credentials::Credentials;
use super::http_task::SOCKET;
use super::origins::Origin;
use super::{JSON, Web, request};

/// How long the webhook may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

impl Web {
    pub fn check_webhook(&self, config: &StatusEventsConfig) -> Result<(), String> {
        config.webhook.as_ref().map_or(Ok(()), |_| self.webhook(config).map(drop))
    }

    /// The address of the webhook, and its credentials. No error has the address, whose path may be a secret.
    fn webhook(&self, config: &StatusEventsConfig) -> Result<(Uri, Option<&Credentials>), String> {
        let url = config.webhook.as_deref().unwrap_or_default().parse().ok().filter(|url| Origin::of(url).is_some());
        let url = url.ok_or("`webhook` is like https://hooks.example/workflows")?;
        let Some(name) = &config.connection else { return Ok((url, None)) };
        let credentials =
            self.connections.get(name).ok_or_else(|| format!("there is no table [workflows.connections.{name}]"))?;
        if !credentials.origins.contains(&url) || !credentials.query.is_empty() || !credentials.body.is_empty() {
            return Err(format!(
                "[workflows.connections.{name}] must have the webhook in its `origins`, and no `query` or `body`"
            ));
        }
        Ok((url, Some(credentials)))
    }

    /// Succeeds if the webhook answers with 2xx.
    pub async fn post_event(&self, config: &StatusEventsConfig, id: &str, event: String) -> Result<(), String> {
        let (url, credentials) = self.webhook(config)?;
        let mut request = request(Method::POST, url, JSON, event);
        request.headers_mut().extend(id.parse().ok().map(|id| (http::HeaderName::from_static("idempotency-key"), id)));
        let sending = async {
            let Some(credentials) = credentials else { return self.client.send(request, ANSWER_TIMEOUT, SOCKET).await };
            for (name, value) in &credentials.headers {
                request.headers_mut().insert(name, value.clone());
            }
            self.send_with_token(request, credentials, &mut credentials.secrets.clone()).await
        };
        let late = |_| format!("the webhook does not answer within {} s", ANSWER_TIMEOUT.as_secs());
        match timeout(ANSWER_TIMEOUT, sending).await.map_err(late)?.map_err(|failure| failure.cause)?.status() {
            status if status.is_success() => Ok(()),
            status => Err(format!("the webhook answers {status}")),
        }
    }
}
