//! `proxy.toml`: the section `[proxy]`, and a section `[services.NAME]` for each service.
//!
//! Values are checked after they have lost their place in the text, so the line of a wrong value is looked up again by its key.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use quorate_text_file::NotUnicode;
use schemars::JsonSchema;
use serde::Deserialize;
use toml::de::{DeArray, DeTable};

use crate::effect::Scope;
use crate::{Catalog, Problem, Protocol, ProxySettings, Service};

/// The largest file.
pub const FILE_BYTES_MAX: usize = 16 << 20;
/// How many errors of one file are told. Finding the line of each takes time.
const ERRORS_MAX: usize = 20;

/// A configuration file whose values have been checked.
#[derive(Clone, PartialEq, Debug)]
pub struct File {
    /// The section `[proxy]`.
    pub settings: ProxySettings,
    /// The services.
    pub catalog: Catalog,
    text: String,
}

#[derive(Deserialize, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Sections {
    /// The settings of the process, which are read only at the start.
    proxy: ProxySettings,
    /// The services, by their names.
    services: BTreeMap<String, Service>,
}

impl File {
    /// The JSON Schema of such a file.
    #[must_use]
    pub fn schema() -> serde_json::Value {
        quorate_schema::of_file::<Sections>("The file of a Quorate proxy")
    }

    /// Reads and checks a file. Relative paths in it count from `directory`.
    ///
    /// # Errors
    /// The first error of syntax or type; otherwise up to 20 wrong values.
    pub fn parse(bytes: &[u8], directory: &Path) -> Result<Self, Vec<FileError>> {
        let text = &*decode(bytes).map_err(|error| vec![error])?;
        let Sections { proxy, services } = toml::from_str(text).map_err(|error| {
            let line = error.span().map(|span| line_at(text.as_bytes(), span.start));
            vec![FileError { line, message: error.message().replace(char::is_control, " ") }]
        })?;
        let mut file =
            Self { settings: proxy, catalog: Catalog { services, ..Catalog::default() }, text: text.to_owned() };
        let mut problems = [file.catalog.problems(), file.clashes_with_settings()].concat();
        if problems.is_empty() {
            problems = file.catalog.findings(Scope::of_file(&file.settings)).hazards;
        }
        let mut errors = file.locate(&problems);
        if let Err((key, why)) = file.settings.check() {
            errors.insert(0, file.in_settings(key, &why));
        }
        // An editor may empty a file before it writes the new text. Obeying that would close every port.
        if file.catalog.services.is_empty() {
            let message = "there is no service: add a section like [services.web] with listen and targets".to_owned();
            errors.push(FileError { line: None, message });
        }
        file.complete_paths(directory);
        if errors.is_empty() { Ok(file) } else { Err(errors) }
    }

    /// Finds the lines of up to 20 problems.
    pub fn locate(&self, problems: &[Problem]) -> Vec<FileError> {
        let root = problems.first().and_then(|_| DeTable::parse(&self.text).ok());
        let line = |problem: &Problem| {
            let keys: Vec<_> = ["services", &problem.service].into_iter().chain(problem.key.split('.')).collect();
            line_of(&self.text, root.as_ref()?.get_ref(), &keys)
        };
        let located = problems.iter().map(|problem| FileError { line: line(problem), message: problem.to_string() });
        located.take(ERRORS_MAX).collect()
    }

    /// What has no effect when the file is served with `settings`, which flags may have changed.
    pub fn warnings(&self, settings: &ProxySettings) -> Vec<FileError> {
        let problems = self.catalog.findings(Scope::of_file(settings)).all();
        let of_settings = settings.warnings().into_iter().map(|(key, why)| self.in_settings(key, why));
        let more = problems.len().saturating_sub(ERRORS_MAX);
        let rest =
            (more > 0).then(|| FileError { line: None, message: format!("{more} further settings have no effect") });
        of_settings.chain(self.locate(&problems)).chain(rest).collect()
    }

    fn in_settings(&self, key: &str, why: &str) -> FileError {
        let line =
            DeTable::parse(&self.text).ok().and_then(|root| line_of(&self.text, root.get_ref(), &["proxy", key]));
        FileError { line, message: format!("proxy.{key}: {why}") }
    }

