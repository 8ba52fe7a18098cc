//! `quorate etcd`, and the program under the name `etcd`: runs a node from etcd's own settings.
//!
//! | file | what |
//! |------|------|
//! | `table` | all flags of etcd 3.4 to 3.7, and what becomes of each |
//! | `given` | reads them from the command line, the variables or the YAML file |
//! | `member` | makes a node's configuration of them |
//!
//! `server/member` then founds, joins or resumes.
//!
//! Rejected: declaring the flags with clap. Go also takes `-name` and `--switch=false`, and a variable or a key of the file is a flag too.

mod given;
mod member;
mod table;

use std::fs::File;

use anyhow::{Context as _, bail};
use quorate_command_line::{log, say};
use quorate_etcd_messages::VERSION;
use quorate_logging::{Format, Level, Settings};
use quorate_server::Server;

use super::serve::launch;
use given::Given;

/// Runs one node with etcd's settings.
#[derive(clap::Args, Debug)]
#[command(after_help = help())]
pub struct EtcdArgs {
    /// etcd's flags.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<String>,
}

fn help() -> String {
    let examples = "Examples:
  quorate etcd                                    one node on localhost:2379, with its data in default.etcd
  quorate etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://db:2379
  quorate etcd --config-file /etc/etcd/etcd.yml   as in etcd, flags and variables are ignored then
  quorate etcd --import etcd.db ...               on all members: the cluster begins with this snapshot of etcd
  ln -s /usr/bin/quorate /usr/local/bin/etcd      under this name, the program is this command

Each flag is also a variable, like ETCD_DATA_DIR, and may begin with `experimental-`.";
    format!("{examples}\n\n{}", table::help())
}

/// Runs the node until it is told to stop, or is removed.
///
/// # Errors
/// When a setting is unknown or refused, the folder has etcd's data, and as for `quorate serve`.
pub fn run(args: &EtcdArgs) -> anyhow::Result<()> {
    let mut given = Given::read(&args.flags, std::env::vars_os())?;
    if given.switch("version")? == Some(true) {
        say!("etcd Version: {}", given.text("etcd-version").unwrap_or(VERSION));
        say!("Quorate Version: {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    given.judge()?;
    let member = member::of(&mut given)?;
    redirect_log(&mut given)?;
    log::start(log_settings(&given)?)?;
    given.log_remarks();
    Server::prepare_member(member)?.map_or(Ok(()), |server| server.run(&launch()))
}

fn log_settings(given: &Given) -> anyhow::Result<Settings> {
    let level = match given.text("log-level").unwrap_or("info") {
        _ if given.switch("debug")? == Some(true) => Level::Debug,
        "dpanic" | "panic" | "fatal" => Level::Error,
        name => {
            let level = Level::ALL.into_iter().find(|level| level.name() == name);
            level.with_context(|| format!("--log-level is `{name}`: write debug, info, warn or error"))?
        }
    };
    let format = match given.text("log-format") {
        None | Some("console") => Format::Text,
        Some("json") => Format::Json,
        Some(other) => bail!("--log-format is `{other}`: write json or console"),
    };
    let slow_request = given.duration("warning-unary-request-duration")?.or(Some(log::SLOW_REQUEST_DEFAULT));
    Ok(Settings { level, format, slow_request })
}

/// The log goes to standard error, so this makes that the target of `--log-outputs`.
fn redirect_log(given: &mut Given) -> anyhow::Result<()> {
    let targets = given.list("log-outputs");
    let is_file = |target: &&String| !["default", "stderr", "stdout", "systemd/journal"].contains(&target.as_str());
    let Some(target) = targets.iter().find(is_file).or(targets.first()) else { return Ok(()) };
    if targets.len() > 1 {
        given.warn(format!("--log-outputs: the log has one target, which is {target}"));
    }
    if is_file(&target) {
        let file = File::options().append(true).create(true).open(target);
        rustix::stdio::dup2_stderr(file.with_context(|| format!("--log-outputs: cannot write {target}"))?)?;
    } else if target == "stdout" {
        rustix::stdio::dup2_stderr(std::io::stdout())?;
    }
    Ok(())
}
