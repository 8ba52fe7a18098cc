//! The bodies of fixed answers and error pages. They are in memory, and have no variables, so a client's text never gets into one.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::{StatusCode, response};
use quorate_service_catalog::rules::{self as written, PAGE_BYTES_MAX, Statuses};

use crate::http::refusal::Refusal;

/// A body and its type.
pub(super) struct Page {
    body: Bytes,
    content_type: Option<HeaderValue>,
    file: Option<PathBuf>,
}

/// The page for some errors.
pub(super) struct ErrorPage {
    pub statuses: Statuses,
    pub page: Page,
    pub intercepts: bool,
}

impl ErrorPage {
    pub fn load((statuses, error): (&Statuses, &written::ErrorPage)) -> Result<Self, String> {
        Ok(Self { statuses: *statuses, page: Page::load(error.page())?, intercepts: error.intercept })
    }
}

impl Page {
    pub fn load(page: written::Page<'_>) -> Result<Self, String> {
        let body = match page.file {
            Some(file) => read(file).map_err(|error| {
                format!("cannot read the page {}: {error}. Correct the path or the file", file.display())
            })?,
            None => page.body.unwrap_or_default().into(),
        };
        let content_type = match page.content_type {
            Some(given) => Some(HeaderValue::try_from(given).map_err(|error| format!("content_type: {error}"))?),
            None => type_of(page.file, &body).map(HeaderValue::from_static),
        };
        Ok(Self { body: body.into(), content_type, file: page.file.map(Path::to_owned) })
    }

    /// A file that cannot be read any more leaves the page as it is.
    pub fn is_stale(&self) -> bool {
        self.file.as_ref().is_some_and(|file| read(file).is_ok_and(|body| body != self.body))
    }

    pub fn answer(&self, status: StatusCode) -> Refusal {
        let mut answer = Refusal::answer(status);
        self.show(&mut answer);
        answer
    }

    /// The target's response with this body. Cookies, challenges and the like stay; what describes the old body goes.
    pub fn replace(&self, response: &mut response::Parts) -> Refusal {
        let mut answer = Refusal::answer(response.status);
        for (name, value) in response.headers.iter().filter(|(name, _)| !describes_body(name)) {
            answer = answer.with_field(name.clone(), value.clone());
        }
        self.show(&mut answer);
        answer
    }

    pub fn show(&self, refusal: &mut Refusal) {
        refusal.set_body(self.body.clone(), self.content_type.clone());
    }
}

fn describes_body(name: &HeaderName) -> bool {
    (name.as_str().starts_with("content-") && name != header::CONTENT_RANGE)
        || matches!(name.as_str(), "etag" | "last-modified" | "trailer" | "digest" | "repr-digest" | "accept-ranges")
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for its writer.
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut body = Vec::new();
    std::fs::File::open(file)?.take(PAGE_BYTES_MAX as u64 + 1).read_to_end(&mut body)?;
    if body.len() > PAGE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} KiB", PAGE_BYTES_MAX >> 10)));
    }
    Ok(body)
}

fn type_of(file: Option<&Path>, body: &[u8]) -> Option<&'static str> {
    let is_html_file = file.and_then(Path::extension).is_some_and(|end| end != "txt");
    Some(match body.trim_ascii_start() {
        [] if body.is_empty() => return None,
        [b'<', ..] if file.is_none() => "text/html; charset=utf-8",
        _ if is_html_file => "text/html; charset=utf-8",
        [b'{' | b'[', ..] if serde_json::from_slice::<serde_json::Value>(body).is_ok() => "application/json",
        _ => "text/plain; charset=utf-8",
    })
}
