//! Parses what users write on the command line and in the HTTP API `/v1`: prefixes, leases, fences, operation ids,
//! conditions and operations.

use anyhow::{Context, bail};
use bytes::Bytes;
use quorate_kv::once::{ID_BYTES_MAX, check_id};
use quorate_kv::{Compare, Comparison, Delete, LeaseId, Op, Operand, Put, Range, Revision, Span};

pub use quorate_client::api::prefix_end;

/// Parses a lease id, which is a hexadecimal number.
///
/// # Errors
/// When it is none.
pub fn lease(text: &str) -> Result<LeaseId, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    // A negative id is written as in etcd: as an unsigned number of 64 bits.
    let lease = i64::from_str_radix(digits, 16).or_else(|_| u64::from_str_radix(digits, 16).map(u64::cast_signed));
    // JSON has it in decimal, with more digits than a hexadecimal id can have.
    lease
        .or_else(|_| text.parse())
        .map(LeaseId)
        .map_err(|_| format!("`{text}` is not a lease: leases are hexadecimal numbers"))
}

/// The fence of a lock, as `quorate lock` passes it in `QUORATE_FENCE`: the key of the lock's holder, and the revision
/// that created the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fence {
    /// The revision that created the key.
    pub created: Revision,
    /// The key of the lock's holder.
    pub key: Bytes,
}

/// Parses a fence like `17@jobs/nightly/694d7550`.
///
/// # Errors
/// When it is none.
pub fn fence(text: &str) -> Result<Fence, String> {
    let created = |text: &str| text.parse().ok().filter(|created| (1..=i64::MAX.unsigned_abs()).contains(created));
    let parts = text.split_once('@').and_then(|(text, key)| Some((Revision(created(text)?), key)));
    let fence = parts.map(|(created, key)| Fence { created, key: Bytes::copy_from_slice(key.as_bytes()) });
    fence.ok_or_else(|| format!("`{text}` is not a fence like `17@jobs/nightly/694d7550`, as QUORATE_FENCE has it"))
}

/// Parses an operation id.
///
/// # Errors
/// If the id has the wrong length, or characters that gRPC's metadata cannot contain.
pub fn operation_id(text: &str) -> Result<Bytes, String> {
    let is_plain = text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let id = (is_plain && check_id(text.as_bytes()).is_ok()).then_some(text);
    let why = || format!("`{text}` is not an operation id: 1 to {ID_BYTES_MAX} letters, digits or signs of ASCII");
    id.map(|id| Bytes::copy_from_slice(id.as_bytes())).ok_or_else(why)
}

/// Parses a condition like `version(key) = 0`.
///
/// # Errors
/// When it is none; the error quotes it.
pub fn condition(text: &str) -> anyhow::Result<Compare> {
    let why = || format!("`{text}` is not a condition like `version(key) = 0`");
    let (kind, rest) = text.trim().split_once('(').with_context(why)?;
    let (key, rest) = rest.rsplit_once(')').with_context(why)?;
    let quotes = || format!("the quotes in `{text}` do not match");
    let (key, rest) = (unquoted(key).with_context(quotes)?, rest.trim());
    let (result, operand) =
        [("!=", Comparison::NotEqual), ("=", Comparison::Equal), (">", Comparison::Greater), ("<", Comparison::Less)]
            .into_iter()
            .find_map(|(sign, result)| Some((result, rest.strip_prefix(sign)?.trim())))
            .with_context(why)?;
    if operand.starts_with('=') {
        bail!("`{text}` has two signs `=`: say one, or put what to compare with in quotes");
    }
    let operand = &*unquoted(operand).with_context(quotes)?;
    let number = || operand.parse::<i64>().with_context(|| format!("`{operand}` in `{text}` is not a number"));
    let operand = match kind.trim() {
        "version" | "ver" => Operand::Version(number()?),
        "create" => Operand::Create(number()?),
        "mod" => Operand::Mod(number()?),
        "lease" => Operand::Lease(lease(operand).map_err(anyhow::Error::msg)?.0),
        "value" | "val" => Operand::Value(Bytes::from(operand.to_owned())),
        other => bail!("`{other}` in `{text}` cannot be compared: use version, create, mod, lease or value"),
    };
    Ok(Compare { span: Span::Key(Bytes::from(key)), result, operand })
}

/// Removes the quotes around a part of a condition, if there are any; `None` if they do not match.
fn unquoted(text: &str) -> Option<String> {
    if !text.trim_start().starts_with(['"', '\'']) {
        return Some(text.to_owned());
    }
    shell_words::split(text).ok().and_then(|mut words| words.pop().filter(|_| words.is_empty()))
}

/// Parses an operation like `put key 'a value'`, with a shell's rules for words and quotes.
///
/// # Errors
/// When it is none; the error quotes it.
pub fn operation(text: &str) -> anyhow::Result<Op> {
    let words = shell_words::split(text).with_context(|| format!("the quotes in `{text}` do not match"))?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let bytes = |text: &str| Bytes::from(text.to_owned());
    let (key, prefix) = (|key: &str| Span::Key(bytes(key)), |prefix: &str| Span::prefix(bytes(prefix)));
    let delete = |span| Op::Delete(Delete { span, prev_kv: false });
    Ok(match words[..] {
        ["put", key, value] => Op::Put(Put::new(bytes(key), bytes(value))),
        ["get", name] => Op::Range(Range::of(key(name))),
        ["get", name, "--prefix"] => Op::Range(Range::of(prefix(name))),
        ["del", name] => delete(key(name)),
        ["del", name, "--prefix"] => delete(prefix(name)),
        _ => bail!("`{text}` is not an operation: use put KEY VALUE, get KEY [--prefix] or del KEY [--prefix]"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_read_as_it_is_written() {
        for id in [1, 0x694d_7550, i64::MAX, i64::MIN, -7] {
            assert_eq!(lease(&format!("{id:x}")), Ok(LeaseId(id)));
        }
        assert!(lease("").is_err() && lease("1000000000000000f").is_err());
        assert_eq!(lease("10000000000000000"), Ok(LeaseId(10_000_000_000_000_000)));
    }

    #[test]
    fn an_operation_id_can_stand_in_metadata() {
        assert!(operation_id("0189-a7f3 of Tom's").is_ok());
        for wrong in ["", "a\nb", "grüße", &"x".repeat(65)] {
            assert!(operation_id(wrong).expect_err("it is wrong").contains(wrong), "{wrong}");
        }
    }

    #[test]
    fn what_is_not_a_condition_or_an_operation_is_refused_with_its_text() {
        assert!(condition("mod(a) = 7").is_ok());
        assert!(condition("value(b) != not done").is_ok());
        let quoted = condition("value('a b') = \"= c\"").expect("quotes may stand around both");
        assert_eq!((quoted.span, quoted.operand), (Span::Key("a b".into()), Operand::Value("= c".into())));
        for wrong in ["value(a) == 7", "value(a) = 'b", "mod a = 7", "mod(a) ~ 7", "mod(a) = x", "size(a) = 1"] {
            assert!(condition(wrong).expect_err("it is wrong").to_string().contains(wrong), "{wrong}");
        }
        assert!(operation("put 'a b' \"c d\"").is_ok());
        for wrong in ["put a", "set a b", "", "put 'a b"] {
            assert!(operation(wrong).expect_err("it is wrong").to_string().contains(wrong), "{wrong}");
        }
    }
}
