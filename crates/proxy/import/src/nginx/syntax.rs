//! Reads the text of nginx into directives, with the files of `include` in their place.

use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;

use crate::report::Notes;
use crate::source::{DEPTH_MAX, Directive, Reader, wrong};

/// Debian's file of this name.
const PROXY_PARAMS: &str = "proxy_set_header Host $http_host;\nproxy_set_header X-Real-IP $remote_addr;
proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\nproxy_set_header X-Forwarded-Proto $scheme;";
/// Parts of the paths of files that packages bring along, and that hold neither guards nor sites.
const STANDARD: &str = "mime.types fastcgi_params fastcgi.conf fastcgi-php.conf uwsgi_params scgi_params \
    options-ssl-nginx.conf modules-enabled/ /usr/share/nginx/modules/";

struct Parser<'a> {
    signs: Peekable<Chars<'a>>,
    file: &'a Path,
    line: usize,
}

pub(super) fn parse(
    text: &str,
    file: &Path,
    depth: usize,
    reader: &mut Reader<'_>,
    notes: &mut Notes,
) -> Result<Vec<Directive>, String> {
    Parser { signs: text.chars().peekable(), file, line: 1 }.block(depth, None, reader, notes)
}

impl Parser<'_> {
    /// The directives up to `end`, which is none at the end of the file.
    fn block(
        &mut self,
        depth: usize,
        end: Option<char>,
        reader: &mut Reader<'_>,
        notes: &mut Notes,
    ) -> Result<Vec<Directive>, String> {
        if depth > DEPTH_MAX {
            return Err(wrong(self.file, self.line, "blocks and includes are nested too deeply"));
        }
        let mut block = Vec::new();
        loop {
            let (mut words, line, last) = self.statement()?;
            let unset = Vec::from_iter(words.iter_mut().filter_map(|word| fill_in(word, reader)));
            // nginx has no variables there, so the location would never match, and its guards would be lost.
            if let Some(name) = unset.first().filter(|_| words[0] == "location") {
                return Err(wrong(self.file, line, &format!("this template needs the variable {name}: set it")));
            }
            let mut directive = Directive::new(words, self.file, line);
            match (last, directive.name()) {
                (Some(';'), "include") => block.extend(include(directive, depth, reader, notes)?),
                (Some(';'), _) if directive.words.is_empty() => {}
                (Some(';'), _) => block.push(directive),
                (Some('{'), name) => {
                    if name.ends_with("_lua_block") {
                        self.skip_program();
                    } else {
                        directive.block = self.block(depth + 1, Some('}'), reader, notes)?;
                    }
                    block.push(Directive { has_block: true, ..directive });
                }
                _ if !directive.words.is_empty() => return Err(wrong(self.file, line, "a ; is missing")),
                _ if last == end => return Ok(block),
                _ => return Err(wrong(self.file, self.line, "the braces do not match")),
            }
        }
    }

    /// The words, the line of the first, and the sign that ends them.
    fn statement(&mut self) -> Result<(Vec<String>, usize, Option<char>), String> {
        let (mut words, mut line) = (Vec::new(), self.line);
        loop {
            if words.is_empty() {
                line = self.line;
            }
            match self.next() {
                last @ (None | Some(';' | '{' | '}')) => return Ok((words, line, last)),
                Some('#') => while self.signs.next_if(|sign| *sign != '\n').is_some() {},
                Some(sign) if sign.is_whitespace() => {}
                Some(first) => words.push(self.word(first)?),
            }
        }
    }

    fn word(&mut self, first: char) -> Result<String, String> {
        let (mark, line) = (matches!(first, '"' | '\'').then_some(first), self.line);
        let (mut word, mut pending) = (String::new(), mark.is_none().then_some(first));
        loop {
            let ends = |sign: &char| sign.is_whitespace() || *sign == ';' || *sign == '{' && !word.ends_with('$');
            if mark.is_none() && pending.is_none() && self.signs.peek().is_none_or(ends) {
                return Ok(word);
            }
            match pending.take().or_else(|| self.next()) {
                None => return Err(wrong(self.file, line, "a quotation mark is not closed")),
                Some('\\') => match self.next() {
                    Some(sign @ ('"' | '\'' | '\\')) => word.push(sign),
                    Some('n') => word.push('\n'),
                    Some('r') => word.push('\r'),
                    Some('t') => word.push('\t'),
                    other => word.extend(['\\'].into_iter().chain(other)),
                },
                sign if sign == mark => return Ok(word),
                Some(sign) => word.push(sign),
            }
        }
    }

    fn skip_program(&mut self) {
        let mut depth = 1;
        while depth > 0 {
            match self.next() {
                Some('{') => depth += 1,
                Some('}') => depth -= 1,
                Some(_) => {}
                None => return,
            }
        }
    }

    fn next(&mut self) -> Option<char> {
        let sign = self.signs.next()?;
        self.line += usize::from(sign == '\n');
        Some(sign)
    }
}

/// Replaces each `${NAME}` in capitals by a variable of the environment, as nginx's image for Docker does. Returns one that is not set.
fn fill_in(word: &mut String, reader: &Reader<'_>) -> Option<String> {
    let (mut filled, mut rest, mut unset) = (String::new(), &**word, None);
    while let Some((before, (name, after))) = rest.split_once("${").and_then(|(a, b)| Some((a, b.split_once('}')?))) {
        let is_of_template =
            !name.is_empty() && !name.contains(|sign: char| sign.is_lowercase()) && name.parse::<u8>().is_err();
        match is_of_template.then(|| reader.surroundings.variable(name)) {
            Some(Some(value)) => filled.extend([before, &value]),
            other => {
                filled.extend([before, "${", name, "}"]);
                unset = unset.or(other.map(|_| name.to_owned()));
            }
        }
        rest = after;
    }
    *word = filled + rest;
    unset
}

/// The directives of the files, or the `include` itself if they cannot be read.
fn include(
    directive: Directive,
    depth: usize,
    reader: &mut Reader<'_>,
    notes: &mut Notes,
) -> Result<Vec<Directive>, String> {
    let wanted = directive.word(1);
    if STANDARD.split_ascii_whitespace().any(|standard| wanted.contains(standard)) {
        notes.needless(&directive, "");
        return Ok(Vec::new());
    }
    // A site's file lies one folder below `nginx.conf`, and the whole tree may be a copy.
    let relative = wanted.strip_prefix("/etc/nginx/").unwrap_or(wanted);
    let places = [reader.beside(relative), reader.beside(&format!("../{relative}")), reader.beside(wanted)];
    let places = if relative.starts_with('/') { &places[2..] } else { &places[..] };
    for files in Vec::from_iter(places.iter().filter_map(|place| reader.matching(place))) {
        let Some(texts) = read_all(&files, reader)? else { continue };
        let mut directives = Vec::new();
        for (file, text) in files.iter().zip(texts) {
            directives.extend(parse(&text, file, depth + 1, reader, notes)?);
        }
        return Ok(directives);
    }
    if depth == 0 && wanted.contains("modules/*") {
        notes.needless(&directive, "");
        return Ok(Vec::new());
    }
    if relative == "proxy_params" {
        return parse(PROXY_PARAMS, Path::new(wanted), depth + 1, reader, notes);
    }
    Ok(vec![directive])
}

fn read_all(files: &[PathBuf], reader: &mut Reader<'_>) -> Result<Option<Vec<String>>, String> {
    let mut texts = Vec::new();
    for file in files {
        let Ok(text) = reader.surroundings.read(file) else { return Ok(None) };
        reader.charge(text.len())?;
        texts.push(text);
    }
    Ok(Some(texts))
}
