//! Reads the text of HAProxy into sections, whose blocks are their lines.

use std::path::Path;

use crate::source::{Directive, Reader, wrong};
use crate::text::is_among;

const SECTIONS: &str = "global defaults frontend backend listen userlist resolvers peers mailers program http-errors ring \
    cache fcgi-app log-forward crt-store traces acme";

pub(super) fn parse(text: &str, reader: &Reader<'_>) -> Result<Vec<Directive>, String> {
    let (file, mut sections): (&Path, Vec<Directive>) = (&reader.main, Vec::new());
    for (line, number) in text.lines().zip(1..) {
        let words = words(line, reader).ok_or_else(|| wrong(file, number, "a quotation mark is not closed"))?;
        let directive = Directive::new(words, file, number);
        let is_early_condition = directive.name().starts_with('.') && sections.is_empty();
        match sections.last_mut() {
            _ if directive.words.is_empty() => {}
            _ if is_among(directive.name(), SECTIONS) || is_early_condition => {
                sections.push(directive);
            }
            Some(section) => section.block.push(directive),
            None => return Err(wrong(file, number, "a section like `frontend web` has to come first")),
        }
    }
    Ok(sections)
}

fn words(line: &str, reader: &Reader<'_>) -> Option<Vec<String>> {
    let (mut words, mut word, mut mark) = (Vec::new(), None::<String>, None);
    let mut signs = line.chars();
    while let Some(sign) = signs.next() {
        match (sign, mark) {
            ('#', None) => break,
            (' ' | '\t' | '\r', None) => words.extend(word.take()),
            ('"' | '\'', None) => (mark, _) = (Some(sign), word.get_or_insert_default()),
            _ if mark == Some(sign) => mark = None,
            ('\\', None | Some('"')) => {
                let word = word.get_or_insert_default();
                match signs.next() {
                    Some(sign @ (' ' | '#' | '\\' | '"' | '\'' | '$')) => word.push(sign),
                    Some('n') => word.push('\n'),
                    Some('r') => word.push('\r'),
                    Some('t') => word.push('\t'),
                    other => word.extend(['\\'].into_iter().chain(other)),
                }
            }
            ('$', Some('"')) => {
                let (value, rest) = variable(signs.as_str(), reader).unwrap_or(("$".to_owned(), signs.as_str()));
                word.get_or_insert_default().push_str(&value);
                signs = rest.chars();
            }
            _ => word.get_or_insert_default().push(sign),
        }
    }
    words.extend(word);
    mark.is_none().then_some(words)
}

/// The value of the variable with which the text begins, and the rest. One without a value stays, so that a note names it.
fn variable<'a>(text: &'a str, reader: &Reader<'_>) -> Option<(String, &'a str)> {
    let end = text.find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_').unwrap_or(text.len());
    let (name, rest) = text.strip_prefix('{').map_or(Some(text.split_at(end)), |text| text.split_once('}'))?;
    let (name, default) = name.split_once('-').map_or((name, None), |(name, default)| (name, Some(default.to_owned())));
    Some((reader.surroundings.variable(name).or(default)?, rest))
}
