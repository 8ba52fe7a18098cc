//! Ties a request to a target, by the proxy's own cookie or by the hash of a part of the request.
//!
//! The cookie holds the target's key, a hash of its address. So it needs no table, and every proxy reads it, also after a restart.
//!
//! Rejected: a table of clients and their targets, as in HAProxy's stick tables. Proxies would have to share it and keep it over restarts.

use http::HeaderMap;
use quorate_service_catalog::{Affinity, Key, Policy, Service};

use super::headers;
use crate::Served;
use crate::backend::{LiveTarget, Tie, Wish, hash};

/// Adds to `wish` what the request says about its target. `value_of` gives a part of the request.
pub(super) fn tie<'a>(
    wish: &mut Wish,
    served: &Served,
    fields: &HeaderMap,
    value_of: impl Fn(&Key) -> Option<&'a [u8]>,
) {
    let service = &served.service;
    if let Some(name) = own_cookie(service) {
        let key =
            headers::cookie(fields, name).and_then(|value| u64::from_str_radix(str::from_utf8(value).ok()?, 16).ok());
        // The first requests of a client can come at once. Where the policy can keep them together, no load parts them.
        wish.tie = key.map_or(if service.policy == Policy::Hash { Tie::Hash } else { Tie::None }, Tie::Target);
        return;
    }
    let key = if let Some(Affinity::Hash(key)) = &service.affinity { Some(key) } else { service.hash_by.as_ref() };
    if let Some(value) = key.and_then(value_of).filter(|value| !value.is_empty()) {
        (wish.tie, wish.hash) = (Tie::Hash, hash(value));
        if service.sticky.is_none() {
            wish.group = served.backend.group(Some(wish.hash));
        }
    }
}

/// The name and the value of the cookie to set, unless the client's cookie names `target` already.
pub(super) fn cookie<'a>(service: &'a Service, tie: Tie, target: &LiveTarget) -> Option<(&'a str, String)> {
    let name = own_cookie(service).filter(|_| tie != Tie::Target(target.key))?;
    Some((name, format!("{:016x}", target.key)))
}

/// The cookie that the proxy sets. One that `hash_by` names is the application's, which must not be overwritten.
fn own_cookie(service: &Service) -> Option<&str> {
    match (&service.affinity, &service.hash_by) {
        (Some(Affinity::Cookie(name)), Some(Key::Cookie(hashed))) if name == hashed => None,
        (Some(Affinity::Cookie(name)), _) => Some(name),
        _ => None,
    }
}
