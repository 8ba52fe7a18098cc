//! `GET /v1/time`: the clocks of this node, so that clients can compare how fast clocks run.

use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::content::{Reply, Served};
use super::permission::Needs;
use super::route::routes;
use std::future::ready;

/// The path of the request.
pub const PATH: &str = "/v1/time";

routes! {
    |services, name, head, body|

    /// Read the node's chip clock.
    ///
    /// Two readings tell how fast it goes against your own: `quorate time show` does that.
    readClock: GET "/v1/time" -> TimeRow {
        needs: Needs::Login,
        run: ready(read()),
    }
}

/// A reading of a node's clocks.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TimeRow {
    /// The monotonic clock that leases are counted on: nanoseconds since a moment that only this node knows.
    pub chip_ns: u64,
    /// The source of that clock, as the kernel names it.
    pub source: String,
    /// The same without the time for which the machine was suspended.
    pub unsteered_ns: u64,
    /// The clock of the system, which a time service adjusts to follow other clocks. No lease is counted on it.
    #[serde(default)]
    pub system_ns: u64,
    /// The frequency of the processor, in MHz, if the kernel knows it.
    pub processor_mhz: Option<f64>,
}

fn processor_mhz() -> Option<f64> {
    let cpu_info = std::fs::read_to_string("/proc/cpuinfo").ok()?;
    let line = cpu_info.lines().find(|line| line.starts_with("cpu MHz"))?;
    line.split_once(':')?.1.trim().parse().ok()
}

pub(super) fn read() -> Served<TimeRow> {
    let source = std::fs::read_to_string("/sys/devices/system/clocksource/clocksource0/current_clocksource");
    let row = TimeRow {
        source: source.map_or_else(|_| "unknown".to_owned(), |source| source.trim().to_owned()),
        processor_mhz: processor_mhz(),
        unsteered_ns: clock::unsteered().0,
        system_ns: clock::steered().0,
        chip_ns: clock::now().0,
    };
    Ok(Reply::of(&row))
}
