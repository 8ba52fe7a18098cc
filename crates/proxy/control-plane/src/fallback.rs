//! The versions of services that a proxy serves in place of newer ones that it refuses, so that a restart does not take them away.
//!
//! A fallback stands in only for the revision that was refused. Rejected: falling back to whatever the state folder has. It may be
//! months old, or of an earlier cluster at these addresses.

use std::collections::BTreeMap;

use quorate_proxy::Table;
use quorate_service_catalog::{Problem, Service};
use serde::{Deserialize, Serialize};

/// By the name of the service.
pub(crate) type Fallbacks = BTreeMap<String, Fallback>;

#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub(crate) struct Fallback {
    /// Of the settings that are not in force.
    pub refused_revision: u64,
    pub service: Service,
}

/// What `table` has of the services with a problem. `revisions` are those of their settings.
pub(crate) fn in_force<'p>(
    table: &Table,
    problems: impl Iterator<Item = &'p Problem>,
    revisions: &BTreeMap<String, u64>,
) -> Fallbacks {
    let fallback = |name: &String| {
        let (refused_revision, service) = (*revisions.get(name)?, table.services.get(name)?.service.clone());
        Some((name.clone(), Fallback { refused_revision, service }))
    };
    problems.filter_map(|problem| fallback(&problem.service)).collect()
}
