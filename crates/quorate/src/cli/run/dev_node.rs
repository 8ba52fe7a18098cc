//! The hidden command with which `quorate dev` starts each of its nodes.

use quorate_dev::LineArgs;

use super::serve::{self, ServeArgs};

/// The flags of a node that `dev` starts.
#[derive(clap::Args, Debug)]
pub struct DevNodeArgs {
    #[command(flatten)]
    line: LineArgs,
    #[command(flatten)]
    serve: ServeArgs,
}

/// Runs a node as `quorate serve` does, under the conditions that `dev` sets.
///
/// # Errors
/// As for `quorate serve`, and when `dev` has not started this process.
pub fn run(args: &DevNodeArgs) -> anyhow::Result<()> {
    quorate_dev::attach_node(&args.line)?;
    serve::run(&args.serve)
}
