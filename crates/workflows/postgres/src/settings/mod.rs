//! What a connection string says, read as libpq reads it. Whatever would have no effect is refused by its name.
//!
//! | file | what |
//! |------|------|
//! | `syntax` | the two forms of the string |
//! | `given` | its keywords, over the environment's defaults |
//! | `passfile` | the password file |
//! | `tls` | the keywords that begin with `ssl` |
//!
//! No type here that has a password implements `Debug`.
//!
//! Rejected: the parser of `tokio-postgres`, which adds `?port=` to the ports instead of replacing them, and knows three `sslmode`s.
//! Source: PostgreSQL's manual, "Parameter Key Words".

mod given;
mod passfile;
mod syntax;
#[cfg(test)]
mod tests;
mod tls;

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use given::{Environment, File, Given};
use socket2::TcpKeepalive;
pub(crate) use tls::{SslMode, Tls};

/// PostgreSQL's usual port.
const PORT: u16 = 5432;
/// How long connecting to one address may take, unless the string says otherwise. libpq would wait for ever.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The folders of sockets that are `localhost` in the password file. libpq has one of them, which is chosen when it is built.
const USUAL_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/run/postgresql", "/tmp"];

pub(crate) struct Settings {
    /// At least one, in the order in which they are tried.
    pub hosts: Vec<Host>,
    pub user: String,
    pub dbname: String,
    password: Option<String>,
    passfile: File,
    pub options: Option<String>,
    pub application_name: String,
    /// For each address. `Duration::MAX` is no limit.
    pub connect_timeout: Duration,
    pub target: WantedHost,
    pub keepalive: Option<TcpKeepalive>,
    pub tcp_user_timeout: Option<Duration>,
    pub tls: Tls,
    pub channel_binding: ChannelBinding,
    /// Our own keyword: a new value makes the cluster forget the timelines that it has seen.
    pub timeline_reset: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Host {
    /// A name, an address or the folder of a socket. It is empty if there is only a `hostaddr`.
    pub name: String,
    /// `hostaddr`: where to connect, whatever the name says.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// Which host gets the branches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WantedHost {
    /// The first that takes writes.
    ReadWrite,
    /// The first that is no standby, even while it takes no writes.
    Primary,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ChannelBinding {
    Disable,
    Prefer,
    Require,
}

impl Settings {
    /// Reads a connection string, and checks the files that it names.
    pub fn parse(text: &str, environment: Environment<'_>) -> Result<Self, String> {
        let mut given = Given::new(syntax::parse(text)?, environment);
        let hosts = hosts(&mut given)?;
        let user = match given.text("user") {
            Some(user) => user,
            None => whoami::username().map_err(|_| "this process's user has no name: add `user`")?,
        };
        if given.is_written("password") {
            given.refuse("passfile", "beside a password")?;
        }
        let fallback_name = given.text("fallback_application_name");
        let targets =
            [("any", WantedHost::ReadWrite), ("read-write", WantedHost::ReadWrite), ("primary", WantedHost::Primary)];
        let bindings = [
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ];
        let settings = Self {
            dbname: given.text("dbname").unwrap_or_else(|| user.clone()),
            user,
            password: given.text("password"),
            passfile: given.file("passfile", ".pgpass"),
            options: given.text("options"),
            application_name: given.text("application_name").or(fallback_name).unwrap_or_else(|| "quorate".to_owned()),
            connect_timeout: connect_timeout(&mut given)?,
            target: given.choice("target_session_attrs", &targets)?.unwrap_or(WantedHost::ReadWrite),
            keepalive: keepalive(&mut given)?,
            tcp_user_timeout: positive(&mut given, "tcp_user_timeout")?.map(|ms| Duration::from_millis(ms.into())),
            tls: Tls::parse(&mut given, &hosts)?,
            channel_binding: given.choice("channel_binding", &bindings)?.unwrap_or(ChannelBinding::Prefer),
            timeline_reset: given.text("timeline_reset").unwrap_or_default(),
            hosts,
        };
        if given.text("client_encoding").is_some_and(|name| !is_utf8(&name)) {
            return Err("`client_encoding` supports only UTF8".to_owned());
        }
        given.only("gssencmode", &["disable", "prefer"])?;
        given.only("load_balance_hosts", &["disable"])?;
        given.finish()?;
        if settings.channel_binding == ChannelBinding::Require && settings.tls.mode == SslMode::Disable {
            return Err("`channel_binding=require` needs TLS: use a TCP host, and another `sslmode`".to_owned());
        }
        if matches!(settings.passfile, File::Named(_)) {
            settings.password(&settings.hosts[0])?;
        }
        Ok(settings)
    }

    /// The password for a host, if there is one.
    pub fn password(&self, host: &Host) -> Result<Option<String>, String> {
        let (None, Some(path)) = (&self.password, self.passfile.path()) else { return Ok(self.password.clone()) };
        let text = passfile::read(path)?;
        let port = host.port.to_string();
        let find = |name: &str| passfile::find(&text, [name, &port, &self.dbname, &self.user]);
        let as_localhost = USUAL_FOLDERS.contains(&host.name.as_str()).then(|| find("localhost"));
        Ok(as_localhost.flatten().or_else(|| find(&host.name_or_address())))
    }
}

impl Host {
    /// The path of its Unix socket, if it has one. A leading `@` is Linux's abstract namespace.
    pub fn socket(&self) -> Option<String> {
        let path = format!("{}/.s.PGSQL.{}", self.name, self.port);
        match self.name.chars().next() {
            _ if self.address.is_some() => None,
            Some('/') => Some(path),
            Some('@') => Some(path.replacen('@', "\0", 1)),
            _ => None,
        }
    }

    fn name_or_address(&self) -> String {
        match self.address {
            Some(address) if self.name.is_empty() => address.to_string(),
            _ => self.name.clone(),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address.map_or_else(|| self.name.clone(), |address| address.to_string()) {
            name if name.contains(':') => write!(f, "[{name}]:{}", self.port),
            name => write!(f, "{name}:{}", self.port),
        }
    }
}

fn hosts(given: &mut Given<'_>) -> Result<Vec<Host>, String> {
    let names = given.list("host");
    let addresses = given.list("hostaddr");
    let ports = given.list("port");
    let count = names.len().max(addresses.len()).max(1);
    if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
        return Err("`host` and `hostaddr` must have the same number of entries".to_owned());
    }
    if ports.len() > 1 && ports.len() != count {
        return Err("`port` must have one entry, or one for each host".to_owned());
    }
    let host = |index: usize| {
        let name = names.get(index).cloned().unwrap_or_default();
        let address = addresses.get(index).filter(|address| !address.is_empty()).map(|address| address.parse());
        let address = address.transpose().map_err(|_| "`hostaddr` must be an IP address")?;
        if name.is_empty() && address.is_none() {
            // libpq would use a folder that was chosen when it was built.
            return Err("it names no host: add `host=…`, with a name or with the folder of a socket".to_owned());
        }
        let port = match ports.get(index).or(ports.first()).filter(|port| !port.is_empty()) {
            Some(port) => port.trim().parse().ok().filter(|port| *port != 0),
            None => Some(PORT),
        };
        Ok(Host { name, address, port: port.ok_or("`port` must be a number from 1 to 65535")? })
    };
    (0..count).map(host).collect()
}

fn connect_timeout(given: &mut Given<'_>) -> Result<Duration, String> {
    Ok(match given.number::<i32>("connect_timeout")? {
        None => CONNECT_TIMEOUT,
        Some(..=0) => Duration::MAX,
        Some(seconds) => Duration::from_secs(seconds.unsigned_abs().into()),
    })
}

fn keepalive(given: &mut Given<'_>) -> Result<Option<TcpKeepalive>, String> {
    if given.number::<i32>("keepalives")? == Some(0) {
        for keyword in ["keepalives_idle", "keepalives_interval", "keepalives_count"] {
            given.refuse(keyword, "with `keepalives=0`")?;
        }
        return Ok(None);
    }
    let mut keepalive = TcpKeepalive::new();
    if let Some(seconds) = positive(given, "keepalives_idle")? {
        keepalive = keepalive.with_time(Duration::from_secs(seconds.into()));
    }
    if let Some(seconds) = positive(given, "keepalives_interval")? {
        keepalive = keepalive.with_interval(Duration::from_secs(seconds.into()));
    }
    if let Some(count) = positive(given, "keepalives_count")? {
        keepalive = keepalive.with_retries(count);
    }
    Ok(Some(keepalive))
}

/// A number for which zero and less mean the operating system's default.
fn positive(given: &mut Given<'_>, keyword: &str) -> Result<Option<u32>, String> {
    Ok(given.number::<i32>(keyword)?.filter(|number| *number > 0).map(i32::unsigned_abs))
}

fn is_utf8(encoding: &str) -> bool {
    ["utf8", "unicode", "auto"].contains(&encoding.to_ascii_lowercase().replace(['-', '_'], "").as_str())
}
