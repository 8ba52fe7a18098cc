//! The flags of the log, which all servers have, and the signal that changes its level.

use std::time::Duration;

use anyhow::Context;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use quorate_logging::{Format, Level, Settings};
use quorate_timing::duration;
use tokio::signal::unix::{SignalKind, signal};

const LEVEL: &str = "QUORATE_LOG_LEVEL";
const FORMAT: &str = "QUORATE_LOG_FORMAT";
const SLOW_REQUEST: &str = "QUORATE_LOG_SLOW_REQUEST";
/// The default of `--log-slow-request`.
pub const SLOW_REQUEST_DEFAULT: Duration = Duration::from_secs(1);
/// How long SIGUSR1 turns `debug` on.
const DEBUG_BY_SIGNAL: Duration = Duration::from_secs(600);

/// The flags of a command that runs until it is stopped.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct LogArgs {
    /// The least level that is logged. SIGUSR1 turns debug on for 10 minutes, or off again.
    #[arg(long, env = LEVEL, value_name = "LEVEL", default_value = "info", value_parser = level(), help_heading = "Log")]
    log_level: Level,
    /// The form of the log's lines.
    #[arg(long, env = FORMAT, value_name = "FORMAT", default_value = "text", value_parser = format(), help_heading = "Log")]
    log_format: Format,
}

/// The flags of a command that also serves requests.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct RequestLogArgs {
    #[command(flatten)]
    log: LogArgs,
    /// Log a request that takes this long, with where its time went; or `off`.
    #[arg(long, env = SLOW_REQUEST, value_name = "TIME", default_value = "1s", value_parser = threshold, help_heading = "Log")]
    log_slow_request: Threshold,
}

/// Not a bare `Option`, which clap takes for a flag that may be missing.
#[derive(Clone, Copy, Debug)]
struct Threshold(Option<Duration>);

impl LogArgs {
    /// What the flags say.
    pub fn settings(self) -> Settings {
        Settings { level: self.log_level, format: self.log_format, slow_request: None }
    }
}

impl RequestLogArgs {
    /// What the flags say.
    pub fn settings(self) -> Settings {
        Settings { slow_request: self.log_slow_request.0, ..self.log.settings() }
    }
}

/// Parses the name of a level. `warning` is the word of events.
pub fn level() -> impl TypedValueParser<Value = Level> {
    let name = |level: Level| PossibleValue::new(level.name()).aliases((level == Level::Warn).then_some("warning"));
    let named = |name: String| Level::ALL.into_iter().find(|level| level.name() == name).unwrap_or(Level::Warn);
    PossibleValuesParser::new(Level::ALL.map(name)).map(named)
}

/// `console` is etcd's word for text.
fn format() -> impl TypedValueParser<Value = Format> {
    let names = [PossibleValue::new(Format::Text.name()).alias("console"), PossibleValue::new(Format::Json.name())];
    PossibleValuesParser::new(names).map(|name| if name == Format::Json.name() { Format::Json } else { Format::Text })
}

fn threshold(text: &str) -> Result<Threshold, String> {
    if text == "off" { Ok(Threshold(None)) } else { duration::parse(text).map(|time| Threshold(Some(time))) }
}

/// The variables that make a child process log as this one does.
pub fn variables() -> [(&'static str, String); 3] {
    let Settings { level, format, slow_request } = quorate_logging::settings();
    let slow_request = slow_request.map_or_else(|| "off".to_owned(), duration::format);
    [(LEVEL, level.name().to_owned()), (FORMAT, format.name().to_owned()), (SLOW_REQUEST, slow_request)]
}

/// Starts the log of a server, and obeys SIGUSR1 from now on.
///
/// A signal needs no port and no login, and only the owner of the process can send it. It has a thread of its own, since it is wanted
/// most when the others are stuck.
pub fn start(settings: Settings) -> anyhow::Result<()> {
    quorate_logging::start(settings).context("cannot start the thread of the log")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut signals = {
        let _context = runtime.enter();
        signal(SignalKind::user_defined1())?
    };
    let obey = move || {
        while runtime.block_on(signals.recv()).is_some() {
            match quorate_logging::level().level {
                Level::Debug => quorate_logging::unset_level(),
                _ => quorate_logging::set_level(Level::Debug, Some(DEBUG_BY_SIGNAL)),
            }
        }
    };
    std::thread::Builder::new().name("log-signal".to_owned()).spawn(obey).context("cannot start a thread")?;
    Ok(())
}
