//! A rule that sends some of a service's requests to the targets of another service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::address::is_host_name;
use crate::check_name;
use crate::text::{is_default, is_token};

/// A route matches if all of its conditions hold. The first route that matches wins.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The host without its port, in any case: `example.com`, or `*.example.com` for the names below it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host: Option<String>,
    /// A prefix of whole segments: `/api` matches `/api` and `/api/users`, but not `/apis`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path: Option<String>,
    /// Headers, in any case, with the exact values that they must have.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    /// The service whose targets receive the request. Its own routes are not followed.
    pub to: String,
}

impl Route {
    pub(crate) fn check(&self) -> Result<(), String> {
        if let Some(host) = &self.host
            && !is_host_name(host.strip_prefix("*.").unwrap_or(host))
        {
            return Err(format!("{host:?} is not a host: write example.com or *.example.com, without a port"));
        }
        let is_in_path = |byte: u8| byte.is_ascii_graphic() && !b"?#*".contains(&byte);
        if let Some(path) = &self.path
            && !(path.starts_with('/') && path.bytes().all(is_in_path))
        {
            return Err(format!(
                "{path:?} is not the start of a path: write it like /api, without * or a query, and percent-encoded"
            ));
        }
        if let Some((name, _)) =
            self.headers.iter().find(|(name, value)| !is_token(name) || value.contains(char::is_control))
        {
            return Err(format!("no request can have the header {name:?} with this value: remove the odd characters"));
        }
        check_name(&self.to)
    }
}
