//! How a user names a node: `3` or `node3`.

use anyhow::Context;

/// Parses the number of a node.
pub fn node_number(text: &str) -> anyhow::Result<u32> {
    let number = text.strip_prefix("node").unwrap_or(text).parse().ok().filter(|number| *number > 0);
    number.with_context(|| format!("`{text}` is no node: give its number, which `quorate node list` shows"))
}
