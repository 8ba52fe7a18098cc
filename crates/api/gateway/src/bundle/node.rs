//! The files that each node gives to a bundle. No part has much more than 1 MiB, except the metrics of many keyspaces.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use quorate_frontend::{Frontend, offload};
use quorate_node::config::Config;
use quorate_runtime::{clock, flight};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::File;
use crate::known::{chains, nodes};
use crate::pages;
use crate::refusal::Refused;
use crate::service::Services;
use crate::survey::Question;

/// How many events the running flight recorders of a node give together.
const FLIGHT_EVENTS_MAX: usize = 2 * flight::EVENT_COUNT;
/// How many files of loops that broke a node gives, and how much of each.
const BROKEN_LEN_MAX: usize = 2;
const BROKEN_BYTES_MAX: u64 = 1 << 20;

/// Asks a node for some of its files.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part {
    Release,
    Config,
    Log,
    Metrics,
    Nodes,
    Chains,
    Flight,
    FlightOfBroken,
}

impl Part {
    pub const ALL: [Self; 8] = [
        Self::Release,
        Self::Config,
        Self::Log,
        Self::Metrics,
        Self::Nodes,
        Self::Chains,
        Self::Flight,
        Self::FlightOfBroken,
    ];

    /// Its file or its folder, within the folder of the node.
    pub fn path(self) -> &'static str {
        match self {
            Self::Release => "release.json",
            Self::Config => "config.toml",
            Self::Log => "log.txt",
            Self::Metrics => "metrics.txt",
            Self::Nodes => "nodes.json",
            Self::Chains => "chains.json",
            Self::Flight => "flight/",
            Self::FlightOfBroken => "flight-of-broken/",
        }
    }

    async fn files(self, services: &Services) -> Result<Vec<File>, Refused> {
        let frontend = services.frontend();
        let text = match self {
            Self::Release => release(frontend),
            Self::Config => {
                let text = config(frontend)?.shareable();
                text.map_err(|error| Refused::conflict(format!("it cannot be written as TOML: {error}")))?
            }
            Self::Log => quorate_logging::recent_lines(),
            Self::Metrics => pages::metrics(frontend).await,
            Self::Nodes => pages::to_json(&nodes::known(frontend).await?),
            Self::Chains => pages::to_json(&chains::known(frontend).await?),
            Self::Flight => {
                let data = config(frontend)?.data.clone();
                return Ok(offload(move || running_recorders(&data)).await?);
            }
            Self::FlightOfBroken => {
                let data = config(frontend)?.data.clone();
                return Ok(offload(move || written_recorders(&data)).await?);
            }
        };
        Ok(vec![(self.path().to_owned(), text)])
    }
}

impl Question for Part {
    const NAME: &'static str = "debug-bundle";
    type Answer = Vec<File>;

    async fn answer(self, services: &Services) -> Result<Vec<File>, String> {
        self.files(services).await.map_err(|Refused(_, why)| why)
    }
}

fn config(frontend: &Frontend) -> Result<&Config, Refused> {
    frontend.config.as_deref().ok_or_else(|| Refused::not_found("it runs without a configuration"))
}

/// The two clocks are read together, so that the times of a flight recorder can be turned into those of the log.
fn release(frontend: &Frontend) -> String {
    let release = json!({
        "release": env!("CARGO_PKG_VERSION"),
        "feature_level": frontend.topology.level(),
        "kernel": rustix::system::uname().release().to_string_lossy(),
        "architecture": std::env::consts::ARCH,
        "processors": std::thread::available_parallelism().ok(),
        "log_level": quorate_logging::level().level,
        "time_ms": clock::wall_ms(),
        "clock_ns": clock::now().0,
    });
    format!("{release:#}\n")
}

fn running_recorders(data: &Path) -> Vec<File> {
    let rings = flight::published();
    let share = FLIGHT_EVENTS_MAX / rings.len().max(1);
    rings.iter().map(|(path, ring)| (name(Part::Flight, data, path), ring.newest(share))).collect()
}

/// The newest files that loops wrote when they broke, also before a restart.
fn written_recorders(data: &Path) -> Vec<File> {
    let keyspaces = fs::read_dir(data.join("keyspaces")).into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = keyspaces.chain([data.to_owned()]).map(|folder| folder.join(flight::FILE));
    let dated = |path: PathBuf| {
        let about = path.symlink_metadata().ok().filter(fs::Metadata::is_file)?;
        Some((about.modified().ok()?, path))
    };
    let mut written = Vec::from_iter(paths.filter_map(dated));
    written.sort();
    let read = |path: &Path| {
        let mut text = String::new();
        fs::File::open(path).ok()?.take(BROKEN_BYTES_MAX).read_to_string(&mut text).ok()?;
        Some((name(Part::FlightOfBroken, data, path), text))
    };
    written.iter().rev().take(BROKEN_LEN_MAX).filter_map(|(_, path)| read(path)).collect()
}

/// Names a recorder by the number of its keyspace, which is also the name of the keyspace's folder.
fn name(part: Part, data: &Path, path: &Path) -> String {
    let number = path.parent().filter(|folder| *folder != data).and_then(Path::file_name);
    format!("{}keyspace-{}.txt", part.path(), number.map_or("0".into(), |number| number.to_string_lossy()))
}
