//! A template for a URL, divided where the host ends.
//!
//! Only the operator's text and the host that the client asked for can stand before that point. The proxy writes the rest behind a
//! single slash, so no value can become a part of the host.

use super::template::{Piece, Template, Variable};

/// The template of a redirect or a rewrite.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UrlTemplate {
    /// The scheme, `://`, the host and the port; or nothing, for a URL on the same host.
    pub origin: Vec<Piece>,
    /// The path, the query and the fragment.
    pub tail: Vec<Piece>,
}

impl UrlTemplate {
    /// Reads the template of a rewrite.
    ///
    /// # Errors
    /// When it is not a path with an optional query.
    pub fn of_rewrite(template: &Template) -> Result<Self, String> {
        let url = Self::on_same_host(template)?;
        let written: String = url.tail.iter().map(|piece| text_of(piece).unwrap_or("x")).collect();
        let path = written.split('?').next().unwrap_or_default();
        if written.contains('#') || path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(format!("\"{template}\" has # or a segment of dots: remove it"));
        }
        Ok(url)
    }

    /// Reads the template of a redirect.
    ///
    /// # Errors
    /// When it is not a URL or a path, or a variable could choose its host.
    pub fn of_redirect(template: &Template) -> Result<Self, String> {
        let (scheme, first, others) = match template.pieces() {
            [scheme @ Piece::Variable(Variable::Scheme), Piece::Text(first), others @ ..]
                if first.starts_with("://") =>
            {
                (vec![scheme.clone(), Piece::Text("://".to_owned())], &first[3..], others)
            }
            [Piece::Text(first), others @ ..] if first.starts_with("http://") || first.starts_with("https://") => {
                let (scheme, first) = first.split_at(first.find('/').unwrap_or_default() + 2);
                (vec![Piece::Text(scheme.to_owned())], first, others)
            }
            _ => return Self::on_same_host(template).map_err(|why| format!("{why}, or a URL with https://")),
        };
        check_characters(template)?;
        let after_scheme = (!first.is_empty()).then(|| Piece::Text(first.to_owned())).into_iter();
        let (authority, tail) = split_authority(after_scheme.chain(others.iter().cloned()).collect());
        // In `app-{1}.example.com`, the author means the variable as a part of the host.
        let goes_on = matches!(&tail[..], [Piece::Variable(_), Piece::Text(text), ..] if !text.starts_with(ENDS_HOST));
        if goes_on || !is_authority(&authority) || !tail.first().is_none_or(can_begin_tail) {
            return Err(format!(
                "\"{template}\" has no fixed host: write a name or {{host}}, then perhaps a port, then a slash or {{uri}}"
            ));
        }
        Ok(Self { origin: [scheme, authority].concat(), tail })
    }

    fn on_same_host(template: &Template) -> Result<Self, String> {
        check_characters(template)?;
        match template.pieces() {
            [Piece::Text(text), ..] if text.starts_with('/') && !text.starts_with("//") => {}
            [variable @ Piece::Variable(_), ..] if can_begin_tail(variable) => {}
            _ => return Err(format!("\"{template}\" is not a path: write one that begins with a single slash")),
        }
        Ok(Self { origin: Vec::new(), tail: template.pieces().to_vec() })
    }
}

const ENDS_HOST: [char; 3] = ['/', '?', '#'];

fn text_of(piece: &Piece) -> Option<&str> {
    if let Piece::Text(text) = piece { Some(text) } else { None }
}

fn check_characters(template: &Template) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\\\"<>`".contains(&byte);
    if template.pieces().iter().filter_map(text_of).all(|text| text.bytes().all(is_allowed)) {
        return Ok(());
    }
    Err(format!("\"{template}\" has a character that a URL cannot have: percent-encode it, like %20"))
}

fn can_begin_tail(piece: &Piece) -> bool {
    use Variable::{Capture, Path, Rest, Uri};
    matches!(piece, Piece::Text(_) | Piece::Variable(Path | Uri | Rest | Capture(_)))
}

fn split_authority(mut pieces: Vec<Piece>) -> (Vec<Piece>, Vec<Piece>) {
    let ends = |piece: &Piece| match piece {
        Piece::Text(text) => text.contains(ENDS_HOST),
        Piece::Variable(variable) => !matches!(variable, Variable::Host | Variable::Port),
    };
    let mut tail = pieces.split_off(pieces.iter().position(ends).unwrap_or(pieces.len()));
    if let Some(Piece::Text(text)) = tail.first_mut()
        && let Some(end @ 1..) = text.find(ENDS_HOST)
    {
        pieces.push(Piece::Text(text.drain(..end).collect()));
    }
    (pieces, tail)
}

/// Whether the pieces are a host and perhaps a port, with `{host}` only as whole labels and `{port}` only as the port.
fn is_authority(pieces: &[Piece]) -> bool {
    // Templates have no control characters, so these stand for nothing else.
    let mark = |piece| if piece == &Piece::Variable(Variable::Host) { "\0" } else { "\x01" };
    let written: String = pieces.iter().map(|piece| text_of(piece).unwrap_or_else(|| mark(piece))).collect();
    let is_port = |port: &str| port == "\x01" || port.parse::<u16>().is_ok();
    let host = written.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(&*written, |(host, _)| host);
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => host.split('.').all(|label| label == "\0" || crate::address::is_host_name(label)),
    }
}
