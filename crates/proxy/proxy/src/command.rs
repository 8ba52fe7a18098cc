//! `quorate proxy` without a cluster: one service from flags, or any number from a file.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_service_catalog::{
    AcmeSettings, Catalog, ListenAddress, Policy, Problem, Protocol, ProxySettings, Service, Target,
};
use quorate_timing::duration;
use tokio::signal::unix::{SignalKind, signal};

use crate::reload::Source;
use crate::table::Draft;
use crate::{Error, Proxy};

/// The name of the service that `--listen` and `--to` describe.
const SERVICE_OF_FLAGS: &str = "default";

/// The flags of `quorate proxy`. Those of the process override the section `[proxy]` of the file.
#[derive(clap::Args, Clone, Debug)]
#[command(group(clap::ArgGroup::new("standalone").args(["listen", "config"])))]
pub struct Options {
    /// Where clients connect: 127.0.0.1:8080, or :8080 for all addresses.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', requires = "to")]
    listen: Vec<ListenAddress>,
    /// The targets, separated by commas. A Unix socket is unix:/PATH.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', requires = "listen", conflicts_with = "config")]
    to: Vec<String>,
    /// How a target is chosen: round-robin (default), random, max-connections, least-connections, two-choices or hash.
    #[arg(long, requires = "listen", conflicts_with = "config")]
    policy: Option<Policy>,
    /// What clients speak: http (default), http2, tcp or udp.
    #[arg(long, requires = "listen", conflicts_with = "config")]
    protocol: Option<Protocol>,
    /// A TOML file with services. It is read again when it changes, and on SIGHUP.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Only check the configuration and its certificates. No port is opened.
    #[arg(long, requires = "standalone")]
    check: bool,
    /// Threads that serve clients [default: one for each core].
    #[arg(long, value_name = "COUNT")]
    threads: Option<usize>,
    /// Where sites without `listen` serve HTTPS [default: :443].
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    https: Vec<ListenAddress>,
    /// Where they redirect to HTTPS; without an address, nowhere [default: :80].
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', num_args = 0..=1)]
    http: Option<Vec<ListenAddress>>,
    /// The CA of sites: a key of [proxy.acme], like accept_terms=true for Let's Encrypt; may be repeated. It replaces that whole table.
    #[arg(long, value_name = "KEY=VALUE")]
    acme: Vec<String>,
    /// Where to serve /health, /metrics and /report.
    #[arg(long, value_name = "ADDRESS")]
    admin: Option<ListenAddress>,
    /// Where to answer DNS questions with the healthy targets.
    #[arg(long, value_name = "ADDRESS")]
    dns: Option<ListenAddress>,
    /// The domain of those names [default: quorate].
    #[arg(long, value_name = "DOMAIN")]
    dns_domain: Option<String>,
    /// Log requests as JSON to this file, or with - to standard output.
    #[arg(long, value_name = "FILE")]
    access_log: Option<PathBuf>,
    /// The share of requests to log, from 0 to 1 [default: 1].
    #[arg(long, value_name = "SHARE")]
    access_log_sample: Option<f64>,
    /// Open connections of clients; further ones wait [default: by the limit on open files].
    #[arg(long, value_name = "COUNT")]
    clients_max: Option<usize>,
    /// How long open connections may go on after SIGTERM or a takeover [default: 30s].
    #[arg(long, value_name = "TIME", value_parser = duration::stored::parse)]
    drain_timeout: Option<Duration>,
    /// A Unix socket. If a proxy listens there, this one takes over its ports without losing a connection.
    #[arg(long, value_name = "PATH")]
    takeover: Option<PathBuf>,
    /// The folders below which Unix sockets may be targets, separated by commas [default: none with a cluster, otherwise all].
    #[arg(long, value_name = "FOLDER", value_delimiter = ',')]
    socket_dirs: Vec<PathBuf>,
    /// The folders below which programs may be health checks, separated by commas [default: none with a cluster, otherwise all].
    #[arg(long, value_name = "FOLDER", value_delimiter = ',')]
    check_dirs: Vec<PathBuf>,
    /// A folder for what the proxy needs after a restart [default: $STATE_DIRECTORY, or ~/.local/state/quorate/proxy].
    #[arg(long, value_name = "FOLDER")]
    state: Option<PathBuf>,
}

impl Options {
    /// Whether the services come from flags or a file, and not from a cluster.
    pub fn is_standalone(&self) -> bool {
        self.config.is_some() || !self.listen.is_empty()
    }

    /// The settings that the flags give.
    ///
    /// # Errors
    /// When a flag is wrong.
    pub fn settings(&self) -> Result<ProxySettings, Error> {
        self.over(ProxySettings::default())
    }

