//! Orders and renews the certificates of the proxy with ACME.
//!
//! All that is known about the certificate of a service is one **record**, in a folder or in a key of a cluster. Every proxy follows the
//! records, and answers the challenges and serves the certificates that it finds there. When an order is due, one proxy takes a lock, and
//! writes each result to the record before the next step depends on it. So whichever proxy has the lock next continues the same order.
//!
//! | module       | does                                                                      |
//! |--------------|---------------------------------------------------------------------------|
//! | `keeper`     | serves the certificate of one service, and takes a turn when that is due  |
//! | `order`      | one attempt: order, challenges, certificate                               |
//! | `advice`     | asks the CA when to renew                                                 |
//! | `account`    | the account that all services share at a CA                               |
//! | `pace`       | keeps that account's orders within the CA's limits                        |
//! | `dns`        | runs the operator's program for DNS-01                                    |
//! | `live`       | what handshakes and reports read of one certificate                       |
//! | `records`    | this proxy's copy of all records; `challenges` has their open challenges  |
//! | `plan`       | what is ordered next, and when                                            |
//! | `record`     | what is stored                                                            |
//! | `authority`  | HTTPS to the CA                                                           |
//! | `store`      | what a place for records has to do; `folder` is that of a single proxy    |
//!
//! Source: RFC 8555.

mod account;
mod advice;
mod authority;
mod challenges;
mod dns;
mod folder;
mod keeper;
mod live;
mod order;
mod pace;
mod plan;
mod record;
mod records;
mod stop;
mod store;

pub use account::Accounts;
pub use authority::check_files;
pub use challenges::Challenges;
pub use folder::Folder;
pub use keeper::Keeper;
pub use live::LiveCertificate;
pub use records::Records;
pub use store::{RecordStore, Store, Turn};
