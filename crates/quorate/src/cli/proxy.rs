//! `quorate proxy`: the load balancer.

/// The flags of `quorate proxy`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate proxy --listen :8080 --to 10.0.0.1:80,10.0.0.2:80
  quorate proxy --listen :5432 --to db-1:5432,db-2:5432 --protocol tcp --policy least-connections
  quorate proxy --config proxy.toml --check
  quorate proxy --config proxy.toml --takeover proxy.sock    run it again to replace the running proxy")]
pub struct ProxyArgs {
    #[command(flatten)]
    options: quorate_proxy::Options,
}

/// Runs a proxy until it has drained.
///
/// # Errors
/// When it cannot start.
pub async fn run(args: ProxyArgs) -> anyhow::Result<()> {
    Ok(quorate_proxy::run(args.options).await?)
}
