//! The ways in which servers read a path.
//!
//! They decode `%2F` or not, merge slashes, take `\` for `/`, or drop `;parameters`. Most paths are *plain*: they have none of this, and
//! one reading.

/// The most readings of a path that a pattern is tried on.
const READINGS_MAX: usize = 8;

/// Whether every server reads the path as it is written. It may say no for one that they all do.
pub(super) fn is_plain(path: &str) -> bool {
    let mut last = 0;
    path.bytes().all(|byte| {
        let follows_slash = std::mem::replace(&mut last, byte) == b'/';
        !(matches!(byte, b'%' | b'\\' | b';') || follows_slash && matches!(byte, b'/' | b'.'))
    })
}

/// The path with single slashes, and with `.` and `..` resolved. `None` if it is that already, or leads above the root.
pub(super) fn normal(path: &str) -> Option<String> {
    if is_plain(path) {
        return None;
    }
    let mut names = Vec::new();
    for segment in path.strip_prefix('/')?.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(names.pop()?),
            name => names.push(name),
        }
    }
    names.extend(matches!(path.rsplit('/').next(), Some("" | "." | "..")).then_some(""));
    Some(format!("/{}", names.join("/"))).filter(|normal| normal != path)
}

/// Decodes all but the characters that separate, whose escapes get one spelling.
pub(super) fn strict(path: &str) -> Vec<u8> {
    let mut reading = Vec::with_capacity(path.len());
    for (byte, was_escaped) in decode(path.as_bytes()) {
        if was_escaped && stays_escaped(byte) {
            reading.extend(escape(byte));
        } else {
            reading.push(byte);
        }
    }
    reading
}

/// Where in `path` the byte at `offset` of its strict reading is written.
pub(super) fn written_offset(path: &str, offset: usize) -> usize {
    let (mut read, mut written) = (0, 0);
    for (byte, was_escaped) in decode(path.as_bytes()) {
        let read_length = if was_escaped && stays_escaped(byte) { 3 } else { 1 };
        if read + read_length > offset {
            break;
        }
        read += read_length;
        written += if was_escaped { 3 } else { 1 };
    }
    written
}

/// Decodes everything, and drops parameters and empty segments. `None` if there is a dot segment, or if it matters
/// whether parameters are dropped before or after the decoding.
pub(super) fn loose(path: &str) -> Option<Vec<u8>> {
    let mut parameters = path.split('/').filter_map(|segment| Some(segment.split_once(';')?.1));
    if parameters.any(|parameter| decode(parameter.as_bytes()).any(|(byte, _)| matches!(byte, b'/' | b'\\'))) {
        return None;
    }
    let mut reading = Vec::with_capacity(path.len());
    for segment in decoded(path.as_bytes()).split(|byte| matches!(byte, b'/' | b'\\')) {
        match segment.split(|byte| matches!(byte, b';' | 0)).next().unwrap_or_default() {
            b"" => {}
            b"." | b".." => return None,
            name => reading.extend(b"/".iter().chain(name)),
        }
    }
    Some(reading)
}

/// The strict reading, and each that a server gets by taking some of the liberties. `None` if those are too many.
pub(super) fn all_readings(strict: &[u8]) -> Option<Vec<Vec<u8>>> {
    let liberties = [without_parameters, decoded, up_to_nul, with_slashes, without_parameters, merged];
    let mut readings = vec![strict.to_vec()];
    for liberty in liberties {
        for at in 0..readings.len() {
            let reading = liberty(&readings[at]);
            if !readings.contains(&reading) {
                readings.push(reading);
            }
        }
        if readings.len() > READINGS_MAX {
            return None;
        }
    }
    Some(readings)
}

/// A byte as `%2F`.
pub(super) fn escape(byte: u8) -> [u8; 3] {
    let digit = |value: u8| b"0123456789ABCDEF"[usize::from(value)];
    [b'%', digit(byte >> 4), digit(byte & 15)]
}

fn stays_escaped(byte: u8) -> bool {
    matches!(byte, b'/' | b'\\' | b';' | b'%')
}

fn without_parameters(path: &[u8]) -> Vec<u8> {
    let segments = path.split(|&byte| byte == b'/');
    let names = segments.map(|segment| segment.split(|byte| matches!(byte, b';' | 0)).next().unwrap_or_default());
    names.collect::<Vec<_>>().join(&b'/')
}

fn decoded(path: &[u8]) -> Vec<u8> {
    decode(path).map(|(byte, _)| byte).collect()
}

fn up_to_nul(path: &[u8]) -> Vec<u8> {
    path.iter().copied().take_while(|&byte| byte != 0).collect()
}

fn with_slashes(path: &[u8]) -> Vec<u8> {
    path.iter().map(|&byte| if byte == b'\\' { b'/' } else { byte }).collect()
}

fn merged(path: &[u8]) -> Vec<u8> {
    let mut reading = path.to_vec();
    reading.dedup_by(|byte, last| (*last, *byte) == (b'/', b'/'));
    reading
}

/// Each byte of the path, and whether it was percent-encoded.
fn decode(mut rest: &[u8]) -> impl Iterator<Item = (u8, bool)> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    std::iter::from_fn(move || {
        if let [b'%', high, low, after @ ..] = rest
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            rest = after;
            return Some(((high * 16 + low) as u8, true));
        }
        rest.split_off_first().map(|&byte| (byte, false))
    })
}
