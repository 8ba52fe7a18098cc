//! What a balanced service is: its listeners, routes and targets.
//!
//! The same types are a section of `proxy.toml`, the JSON of `/v1/services`, and the values of the cluster's keys. They are plain data
//! without I/O. Reading refuses unknown keys, so that a misspelt key is noticed, and writing leaves out what has its default.
//!
//! The layers of rooms, highest first:
//!
//! ```text
//! change live file experiment
//! removal report
//! stored
//! (catalog claims service site effect route rules sni  # one unit: a service holds the others, and each checks itself against that service
//!  target affinity election health tls acme settings)
//! balancing key timeouts
//! address
//! pattern text
//! ```

mod acme;
mod address;
mod affinity;
mod balancing;
mod catalog;
pub mod change;
mod claims;
pub mod effect;
pub mod election;
pub mod experiment;
mod file;
mod health;
mod key;
pub mod live;
pub mod pattern;
mod removal;
pub mod report;
mod route;
pub mod rules;
mod service;
mod settings;
mod site;
mod sni;
pub mod stored;
mod target;
mod text;
mod timeouts;
mod tls;

pub use acme::{Acme, AcmeSettings, CertificateReport, Challenge, ExternalAccount};
pub use address::{ListenAddress, Network, check_target_address, socket_path, split_address};
pub use affinity::Affinity;
pub use balancing::{Outliers, Policy, Queue};
pub use catalog::{Catalog, Problem, SERVICES_MAX, check_name};
pub use claims::Claims;
pub use file::{FILE_BYTES_MAX, File, FileError};
pub use health::{Agent, Health, HealthKind};
pub use key::Key;
pub use route::Route;
pub use rules::Rules;
pub use service::{Backups, Protocol, ProxyProtocol, Retries, SameSite, Service, TARGETS_MAX, TargetProtocol};
pub use settings::ProxySettings;
pub use site::{Hosts, Layer};
pub use target::{DEFAULT_GROUP, Target, TargetSettings, WEIGHT_MAX};
pub use timeouts::Timeouts;
pub use tls::{Certificate, ClientCertificates, TargetTls, Tls};