    fn clashes_with_settings(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, service) in &self.catalog.services {
            if service.election.is_some() {
                let why = "it needs a cluster: create the service there, with `quorate service create`";
                problems.push(Problem::new(name, "election", why));
            }
            let admin = self.settings.admin.filter(|_| service.protocol != Protocol::Udp);
            for (key, taken) in [("admin", admin), ("dns", self.settings.dns)] {
                if let Some(taken) = taken.filter(|taken| service.addresses().any(|(own, _)| own.overlaps(*taken))) {
                    problems.push(Problem::new(name, "listen", format!("proxy.{key} is {taken}: choose another port")));
                }
            }
        }
        problems
    }

    fn complete_paths(&mut self, directory: &Path) {
        let log = self.settings.access_log.iter_mut().filter(|path| path.as_os_str() != "-");
        let of_services = self.catalog.services.values_mut().flat_map(|service| {
            let towards_clients = service.tls.iter_mut().flat_map(|tls| tls.paths());
            let of_routes = service.routes.iter_mut().flat_map(|route| route.rules.paths());
            let of_rules = service.rules.paths().chain(of_routes);
            let of_check = service.health.iter_mut().flat_map(|health| &mut health.ca);
            towards_clients
                .chain(of_check)
                .chain(service.target_tls.iter_mut().flat_map(|tls| tls.paths()))
                .chain(of_rules)
        });
        let of_process = self.settings.takeover.iter_mut().chain(&mut self.settings.state);
        for path in log.chain(of_process).chain(self.settings.acme.paths()).chain(of_services) {
            *path = directory.join(&path);
        }
    }
}

/// Something that is wrong in a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileError {
    /// The line, counted from 1, unless the file is wrong as a whole.
    pub line: Option<usize>,
    /// What is wrong, and what to do.
    pub message: String,
}

impl FileError {
    /// The error in the form that editors jump to: `proxy.toml:7: message`.
    pub fn in_file(&self, path: impl fmt::Display) -> String {
        match self.line {
            Some(line) => format!("{path}:{line}: {}", self.message),
            None => format!("{path}: {}", self.message),
        }
    }
}

fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, FileError> {
    if bytes.len() > FILE_BYTES_MAX {
        let message = format!("the file is larger than {} MiB: is it the right one?", FILE_BYTES_MAX >> 20);
        return Err(FileError { line: None, message });
    }
    let located = |NotUnicode { line }| FileError { line: Some(line), message: NotUnicode::ADVICE.to_owned() };
    quorate_text_file::decode(bytes).map_err(located)
}

/// The line of the last of these nested keys that the file has. In a list, a key is a number from 1.
fn line_of(text: &str, root: &DeTable<'_>, keys: &[&str]) -> Option<usize> {
    let (mut table, mut list, mut offset) = (Some(root), None::<&DeArray<'_>>, None);
    for wanted in keys {
        let entry = table.and_then(|table| table.iter().find(|(key, _)| key.get_ref() == wanted));
        let item = || list?.get(wanted.parse::<usize>().ok()?.checked_sub(1)?);
        let found = entry.map(|(key, value)| (key.span(), value)).or_else(|| item().map(|item| (item.span(), item)));
        let Some((span, value)) = found else { break };
        (table, list, offset) = (value.get_ref().as_table(), value.get_ref().as_array(), Some(span.start));
    }
    offset.map(|offset| line_at(text.as_bytes(), offset))
}

fn line_at(bytes: &[u8], offset: usize) -> usize {
    1 + bytes.iter().take(offset).filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = r#"
        proxy = { access_log = "-", takeover = "proxy.sock" }
        [services.web]
        listen = ":443"
        tls.certificates = [{ cert = "web.pem", key = "/keys/web.key" }]
        targets = ["a:80", { address = "[::1]:80", weight = 3 }]
        timeouts.idle = "1m30s"
        sticky = "header:X-User"
        retries = 0
    "#;

    fn example() -> File {
        File::parse(EXAMPLE.as_bytes(), Path::new("/etc/lb")).expect("the example is valid")
    }

    #[test]
    fn relative_paths_count_from_the_file() {
        let File { settings, catalog, .. } = example();
        assert_eq!((settings.access_log, settings.takeover), (Some("-".into()), Some("/etc/lb/proxy.sock".into())));
        let pair = &catalog.services["web"].tls.as_ref().expect("it has TLS").certificates[0];
        assert_eq!((&*pair.cert, &*pair.key), (Path::new("/etc/lb/web.pem"), Path::new("/keys/web.key")));
    }

    #[test]
    fn a_service_is_written_as_json_without_its_defaults_and_reads_back_the_same() -> serde_json::Result<()> {
        assert_eq!(serde_json::to_string(&Service::default())?, "{}");
        let service = &example().catalog.services["web"];
        let json = serde_json::to_value(service)?;
        assert_eq!(json["targets"], serde_json::json!(["a:80", { "address": "[::1]:80", "weight": 3 }]));
        assert_eq!(serde_json::from_value::<Service>(json)?, *service);
        Ok(())
    }
}
