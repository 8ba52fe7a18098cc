//! The two forms of a connection string, `keyword=value …` and `postgresql://…`, as keywords with their values.
//!
//! An error never quotes a value: after a mistake in quoting, any part of the string may belong to the password.
//!
//! Rejected: a library for URLs, since these have several hosts, and a `+` or `#` in them is an ordinary character.
//! Source: PostgreSQL's manual, "Connection Strings".

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use percent_encoding::percent_decode_str;

/// Of a keyword that is given twice, the later value counts.
pub(super) type Keywords = BTreeMap<String, String>;

pub(super) fn parse(text: &str) -> Result<Keywords, String> {
    let pairs = match text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://")) {
        Some(rest) => uri(rest)?,
        None => pairs(text)?,
    };
    let mut keywords = Keywords::new();
    for (keyword, value) in pairs {
        if keyword.is_empty() || !keyword.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_') {
            return Err(NO_FORM.to_owned());
        }
        if value.contains('\0') {
            return Err(format!("`{keyword}` has a zero byte"));
        }
        match keyword.as_str() {
            "requiressl" if value.starts_with('1') => keywords.insert("sslmode".to_owned(), "require".to_owned()),
            "requiressl" => keywords.insert("sslmode".to_owned(), "prefer".to_owned()),
            _ => keywords.insert(keyword, value),
        };
    }
    Ok(keywords)
}

const NO_FORM: &str = "write `postgresql://USER@HOST/DATABASE?KEYWORD=VALUE`, or `KEYWORD=VALUE …` with single quotes \
                       around a value that has spaces";

fn pairs(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut letters = text.chars().peekable();
    let mut pairs = Vec::new();
    loop {
        skip_spaces(&mut letters);
        if letters.peek().is_none() {
            return Ok(pairs);
        }
        let keyword = std::iter::from_fn(|| letters.next_if(|letter| *letter != '=' && !is_space(*letter))).collect();
        skip_spaces(&mut letters);
        if letters.next() != Some('=') {
            return Err(NO_FORM.to_owned());
        }
        skip_spaces(&mut letters);
        pairs.push((keyword, value(&mut letters)?));
    }
}

fn value(letters: &mut Peekable<Chars<'_>>) -> Result<String, String> {
    let is_quoted = letters.next_if_eq(&'\'').is_some();
    let mut value = String::new();
    loop {
        match letters.next() {
            None if is_quoted => return Err("a quote is not closed".to_owned()),
            None => return Ok(value),
            Some('\\') => value.extend(letters.next()),
            Some('\'') if is_quoted => return Ok(value),
            Some(letter) if !is_quoted && is_space(letter) => return Ok(value),
            Some(letter) => value.push(letter),
        }
    }
}

fn skip_spaces(letters: &mut Peekable<Chars<'_>>) {
    while letters.next_if(|letter| is_space(*letter)).is_some() {}
}

fn is_space(letter: char) -> bool {
    letter.is_ascii_whitespace() || letter == '\x0b'
}

/// Reads `[user[:password]@][host[:port]][,…][/dbname][?keyword=value[&…]]`.
fn uri(text: &str) -> Result<Vec<(String, String)>, String> {
    let (login, rest) = text.split_once('@').filter(|(login, _)| !login.contains('/')).unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, dbname) = rest.split_once('/').unwrap_or((rest, ""));
    if rest.contains('@') {
        // libpq would take the rest of a password for a host or a database, and print it.
        return Err("write `@` as %40 and `/` as %2F within a user, password or database".to_owned());
    }
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).collect::<Result<_, _>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let mut pairs = Vec::new();
    for (keyword, value) in
        [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", dbname)]
    {
        if !value.is_empty() {
            pairs.push((keyword.to_owned(), decode(value)?));
        }
    }
    for parameter in query.split_terminator('&') {
        let pair = parameter.split_once('=').filter(|(_, value)| !value.contains('='));
        let (keyword, value) = pair.ok_or("each parameter after `?` has one `=`: write further ones as %3D")?;
        let keyword = decode(keyword)?;
        let value = decode(value)?;
        if keyword == "ssl" && value == "true" {
            pairs.push(("sslmode".to_owned(), "require".to_owned())); // as JDBC writes it
        } else {
            pairs.push((keyword, value));
        }
    }
    Ok(pairs)
}

fn host_and_port(server: &str) -> Result<(&str, &str), String> {
    let Some(bracketed) = server.strip_prefix('[') else {
        return Ok(server.split_once(':').unwrap_or((server, "")));
    };
    match bracketed.split_once(']') {
        Some((host, "")) if !host.is_empty() => Ok((host, "")),
        Some((host, port)) if !host.is_empty() && port.starts_with(':') => Ok((host, &port[1..])),
        _ => Err("write a `host` with an IPv6 address as [ADDRESS] or [ADDRESS]:PORT".to_owned()),
    }
}

fn decode(text: &str) -> Result<String, String> {
    let has_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(has_digits) {
        return Err("a `%` is not followed by two hexadecimal digits: write it as %25".to_owned());
    }
    let decoded = percent_decode_str(text).decode_utf8().map_err(|_| "its percent-encoding is not UTF-8")?;
    Ok(decoded.into_owned())
}
