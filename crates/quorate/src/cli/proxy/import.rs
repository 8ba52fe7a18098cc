//! `quorate proxy import`: translates the configuration of another proxy.

use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use quorate_command_line::{Line, Remote, aside};
use quorate_proxy_import::{Format, Machine, Verdict, import};

/// The arguments of `quorate proxy import`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Examples:
  quorate proxy import /etc/nginx/nginx.conf > proxy.toml
  quorate proxy import Caddyfile > proxy.toml && quorate proxy --config proxy.toml --check
  quorate proxy import lb.conf --from haproxy --output json | jq '.notes[] | select(.verdict != \"without_effect\")'

The comments at the top of the result list each directive that is not translated. If one of them may keep somebody out, the command
fails, and the result does not load until you have removed it from `undecided`.")]
pub struct ImportArgs {
    /// A configuration of nginx or HAProxy, or a Caddyfile. The files that it includes are read too.
    file: PathBuf,
    /// Its format: nginx, haproxy or caddy. Default: as the text suggests.
    #[arg(long, value_name = "FORMAT")]
    from: Option<Format>,
}

/// Runs `quorate proxy import`.
///
/// # Errors
/// When the file cannot be read, or the result does not load as it is. In the second case, the result is printed all the same.
pub fn run(args: &ImportArgs, remote: &Remote) -> anyhow::Result<()> {
    let import = import(&args.file, args.from, &Machine).map_err(|why| anyhow!(why))?;
    remote.output.print(&import, || import.toml.lines().map(Line::from).collect())?;
    let [undecided, unsupported, needless] =
        [Verdict::Undecided, Verdict::NotSupported, Verdict::WithoutEffect].map(|verdict| import.count(verdict));
    aside(&format!(
        "services: {}; directives not supported: {unsupported}, without effect: {needless}, undecided: {undecided}",
        import.services
    ));
    if import.needs_authority {
        aside("no certificate is ordered until you accept the terms of a CA: see the section [proxy] of the result");
    }
    ensure!(import.errors.is_empty(), "the result does not load: {}", import.errors.join("; "));
    ensure!(undecided == 0, "the result does not load until you have decided about the guards in `undecided`");
    Ok(())
}
