//! Breaks a real cluster under load and judges everything that its clients saw.
//!
//! | file      | what                                                                                |
//! |-----------|-------------------------------------------------------------------------------------|
//! | `kill`    | kills a random node, starts it again, waits until it serves; many times               |
//! | `load`    | starts clients and watchers, and ends them                                              |
//! | `client`  | sends one request at a time, and records its times and its answer                       |
//! | `etcdctl` | the same, by etcd's own client                                                          |
//! | `watcher` | receives every change from the first one on, across reconnects                          |
//! | `history` | what clients and watchers recorded                                                  |
//! | `judge`   | whether a correct store could have produced the history                             |
//! | `promise` | judges histories of other programs, each by what its store guarantees                   |
//!
//! `kill` starts and kills nodes with commands from its arguments, in which `{node}` is the node's index. So the same run can test real
//! etcd, which shows that the judge accepts a correct store. The judge's own tests show that it refuses incorrect ones.

mod client;
mod etcdctl;
mod history;
mod judge;
mod kill;
mod load;
mod promise;
mod watcher;

use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};

/// Breaks a real cluster under load and judges everything that its clients saw.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Kill and restart nodes of Quorate or etcd with the given commands.
    Kill(kill::KillArgs),
    /// Judge histories that other programs recorded.
    Judge(promise::JudgeArgs),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("no runtime");
    let outcome = runtime.and_then(|runtime| {
        runtime.block_on(async {
            match cli.command {
                Command::Kill(args) => kill::run(args).await,
                Command::Judge(args) => promise::run(&args),
            }
        })
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::FAILURE
        }
    }
}
