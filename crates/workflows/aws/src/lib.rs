//! Calls any action of AWS's services, as Step Functions does for `aws-sdk:SERVICE:ACTION`.
//!
//! All services speak one of five protocols, and botocore's models say where each parameter goes. So one interpreter of a table serves all.
//!
//! | file | what |
//! |------|------|
//! | `table` | services, actions and the shapes of their members |
//! | `datum` | parameters, checked against their shapes |
//! | `request`, `body`, `s3`, `token` | the HTTP request for them |
//! | `client`, `endpoint`, `keys`, `pool` | where it goes, who signs it, and the connection |
//! | `issuers`, `temporary` | keys from the instance, the container or a web identity; their renewal |
//! | `answer`, `error`, `xml` | the result or the refusal |
//! | `mocked` | whether a made-up result could be the real one |
//!
//! A call is made once. The workflow decides about a repetition, and [`Error`] tells it whether the request may have had an effect.
//! Only the settings choose the host: no parameter does, and redirects are not followed.
//!
//! Rejected: AWS's SDK, which has a crate for each service and would multiply the time of a build.
//! Source: the protocols in Smithy's specification, and botocore; see `table/NOTICE`.

mod answer;
mod body;
mod client;
mod datum;
mod endpoint;
mod error;
pub mod fuzz;
mod issuers;
mod keys;
mod mocked;
mod pool;
mod request;
mod s3;
mod table;
mod temporary;
#[cfg(test)]
mod tests;
mod timestamp;
mod token;
mod xml;

pub use answer::{Answer, metadata};
pub use client::{Aws, Behalf, Call, Raw, Settings};
pub use error::{Error, Refusal};
pub use issuers::{Issuer, Token};
pub use keys::{Key, KeySource};
pub use mocked::Required;
pub use table::{Operation, Unknown, find, nearest, unpack};

/// How a call spells its values. Parameters may have their names in any case.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Names {
    /// As in `aws-sdk:` tasks: names like `DbInstanceArn`, times as ISO 8601, and bytes as their text.
    Sdk,
    /// As in the service's model: names like `DBInstanceArn` or `taskArn`, times in milliseconds, and bytes in base64 unless they are the body.
    Wire,
    /// Like [`Names::Wire`], with a capital at the start of each name.
    Pascal,
}
