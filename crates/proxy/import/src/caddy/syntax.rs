//! Reads a Caddyfile into directives, with snippets and files in the place of their `import`.

use std::collections::BTreeMap;
use std::path::Path;

use crate::source::{DEPTH_MAX, Directive, Reader, wrong};

/// A word, and whether it stood in quotation marks, so that it is no brace.
type Word = (String, bool);

/// The blocks of the main file.
pub(super) fn parse(text: &str, reader: &mut Reader<'_>) -> Result<Vec<Directive>, String> {
    let file = reader.main.clone();
    let written = tree(text, &file, reader)?;
    Imports { reader, snippets: BTreeMap::new() }.expand(&written, &[], 0)
}

fn tree(text: &str, file: &Path, reader: &Reader<'_>) -> Result<Vec<Directive>, String> {
    let mut open = vec![Directive::default()];
    let mut pending = Vec::new();
    for (line, words) in lines(&with_variables(text, reader), file)? {
        let count = words.len();
        for (at, (word, is_quoted)) in words.into_iter().enumerate() {
            let brace = if is_quoted { "" } else { &word[..] };
            let goes_on = open.len() == 1 && word.ends_with(','); // a list of addresses
            if !matches!(brace, "{" | "}") {
                pending.push(word.clone());
            }
            if brace == "{" {
                open.push(Directive { has_block: true, ..Directive::new(std::mem::take(&mut pending), file, line) });
            } else if !pending.is_empty() && (brace == "}" || at + 1 == count && !goes_on) {
                let directive = Directive::new(std::mem::take(&mut pending), file, line);
                open.last_mut().expect("the file is open").block.push(directive);
            }
            if brace == "}" {
                let closed = open.pop().expect("the file is open");
                open.last_mut().ok_or_else(|| wrong(file, line, "the braces do not match"))?.block.push(closed);
            }
            if open.len() > DEPTH_MAX {
                return Err(wrong(file, line, "blocks are nested too deeply"));
            }
        }
    }
    match open.pop() {
        Some(whole) if open.is_empty() => Ok(whole.block),
        inner => Err(wrong(file, inner.unwrap_or_default().origin.line, "this block is not closed")),
    }
}

/// Replaces `{$NAME}` and `{$NAME:default}`. A variable without a value stays, so that a note names it.
fn with_variables(text: &str, reader: &Reader<'_>) -> String {
    let mut parts = text.split("{$");
    let mut whole = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let replaced = part.split_once('}').filter(|(name, _)| !name.contains('\n')).and_then(|(name, rest)| {
            let (name, default) = name.split_once(':').map_or((name, None), |(name, it)| (name, Some(it.to_owned())));
            Some(reader.surroundings.variable(name).or(default)? + rest)
        });
        whole += &replaced.unwrap_or_else(|| format!("{{${part}"));
    }
    whole
}

