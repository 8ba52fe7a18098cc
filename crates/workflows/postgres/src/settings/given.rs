//! The keywords of a connection string, over the defaults from libpq's environment variables.
//!
//! Reading a keyword removes it. So a keyword that is left in the end would have no effect, and is refused.

use std::path::PathBuf;
use std::str::FromStr;

use super::syntax::Keywords;

/// Looks up an environment variable.
pub(crate) type Environment<'e> = &'e dyn Fn(&str) -> Option<String>;

/// Source: PostgreSQL's manual, "Environment Variables".
const VARIABLES: [(&str, &str); 31] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("client_encoding", "PGCLIENTENCODING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("gssencmode", "PGGSSENCMODE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("service", "PGSERVICE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcompression", "PGSSLCOMPRESSION"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("user", "PGUSER"),
    ("requiressl", "PGREQUIRESSL"),
];

pub(super) struct Given<'e> {
    written: Keywords,
    inherited: Keywords,
    environment: Environment<'e>,
}

impl<'e> Given<'e> {
    pub fn new(written: Keywords, environment: Environment<'e>) -> Self {
        let unwritten = VARIABLES.iter().filter(|(keyword, _)| !written.contains_key(*keyword));
        let inherited =
            unwritten.filter_map(|(keyword, variable)| Some(((*keyword).to_owned(), environment(variable)?)));
        let mut inherited: Keywords = inherited.collect();
        if inherited.remove("requiressl").is_some_and(|value| value.starts_with('1')) {
            inherited.entry("sslmode".to_owned()).or_insert_with(|| "require".to_owned());
        }
        Self { written, inherited, environment }
    }

    /// Whether the string itself has a value for a keyword that has not been read yet.
    pub fn is_written(&self, keyword: &str) -> bool {
        self.written.get(keyword).is_some_and(|value| !value.is_empty())
    }

    /// An empty value is none, and hides the environment variable.
    pub fn text(&mut self, keyword: &str) -> Option<String> {
        let inherited = self.inherited.remove(keyword);
        self.written.remove(keyword).or(inherited).filter(|value| !value.is_empty())
    }

    pub fn list(&mut self, keyword: &str) -> Vec<String> {
        self.text(keyword).map(|list| list.split(',').map(str::to_owned).collect()).unwrap_or_default()
    }

    pub fn number<N: FromStr>(&mut self, keyword: &str) -> Result<Option<N>, String> {
        let number = self.text(keyword).map(|text| text.trim().parse());
        number.transpose().map_err(|_| format!("`{keyword}` must be a whole number"))
    }

    pub fn choice<T: Copy>(&mut self, keyword: &str, choices: &[(&str, T)]) -> Result<Option<T>, String> {
        let Some(value) = self.text(keyword) else { return Ok(None) };
        if let Some((_, chosen)) = choices.iter().find(|(name, _)| *name == value) {
            return Ok(Some(*chosen));
        }
        let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
        Err(format!("`{keyword}` supports only {}", names.join(", ")))
    }

    /// Accepts a keyword only with values that say what happens anyway.
    pub fn only(&mut self, keyword: &str, values: &[&str]) -> Result<(), String> {
        let choices: Vec<_> = values.iter().map(|value| (*value, ())).collect();
        self.choice(keyword, &choices).map(drop)
    }

    /// The file that a keyword names, or else libpq's default in the home folder.
    pub fn file(&mut self, keyword: &str, in_home: &str) -> File {
        match (self.text(keyword), (self.environment)("HOME")) {
            (Some(path), _) => File::Named(path.into()),
            (None, Some(home)) => File::Default(PathBuf::from(home).join(in_home)),
            (None, None) => File::None,
        }
    }

    /// Refuses a keyword in the string, where another setting takes its effect away.
    pub fn refuse(&self, keyword: &str, where_: &str) -> Result<(), String> {
        if self.is_written(keyword) {
            return Err(format!("`{keyword}` has no effect {where_}: remove it"));
        }
        Ok(())
    }

    /// Refuses the keywords that nobody has read.
    pub fn finish(self) -> Result<(), String> {
        if let Some(keyword) = self.written.keys().next() {
            return Err(format!("`{keyword}` is not supported and would have no effect: remove it"));
        }
        let is_left = |keyword: &str| self.inherited.get(keyword).is_some_and(|value| !value.is_empty());
        match VARIABLES.iter().find(|(keyword, _)| is_left(keyword)) {
            Some((keyword, variable)) => Err(format!("`{keyword}` is not supported: unset {variable}")),
            None => Ok(()),
        }
    }
}

/// A file that is read for each new connection, so that it can be replaced while the node runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum File {
    /// It must exist.
    Named(PathBuf),
    /// It counts if it exists.
    Default(PathBuf),
    None,
}

impl File {
    pub fn path(&self) -> Option<&PathBuf> {
        match self {
            Self::Named(path) => Some(path),
            Self::Default(path) => path.exists().then_some(path),
            Self::None => None,
        }
    }
}
