//! Flags before the command: `quorate --endpoints db:2379 get motto` is read as `quorate get --endpoints db:2379 motto`.
//!
//! Rejected: clap's global flags at the top. Every command would take them, also `serve` and `check`, where they have no effect.
//! A flag that is moved is refused by a command that does not have it.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Args, Command};
use quorate_command_line::Remote;

/// Adds the flags that may come first to `program`, so that its help, its manual page and completion know them.
pub fn declared(program: Command) -> Command {
    let shared = Remote::augment_args(Command::new("shared"));
    // Variables and defaults are left to the command, which may have none of these flags.
    let flag = |flag: &Arg| {
        let flag = flag.clone().global(false).env(None).default_value(None);
        if flag.get_action().takes_values() { flag.hide_possible_values(true) } else { flag }
    };
    program.args(shared.get_arguments().map(flag))
}

/// Moves the flags at the start of `words` behind the names of the command and its subcommands. The first word is the program.
/// If a flag is given in both places, the one after the command counts, so that it can override that of a shell's alias.
pub fn moved(program: &Command, words: &[OsString]) -> Vec<OsString> {
    let Some((name, mut rest)) = words.split_first() else { return Vec::new() };
    let mut leading = Vec::new();
    while let Some(flag) = rest.first().and_then(|word| flag_of(program, word)) {
        let word = rest[0].as_encoded_bytes();
        let is_joined = word.contains(&b'=') || !word.starts_with(b"--") && word.len() > "-o".len();
        let has_its_value = flag.is_require_equals_set() || is_joined;
        let length = if has_its_value { 1 } else { 2 };
        let Some((given, after)) = rest.split_at_checked(length) else { return words.to_vec() };
        leading.push((flag, given));
        rest = after;
    }

    // Behind `lock` alone would be too early: after a flag, `list` is the name of a lock.
    let (mut command, mut depth) = (program, 0);
    while let Some(inner) = rest.get(depth).and_then(|word| command.find_subcommand(word)) {
        command = inner;
        depth += 1;
    }
    let (names, arguments) = rest.split_at(depth);

    let own = arguments.iter().take_while(|word| *word != "--");
    let own: Vec<_> = own.filter_map(|word| flag_of(program, word)).collect();
    leading.retain(|(flag, _)| !own.contains(flag));
    let leading = leading.into_iter().flat_map(|(_, given)| given);
    [name].into_iter().chain(names).chain(leading).chain(arguments).cloned().collect()
}

/// The flag of `program` that a word such as `--output`, `--output=json` or `-o` names.
fn flag_of<'p>(program: &'p Command, word: &OsStr) -> Option<&'p Arg> {
    let word = word.to_string_lossy();
    let Some(long) = word.strip_prefix("--") else {
        let short = word.strip_prefix('-')?.chars().next()?;
        let is_named = |flag: &&Arg| {
            flag.get_short().into_iter().chain(flag.get_all_short_aliases().unwrap_or_default()).any(|it| it == short)
        };
        return program.get_arguments().find(is_named);
    };
    let long = long.split('=').next()?;
    let is_named =
        |flag: &&Arg| flag.get_long() == Some(long) || flag.get_all_aliases().unwrap_or_default().contains(&long);
    program.get_arguments().find(is_named)
}
