//! Checks of permissions. The gateway that a client asks checks the request against its node's copy of the users and roles (`auth`).
//! What it forwards on the port for nodes is trusted there, so no keyspace needs the table.
//!
//! | file | what |
//! |------|------|
//! | `gate`, `leased` | the check of one request, for all APIs; the keys of its leases |
//! | `demand` | what a request takes of the rates and quotas |
//! | `lease_contents` | the keys and the locks of leases, from all keyspaces |
//! | `users` | changes of users and roles |
//! | `reset` | a new password for root, through a node's data folder |

mod demand;
mod gate;
mod lease_contents;
mod leased;
mod reset;
mod users;

pub use gate::{Gate, TERM_MS_MIN};
pub use lease_contents::LeaseKeys;
pub use reset::reset_root_password;
pub use users::Users;
