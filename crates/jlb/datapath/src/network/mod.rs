//! Sets up the kernel's network with `ip`, and keeps it so.
//!
//! | module | has |
//! |--------|-----|
//! | `devices` | the network cards of the machine |
//! | `setup` | the routes, rules and settings of each role. They outlive the process |
//! | `switches` | those settings |
//! | `rules` | those rules that come before the kernel's own addresses |
//! | `neighbours` | ARP and neighbour discovery, which end with the process |
//! | `repair` | puts back what another program has removed |
//! | `announce` | the routes for a routing daemon, which end with the process |

mod announce;
mod devices;
mod neighbours;
mod repair;
mod rules;
mod setup;
mod switches;

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use serde_json::Value;
use tappers::{Interface, Tun};

pub(crate) use self::announce::announce;
pub use self::announce::hold_routes;
pub(crate) use self::devices::{Device, Devices};
pub(crate) use self::neighbours::{Neighbours, Remark};
pub(crate) use self::repair::repair;
pub(crate) use self::setup::{Applied, Setup, is_for_other_roles, remove};

/// The name of the TUN device.
pub(crate) const TUN: &str = "quorate0";
/// The table with the routes to the TUN device, the preference of its rules, and the mark of replies that have passed that device.
pub(crate) const NUMBER: u32 = 6080;

/// The address from which this machine reaches others.
///
/// # Errors
/// When it has no default route.
pub fn default_address() -> anyhow::Result<IpAddr> {
    // This asks the routing table, and sends nothing.
    let mut routes = ["-4 route get 192.0.2.1", "-6 route get 2001:db8::1"].into_iter().flat_map(query).flatten();
    let address = routes.find_map(|route| route["prefsrc"].as_str()?.parse().ok());
    address.context("cannot tell at which address other machines reach this one: say --address")
}

/// All addresses of this machine.
///
/// # Errors
/// When `ip` fails.
pub fn own_addresses() -> anyhow::Result<Vec<IpAddr>> {
    Ok(query("address show")?.iter().flat_map(devices::networks).map(|network| network.addr()).collect())
}

/// The unspecified address of the same family.
pub(crate) fn any_address_like(ip: IpAddr) -> IpAddr {
    if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Opens the TUN device, which takes packets of up to `mtu` bytes.
pub(crate) fn open_tun(mtu: u32) -> anyhow::Result<Tun> {
    if query(&format!("link show dev {TUN}")).is_err() {
        ip(&format!("tuntap add dev {TUN} mode tun"))?;
        let _ = ip(&format!("link set dev {TUN} addrgenmode none")); // fails where the kernel has no IPv6
    }
    let mut tun = Tun::new_named(Interface::new(TUN)?).with_context(|| {
        format!("cannot open {TUN}. Does another role run here? One process can have several: see --also")
    })?;
    tun.set_nonblocking(true)?;
    ip(&format!("link set dev {TUN} mtu {mtu} txqueuelen 4096 multicast off up"))?;
    Ok(tun)
}

fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "-4" } else { "-6" }
}

/// What `ip` lists.
fn query(words: &str) -> anyhow::Result<Vec<Value>> {
    let listed: Vec<Value> = serde_json::from_str(&ip(&format!("-json {words}"))?).context("`ip` is too old")?;
    Ok(listed.into_iter().filter(|item| item.as_object().is_some_and(|it| it.len() > 1)).collect())
}

fn ip(words: &str) -> anyhow::Result<String> {
    run("ip", words, "", "iproute2")
}

/// Runs these commands of `ip`. One that fails does not stop the others.
fn batch(family: &str, commands: &[String]) -> anyhow::Result<()> {
    if !commands.is_empty() {
        run("ip", &format!("{family} -force -batch -"), &(commands.join("\n") + "\n"), "iproute2")?;
    }
    Ok(())
}

fn run(program: &str, words: &str, input: &str, package: &str) -> anyhow::Result<String> {
    let mut command = Command::new(program);
    command.args(words.split_whitespace()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child =
        command.spawn().with_context(|| format!("cannot run `{program}`: install the package {package}"))?;
    let mut stdin = child.stdin.take().expect("it is piped");
    let output = std::thread::scope(|scope| {
        if !input.is_empty() {
            scope.spawn(move || stdin.write_all(input.as_bytes())); // it may have much to say before it has read all
        }
        child.wait_with_output()
    })?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        let advice = if rustix::process::geteuid().is_root() { "" } else { ". This role needs root" };
        bail!("`{program} {words}` failed: {}{advice}", said.lines().next().unwrap_or_default());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
