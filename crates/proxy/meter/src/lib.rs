//! Live figures of services: what all proxies have counted between their reports. Nodes and the command line both use this.
//!
//! | module     | does                                                                           |
//! |------------|--------------------------------------------------------------------------------|
//! | `proxies`  | which proxies run, by their keys                                               |
//! | `sample`   | asks each of them for its report, and trusts neither its address nor its answer |
//! | `meter`    | subtracts each [`Sample`] from the next, and adds up experiments               |
//! | `overview` | what a [`Meter`] shows of one service, with the verdict                        |
//! | `summary`  | what it shows of each service in a list                                        |

mod meter;
mod overview;
mod proxies;
mod sample;
mod summary;

pub use meter::Meter;
pub use overview::{CertificateLine, Experiment, Figures, GroupLine, Overview, ProxyLine, TargetLine};
pub use proxies::{PROXIES_MAX, Proxies, ProxyList, ProxyRow, host, named, registered};
pub use sample::{Limits, ReportList, Reports, Sample, Subject};
pub use summary::Summary;