fn lines(text: &str, file: &Path) -> Result<Vec<(usize, Vec<Word>)>, String> {
    let (mut lines, mut line, mut rest) = (vec![(1, Vec::new())], 1, text);
    while let Some(first) = rest.chars().next() {
        let unclosed = || wrong(file, line, "a quotation is not closed");
        let end_of_line = || rest.find('\n').unwrap_or(rest.len());
        let (word, length) = match first {
            '\n' => {
                lines.push((line + 1, Vec::new()));
                (None, 1)
            }
            '#' => (None, end_of_line()),
            '\\' if rest[1..].trim_start_matches('\r').starts_with('\n') => (None, end_of_line() + 1),
            _ if first.is_whitespace() => (None, first.len_utf8()),
            '"' | '`' => {
                let mut is_escaped = false;
                let ends = |sign| {
                    let is_end = sign == first && !is_escaped;
                    is_escaped = !is_escaped && first == '"' && sign == '\\';
                    is_end
                };
                let word = rest[1..=rest[1..].find(ends).ok_or_else(unclosed)?].to_owned();
                let length = word.len() + 2;
                (Some((if first == '"' { word.replace("\\\"", "\"") } else { word }, true)), length)
            }
            '<' if rest.starts_with("<<") => {
                let (word, length) = heredoc(rest).ok_or_else(unclosed)?;
                (Some((word, true)), length)
            }
            _ => {
                let length = rest.find(char::is_whitespace).unwrap_or(rest.len());
                (Some((rest[..length].to_owned(), false)), length)
            }
        };
        lines.last_mut().expect("there is a first line").1.extend(word);
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
    Ok(lines)
}

/// The text between `<<END` and `END`, without the indentation of the latter, and the length of all that.
fn heredoc(text: &str) -> Option<(String, usize)> {
    let (first, rest) = text.split_once('\n')?;
    let (marker, mut length, mut lines) = (first[2..].trim(), first.len() + 1, Vec::<&str>::new());
    for line in rest.split_inclusive('\n') {
        if line.split_whitespace().next() == Some(marker) {
            let indent = &line[..line.len() - line.trim_start().len()];
            let lines = Vec::from_iter(lines.iter().map(|line| line.strip_prefix(indent).unwrap_or(line)));
            return Some((lines.join("\n"), length + indent.len() + marker.len()));
        }
        length += line.len();
        lines.push(line.trim_end_matches(['\r', '\n']));
    }
    None
}

struct Imports<'a, 'r> {
    reader: &'a mut Reader<'r>,
    snippets: BTreeMap<String, std::rc::Rc<Vec<Directive>>>,
}

impl Imports<'_, '_> {
    fn expand(&mut self, written: &[Directive], arguments: &[String], depth: usize) -> Result<Vec<Directive>, String> {
        let mut block = Vec::new();
        for directive in written {
            let wrong = |why: &str| wrong(Path::new(&directive.origin.file), directive.origin.line, why);
            if depth > DEPTH_MAX {
                return Err(wrong("blocks and imports are nested too deeply"));
            }
            let mut words = Vec::new();
            for word in &directive.words {
                let added = with_arguments(word, arguments);
                self.reader.count(added.iter().map(|word| word.len() + 1).sum()).map_err(|why| wrong(&why))?;
                words.extend(added);
            }
            let snippet = directive.name().strip_prefix('(').and_then(|name| name.strip_suffix(')'));
            if let Some(name) = snippet.filter(|_| directive.has_block) {
                self.snippets.insert(name.to_owned(), directive.block.clone().into());
            } else if let [import, name, arguments @ ..] = &words[..]
                && import == "import"
                && !directive.has_block
                && let Some(imported) = self.import(directive, name)?
            {
                block.extend(self.expand(&imported, arguments, depth + 1)?);
            } else {
                let inner = self.expand(&directive.block, arguments, depth + 1)?;
                let (origin, has_block) = (directive.origin.clone(), directive.has_block);
                block.push(Directive { words, block: inner, origin, has_block, ..Directive::default() });
            }
        }
        Ok(block)
    }

    /// `None` if there is no such snippet or file.
    fn import(&mut self, directive: &Directive, name: &str) -> Result<Option<std::rc::Rc<Vec<Directive>>>, String> {
        self.reader.charge(0)?;
        if let Some(snippet) = self.snippets.get(name) {
            return Ok(Some(snippet.clone()));
        }
        let folder = Path::new(&directive.origin.file).parent().unwrap_or(Path::new(""));
        let Some(files) = self.reader.matching(&folder.join(name)) else { return Ok(None) };
        let mut directives = Vec::new();
        for file in files {
            let Ok(text) = self.reader.surroundings.read(&file) else { return Ok(None) };
            self.reader.charge(text.len())?;
            directives.extend(tree(&text, &file, self.reader)?);
        }
        Ok(Some(directives.into()))
    }
}

/// The word with the arguments of an `import`. A result that is absurdly long is not made.
fn with_arguments(word: &str, arguments: &[String]) -> Vec<String> {
    const WORD_BYTES_MAX: usize = 1 << 20;
    if word == "{args[:]}" {
        return arguments.to_vec();
    }
    let mut word = word.to_owned();
    for (at, argument) in arguments.iter().enumerate().take(10) {
        if word.matches("{args").count() * argument.len() < WORD_BYTES_MAX {
            word = word.replace(&format!("{{args[{at}]}}"), argument).replace(&format!("{{args.{at}}}"), argument);
        }
    }
    vec![word]
}
