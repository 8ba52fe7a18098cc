//! `quorate man`: writes a manual page for each command, from the same texts as `--help`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use quorate_node::folder;

/// Writes the manual pages.
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate man ~/.local/share/man/man1     then: man quorate-serve")]
pub struct ManArgs {
    /// The folder for the pages. It is created if needed.
    #[arg(value_parser = folder::named)]
    folder: PathBuf,
}

/// Writes the pages of `program` and of all its commands.
///
/// # Errors
/// When the folder cannot be written.
pub fn run(args: &ManArgs, program: Command) -> anyhow::Result<()> {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let written = fs::create_dir_all(&args.folder).and_then(|()| write_pages(&program, &args.folder));
    written.with_context(|| format!("cannot write to {}", args.folder.display()))
}

fn write_pages(command: &Command, folder: &Path) -> std::io::Result<()> {
    let man = Man::new(command.clone().after_help(None::<&str>)).source(concat!("quorate ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    man.render(&mut page)?;
    if let Some(examples) = command.get_after_help() {
        // `Man` would fill these lines like a paragraph.
        let mut section = Roff::new();
        section.control("SH", ["NOTES"]).control("nf", []).text([roman(examples.to_string())]).control("fi", []);
        section.to_writer(&mut page)?;
    }
    fs::write(folder.join(man.get_filename()), page)?;
    command.get_subcommands().filter(|inner| !inner.is_hide_set()).try_for_each(|inner| write_pages(inner, folder))
}
