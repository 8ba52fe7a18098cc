//! The commands of the proxy. Here are the flags of `quorate proxy`; with a cluster, `quorate_control_plane` runs it.

mod explain;
mod import;
mod overview;
mod proxies;
mod register;
pub mod rollout;
pub mod service;
mod settings;
mod show;
pub mod targets;

use quorate_command_line::Remote;
use quorate_control_plane::daemon::Daemon;
use quorate_proxy::Options;
use quorate_service_catalog::split_address;

/// The flags of `quorate proxy`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate proxy --listen :8080 --to 10.0.0.1:80,10.0.0.2:80
  quorate proxy --listen :5432 --to db-1:5432,db-2:5432 --protocol tcp --policy least-connections
  quorate proxy --config proxy.toml --check
  quorate proxy --config proxy.toml --takeover proxy.sock    run it again to replace the running proxy
  quorate proxy                                              the services of a cluster: see `quorate service --help`
  quorate proxy --acme accept_terms=true                     the same, with certificates from Let's Encrypt for its sites
  quorate proxy --endpoints 10.0.0.1:2379 --admin :9900      so that nodes on other machines get its live figures")]
pub struct ProxyArgs {
    #[command(flatten)]
    options: Options,
    /// With a cluster: where others reach --admin, if that is not an address of this machine.
    #[arg(long, value_name = "HOST:PORT", requires = "admin", conflicts_with = "standalone")]
    #[arg(value_parser = |text: &str| split_address(text).map(|_| text.to_owned()))]
    advertise_admin: Option<String>,
}

/// What `quorate proxy` does instead of running one.
#[derive(clap::Subcommand, Debug)]
pub enum ProxyCommand {
    /// List the proxies of a cluster, with the services that each serves, and its problems.
    #[command(after_help = "Examples:
  quorate proxy list
  quorate proxy list --output json | jq -r '.proxies[] | select(.problems != []) | .host'

A proxy that has died stays in the list for 10 s. One that runs from flags or a file is in no cluster's list.")]
    List,
    /// Say which site, route, rules and targets a request would get. Nothing is sent.
    Explain(Box<explain::ExplainArgs>),
    /// Translate a configuration of nginx, HAProxy or Caddy.
    Import(import::ImportArgs),
}

/// Runs one of them.
pub async fn command(remote: &Remote, command: ProxyCommand) -> anyhow::Result<()> {
    match command {
        ProxyCommand::List => proxies::list(remote).await,
        ProxyCommand::Explain(args) => explain::run(remote, &args).await,
        ProxyCommand::Import(args) => import::run(&args, remote),
    }
}

/// Runs `quorate proxy` until it has drained.
pub async fn proxy(remote: &Remote, args: ProxyArgs) -> anyhow::Result<()> {
    if args.options.is_standalone() {
        return Ok(quorate_proxy::run(args.options).await?);
    }
    let settings = args.options.settings()?;
    Daemon { cluster: remote.cluster(), settings, advertised_admin: args.advertise_admin }.run().await
}
