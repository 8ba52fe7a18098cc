//! `--endpoints` and `QUORATE_ENDPOINTS`: the nodes that a command asks. All commands read them here.

use std::ops::Deref;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use quorate_client::endpoint::{DEFAULT_ENDPOINTS, ENDPOINTS_VARIABLE, endpoints};
use quorate_cluster_client::Credentials;

use super::CredentialArgs;

const ETCDCTL_VARIABLE: &str = "ETCDCTL_ENDPOINTS";

/// Addresses of nodes, each as `host:port` or with `https://` before it, and the credentials for them. There is at least one address.
#[derive(Clone, Debug)]
pub struct Endpoints {
    addresses: Vec<String>,
    /// The certificates and the password.
    pub credentials: Credentials,
    /// Whether the user has named the nodes, with the flag or the variable.
    pub is_named: bool,
}

/// The addresses as the user writes them.
#[derive(Args)]
struct RawEndpoints {
    /// Addresses of nodes, with commas between; the first that answers is asked. Without this and its variable, `ETCDCTL_ENDPOINTS` counts.
    #[arg(
        long,
        env = ENDPOINTS_VARIABLE,
        global = true,
        default_value = DEFAULT_ENDPOINTS
    )]
    endpoints: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
}

impl Endpoints {
    /// The same credentials for one node.
    pub fn only(&self, address: &str) -> Self {
        self.others(vec![address.to_owned()])
    }

    /// The same credentials for other nodes.
    pub fn others(&self, addresses: Vec<String>) -> Self {
        Self { addresses, ..self.clone() }
    }
}

impl Deref for Endpoints {
    type Target = [String];

    fn deref(&self) -> &[String] {
        &self.addresses
    }
}

impl FromArgMatches for Endpoints {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut raw = RawEndpoints::from_arg_matches(matches)?;
        let mut is_named = matches.value_source("endpoints") != Some(ValueSource::DefaultValue);
        // etcdctl's user and certificates count, so its cluster must, too.
        if let Some(named) = std::env::var(ETCDCTL_VARIABLE).ok().filter(|named| !is_named && !named.trim().is_empty())
        {
            (raw.endpoints, is_named) = (vec![named], true);
        }
        let addresses = endpoints(&raw.endpoints);
        if addresses.is_empty() {
            let why = "no node is named: say --endpoints 127.0.0.1:2379, or leave it and QUORATE_ENDPOINTS out";
            return Err(clap::Error::raw(ErrorKind::ValueValidation, why));
        }
        let credentials = raw.credentials.read(&raw.endpoints);
        let credentials = credentials.map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, why))?;
        Ok(Self { addresses, credentials, is_named })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Endpoints {
    fn augment_args(command: Command) -> Command {
        RawEndpoints::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        RawEndpoints::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestArgs {
        #[command(flatten)]
        endpoints: Endpoints,
    }

    #[test]
    fn endpoints_may_have_spaces_and_schemes_and_be_said_one_by_one() {
        let found = |arguments: &[&str]| {
            let parsed = TestArgs::try_parse_from([&["quorate"], arguments].concat());
            parsed.map(|parsed| parsed.endpoints.join(" ")).map_err(|error| error.to_string())
        };
        assert_eq!(found(&["--endpoints", " a:1, HTTP://b:2/,"]).as_deref(), Ok("a:1 b:2"));
        assert_eq!(found(&["--endpoints", "http://[::1]:1", "--endpoints=c:3"]).as_deref(), Ok("[::1]:1 c:3"));
        let refused = found(&["--endpoints", " , "]).expect_err("there is none");
        assert!(refused.contains("no node is named"), "{refused}");
    }
}