    fn over(&self, file: ProxySettings) -> Result<ProxySettings, Error> {
        let wrong = |key: &str, why: String| Error::configuration(format!("--{}: {why}", key.replace('_', "-")));
        let acme = if self.acme.is_empty() { Ok(file.acme) } else { AcmeSettings::from_flags(&self.acme) };
        let everywhere = Vec::from_iter(self.is_standalone().then(|| PathBuf::from("/")));
        let allowed = |flag: &Vec<PathBuf>, of_file| {
            [flag.clone(), of_file, everywhere.clone()]
                .into_iter()
                .find(|folders| !folders.is_empty())
                .unwrap_or_default()
        };
        let settings = ProxySettings {
            https: if self.https.is_empty() { file.https } else { self.https.clone() },
            http: self.http.clone().unwrap_or(file.http),
            acme: acme.map_err(|why| wrong("acme", why))?,
            socket_dirs: allowed(&self.socket_dirs, file.socket_dirs),
            check_dirs: allowed(&self.check_dirs, file.check_dirs),
            threads: self.threads.or(file.threads),
            admin: self.admin.or(file.admin),
            dns: self.dns.or(file.dns),
            dns_domain: self.dns_domain.clone().unwrap_or(file.dns_domain),
            access_log: self.access_log.clone().or(file.access_log),
            access_log_sample: self.access_log_sample.unwrap_or(file.access_log_sample),
            clients_max: self.clients_max.or(file.clients_max),
            drain_timeout: self.drain_timeout.unwrap_or(file.drain_timeout),
            takeover: self.takeover.clone().or(file.takeover),
            state: self.state.clone().or(file.state),
        };
        settings.check().map_err(|(key, why)| wrong(key, why))?;
        Ok(settings)
    }

    fn catalog(&self) -> Catalog {
        let service = Service {
            listen: self.listen.clone(),
            targets: self.to.iter().map(|address| Target::new(address.trim())).collect(),
            policy: self.policy.unwrap_or_default(),
            protocol: self.protocol.unwrap_or_default(),
            ..Service::default()
        };
        Catalog { services: [(SERVICE_OF_FLAGS.to_owned(), service)].into(), ..Catalog::default() }
    }
}

/// Runs a proxy with the services of the flags or the file, until it has drained.
///
/// # Errors
/// When it cannot start.
pub fn run(options: Options) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(serve(options))
}

async fn serve(options: Options) -> Result<(), Error> {
    if !options.is_standalone() {
        return Err(Error::configuration("name the services: give --listen and --to, or --config".to_owned()));
    }
    let hangup = signal(SignalKind::hangup())?;
    let source = options.config.as_deref().map(Source::open).transpose()?;
    let of_file = source.as_ref().map(|source| source.file.settings.clone()).unwrap_or_default();
    let settings = options.over(of_file.clone())?;
    if options.check {
        if let Some(folder) = settings.access_log.as_deref().and_then(Path::parent)
            && !Path::new(".").join(folder).is_dir()
        {
            let why = format!("access_log: there is no folder {}. Create it, or choose another", folder.display());
            return Err(Error::configuration(why));
        }
        for warning in source.as_ref().map_or_else(|| warnings_of_flags(&settings), |source| source.warnings(&settings))
        {
            let _ = writeln!(std::io::stderr(), "warning: {warning}"); // a warning changes no outcome
        }
        return match &source {
            Some(source) => check(&source.file.catalog, &settings).map_err(|problems| source.explain(&problems)),
            None => check(&options.catalog(), &settings).map_err(of_flags),
        };
    }
    let proxy = Proxy::start(settings).await?;
    match source {
        Some(mut source) => {
            source.begin(&proxy).await?;
            tokio::spawn(source.follow(proxy.clone(), of_file, hangup));
        }
        None => {
            warnings_of_flags(proxy.settings()).iter().for_each(|warning| tracing::warn!("{warning}"));
            proxy.apply_whole(options.catalog()).await.map_err(of_flags)?;
        }
    }
    proxy.until_drained().await;
    Ok(())
}

fn check(catalog: &Catalog, settings: &ProxySettings) -> Result<(), Vec<Problem>> {
    let mut catalog = catalog.clone();
    catalog.complete(settings);
    let mut confined = catalog.clone();
    let forbidden = crate::server::sockets::confine(&mut confined, settings);
    let mut problems = if forbidden.is_empty() { confined.problems() } else { catalog.problems() };
    problems.extend(forbidden);
    problems.extend(crate::certificates::unorderable(&catalog, settings));
    problems
        .extend(catalog.services.iter().filter_map(|(name, service)| Draft::new(name, service.clone(), None).err()));
    for (name, service) in &catalog.services {
        if let Some(program) =
            service.health.as_ref().and_then(|health| health.command.as_ref()).filter(|it| !it.is_file())
        {
            let _ = writeln!(std::io::stderr(), "warning: services.{name}.health: {}", no_program(program));
        }
    }
    if let Some(program) = settings.acme.dns_command.as_ref().filter(|program| !program.is_file()) {
        let _ = writeln!(std::io::stderr(), "warning: proxy.acme.dns_command: {}", no_program(program));
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let _ = writeln!(std::io::stdout(), "the configuration is valid"); // the exit status says the same
    Ok(())
}

fn no_program(path: &Path) -> String {
    format!("there is no file {path:?}. Name a program without arguments", path = path.display().to_string())
}

/// The flags of the process that have no effect.
pub fn warnings_of_flags(settings: &ProxySettings) -> Vec<String> {
    settings.warnings().into_iter().map(|(key, why)| format!("--{}: {why}", key.replace('_', "-"))).collect()
}

/// Names the flags that the problems come from.
fn of_flags(problems: Vec<Problem>) -> Error {
    let line = |Problem { key, message, .. }| format!("--{}: {message}", if key == "targets" { "to" } else { &key });
    Error::Configuration(problems.into_iter().map(line).collect())
}
