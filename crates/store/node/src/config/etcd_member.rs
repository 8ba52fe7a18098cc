//! What a node tells etcd's clients about itself: its version, its name and its URLs.

use quorate_control::swami::{ADDRESS_BYTES_MAX, CLIENT_URLS_LEN_MAX, Description};
use quorate_etcd_messages::{VERSION, series};

use super::Config;

/// The series of etcd whose API the node speaks.
const SERIES: [&str; 4] = ["3.4", "3.5", "3.6", "3.7"];

impl Config {
    /// The version of etcd that clients are told.
    #[must_use]
    pub fn etcd_version(&self) -> &str {
        self.etcd_version.as_deref().unwrap_or(VERSION)
    }

    /// This node's entry in etcd's list of members, as far as it differs from the default.
    #[must_use]
    pub fn description(&self) -> Description {
        Description { name: self.me().name.clone(), client_urls: self.advertise_client_urls.clone() }
    }

    pub(super) fn check_etcd_member(&self) -> Result<(), String> {
        let version = self.etcd_version();
        let patch = version.rsplit('.').next().unwrap_or_default();
        if !SERIES.contains(&series(version)) || !patch.parse::<u16>().is_ok_and(|number| number.to_string() == patch) {
            return Err(format!(
                "`etcd_version` is `{version}`: write a version like 3.5.24, of 3.4 to {}",
                series(VERSION)
            ));
        }
        if !self.advertise_client_urls.is_empty() && !self.description().fits() {
            return Err(format!(
                "a node advertises at most {CLIENT_URLS_LEN_MAX} URLs, and each of them and its name have at most {ADDRESS_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }
}
