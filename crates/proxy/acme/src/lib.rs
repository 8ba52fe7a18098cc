//! Orders and renews the certificates of the proxy with ACME.
//!
//! All that is known about the certificate of a service is one **record**, in a folder or in a key of a cluster. Every proxy follows the
//! record, and answers the challenges and serves the certificate that it finds there. When an order is due, one proxy takes a lock, and
//! writes each result to the record before the next step depends on it. So whichever proxy has the lock next continues the same order.
//!
//! | module      | does                                                                      |
//! |-------------|---------------------------------------------------------------------------|
//! | `keeper`    | follows the record of one service, and orders when that is due            |
//! | `order`     | one attempt: account, order, challenges, certificate                      |
//! | `live`      | what handshakes, requests and reports read                                |
//! | `record`    | what is stored, and when the next order is due                            |
//! | `authority` | HTTPS to the CA                                                           |
//! | `store`     | what a place for records has to do; `folder` is that of a single proxy    |
//!
//! Source: RFC 8555.

mod authority;
mod folder;
mod keeper;
mod live;
mod order;
mod record;
mod store;

pub use authority::check_files;
pub use folder::Folder;
pub use keeper::Keeper;
pub use live::LiveCertificate;
pub use store::{OnChange, RecordStore, Store, Turn};
