//! An XML document as a tree of elements. Names lose their prefixes, and a document cannot declare entities.

use xmlparser::{ElementEnd, Token, Tokenizer};

/// How many elements may lie within each other. Readers of the tree recurse.
const DEPTH_MAX: usize = 48;

#[derive(Default)]
pub(crate) struct Element<'x> {
    pub name: &'x str,
    pub attributes: Vec<(&'x str, String)>,
    pub text: String,
    pub children: Vec<Element<'x>>,
}

impl<'x> Element<'x> {
    /// The root of a document. The error is the reason.
    pub fn parse(document: &'x [u8]) -> Result<Self, String> {
        let document = str::from_utf8(document).map_err(|error| error.to_string())?;
        let mut open: Vec<Self> = Vec::new();
        // S3 sends spaces while it works on a long copy.
        for token in Tokenizer::from(document.trim_start()) {
            let depth = open.len();
            match (token.map_err(|error| error.to_string())?, open.last_mut()) {
                (Token::ElementStart { .. }, _) if depth == DEPTH_MAX => {
                    return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
                }
                (Token::ElementStart { local, .. }, _) => open.push(Self { name: local.as_str(), ..Self::default() }),
                (Token::Attribute { local, value, .. }, Some(element)) => {
                    element.attributes.push((local.as_str(), unescaped(value.as_str())?));
                }
                (Token::Text { text }, Some(element)) => element.text += &unescaped(text.as_str())?,
                (Token::Cdata { text, .. }, Some(element)) => element.text += text.as_str(),
                (Token::ElementEnd { end: ElementEnd::Close(_, name), .. }, Some(element))
                    if name.as_str() != element.name =>
                {
                    return Err(format!("the element {:.100} is not closed", element.name));
                }
                (Token::ElementEnd { end: ElementEnd::Close(..) | ElementEnd::Empty, .. }, Some(element)) => {
                    let element = std::mem::take(element);
                    open.pop();
                    match open.last_mut() {
                        Some(parent) => parent.children.push(element),
                        None => return Ok(element),
                    }
                }
                _ => {} // declarations, comments, and the end of a start tag
            }
        }
        Err("it ends too early".to_owned())
    }

    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// The first element with this name in any case, which may be this one.
    pub fn find(&self, name: &str) -> Option<&Self> {
        if self.name.eq_ignore_ascii_case(name) {
            return Some(self);
        }
        self.children.iter().find_map(|child| child.find(name))
    }
}

fn unescaped(text: &str) -> Result<String, String> {
    let mut parts = text.split('&');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let unknown = || format!("the entity &{part:.10} is not known");
        let (name, rest) = part.split_once(';').ok_or_else(unknown)?;
        out.push(entity(name).ok_or_else(unknown)?);
        out.push_str(rest);
    }
    Ok(out)
}

fn entity(name: &str) -> Option<char> {
    match name {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => {
            let (digits, radix) = name.strip_prefix("#x").map_or((name.strip_prefix('#')?, 10), |digits| (digits, 16));
            char::from_u32(u32::from_str_radix(digits, radix).ok()?)
        }
    }
}
