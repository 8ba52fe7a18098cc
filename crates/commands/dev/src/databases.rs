//! `quorate dev --database NAME=URL`. The flag is read here and not by clap, whose errors would repeat the password.

use std::collections::BTreeMap;

use anyhow::{Context, bail};

/// The connection string of each name.
pub(super) fn parse(flags: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || "-_.".contains(it));
    let mut databases = BTreeMap::new();
    for flag in flags {
        let pair = flag.split_once('=').filter(|(name, _)| is_name(name));
        let (name, text) = pair.context("write --database NAME=URL, such as shop=postgresql://ann@localhost/shop")?;
        if databases.insert(name.to_owned(), text.to_owned()).is_some() {
            bail!("--database names {name} twice: give each database a name of its own");
        }
    }
    Ok(databases)
}
