//! Keeps the addresses of one name fresh.
//!
//! The addresses come from the system's resolver, so /etc/hosts, search domains and NSS work as for every other program. That resolver
//! does not tell how long they are valid, so [`super::ttl`] asks for that. A failed lookup keeps the last addresses, since a resolver
//! that is down says nothing about the targets. But a name that the resolver denies loses them, since they may be somebody else's.
//!
//! Rejected: taking the addresses from a DNS library too. It would not know NSS, and would disagree with the other programs of the machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quorate_service_catalog::Protocol;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{info, warn};

use super::ttl::Inquiry;
use crate::backend::{Found, Machine, Name};

/// The shortest time between two lookups, which is also the time after one that failed.
const REFRESH_MIN: Duration = Duration::from_secs(1);
/// The time between two lookups if the TTL is unknown, and the longest while a machine of the name cannot be reached.
pub(super) const REFRESH: Duration = Duration::from_secs(5);
/// The longest time between two lookups. Docker, for one, gives a TTL of ten minutes to addresses that can change at any moment.
const REFRESH_MAX: Duration = Duration::from_secs(30);
/// How many lookups run at once in the process; each takes a thread.
const LOOKUPS_MAX: usize = 16;
static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

/// What glibc and musl call `EAI_NONAME` and `EAI_NODATA`. The standard library passes on only the text, which no locale changes here.
const NO_SUCH_NAME: [&str; 4] = [
    "Name or service not known",
    "No address associated with hostname",
    "Name does not resolve",
    "Name has no usable address",
];

/// Why a lookup has found no address.
struct Miss {
    why: String,
    /// Whether the resolver says that there is none.
    says_gone: bool,
}

/// Calls `on_change` whenever the name has other machines than before, or its first lookup has failed.
pub(super) async fn run(service: Arc<str>, name: Arc<Name>, protocol: Protocol, on_change: impl Fn()) {
    loop {
        let (found, inquiry) = match look_up(&name.address, protocol).await {
            Ok((machines, inquiry)) => (Found { machines, failure: None }, inquiry),
            Err(Miss { why, says_gone }) => {
                let last = name.found.borrow().machines.clone();
                let is_gone =
                    says_gone && !last.is_empty() && Box::pin(is_confirmed_gone(&name.address, last.concat())).await;
                (Found { machines: if is_gone { Vec::new() } else { last }, failure: Some(why) }, None)
            }
        };
        let (looked_up, has_failed) = (Instant::now(), found.failure.is_some());
        if publish(&service, &name, found) {
            on_change();
        }
        let ttl = match inquiry {
            Some(inquiry) => timeout_at(looked_up + REFRESH, Box::pin(inquiry.ttl())).await.ok().flatten(),
            None => has_failed.then_some(REFRESH_MIN),
        };
        let pause = ttl.unwrap_or(REFRESH).clamp(REFRESH_MIN, REFRESH_MAX);
        sleep_until(looked_up + pause.min(REFRESH)).await;
        let _ = timeout_at(looked_up + pause, name.doubt.notified()).await;
    }
}

/// Logs what differs from the last lookup, and says whether the targets of the service have to change.
fn publish(service: &str, name: &Name, found: Found) -> bool {
    let before = name.found.send_replace(found);
    let (found, target) = (name.found.borrow(), &name.address);
    let addresses =
        || Vec::from_iter(found.machines.iter().flatten().map(|address| address.ip().to_string())).join(", ");
    match (&before.failure, &found.failure) {
        (_, Some(why)) if found.machines.is_empty() && (before.failure.is_none() || !before.machines.is_empty()) => {
            warn!(service, "{why}")
        }
        (None, Some(why)) => warn!(service, "{why}. Its last addresses stay in use: {}", addresses()),
        (_, None) if before != *found => info!("target {target} of service {service} resolves to {}", addresses()),
        _ => {}
    }
    before.machines != found.machines || before == Found::default()
}

async fn look_up(address: &str, protocol: Protocol) -> Result<(Vec<Machine>, Option<Inquiry>), Miss> {
    let (turn, address) = (LOOKUPS.acquire().await, address.to_owned());
    let blocking = move || {
        let _turn = turn; // the thread goes on when the name's task is stopped
        let found = address.to_socket_addrs();
        let found = found.map_err(|error| {
            let says_gone = NO_SUCH_NAME.iter().any(|end| error.to_string().ends_with(end));
            Miss { why: format!("cannot resolve {address} ({error}): check the name and the resolver"), says_gone }
        })?;
        let found = Vec::from_iter(found);
        if found.is_empty() {
            return Err(Miss { why: format!("{address} has no address: check the name"), says_gone: true });
        }
        let inquiry = Inquiry::prepare(quorate_tls::host_of(&address), &found);
        Ok((machines(found, protocol, has_route), inquiry))
    };
    tokio::task::spawn_blocking(blocking).await.map_err(|error| Miss { why: error.to_string(), says_gone: false })?
}

async fn is_confirmed_gone(address: &str, last: Vec<SocketAddr>) -> bool {
    let host = quorate_tls::host_of(address).to_owned();
    let Ok(Some(inquiry)) = tokio::task::spawn_blocking(move || Inquiry::prepare(&host, &last)).await else {
        return false;
    };
    inquiry.confirms_absence().await
}

/// Each address is a machine, with three exceptions for names of both families, where a server often listens on only one:
///
/// 1. UDP cannot try a second address, so it uses IPv4.
/// 2. One address of each family, as `localhost` has, is one machine, whose addresses are tried in the resolver's order.
/// 3. Addresses to which this machine has no route are left out.
fn machines(mut found: Vec<SocketAddr>, protocol: Protocol, has_route: impl Fn(&SocketAddr) -> bool) -> Vec<Machine> {
    let begins_with_ipv6 = found.first().is_some_and(SocketAddr::is_ipv6);
    found.sort_unstable();
    found.dedup();
    if found.iter().any(SocketAddr::is_ipv4) && found.iter().any(SocketAddr::is_ipv6) {
        match found[..] {
            _ if protocol == Protocol::Udp => found.retain(SocketAddr::is_ipv4),
            [ipv4, ipv6] => return vec![if begins_with_ipv6 { vec![ipv6, ipv4] } else { vec![ipv4, ipv6] }],
            _ if found.iter().any(&has_route) => found.retain(has_route),
            _ => {}
        }
    }
    found.into_iter().map(|address| vec![address]).collect()
}

/// Connecting a UDP socket sends nothing.
fn has_route(address: &SocketAddr) -> bool {
    UdpSocket::bind(any_address_for(address)).and_then(|socket| socket.connect(address)).is_ok()
}

/// What a socket that talks to `peer` is bound to.
pub(super) fn any_address_for(peer: &SocketAddr) -> (IpAddr, u16) {
    (if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(found: &str, protocol: Protocol) -> String {
        let found = found.split(' ').map(|ip| SocketAddr::new(ip.parse().expect("an address"), 80)).collect();
        let text = |machine: Machine| Vec::from_iter(machine.iter().map(|address| address.ip().to_string())).join("+");
        let has_route = |address: &SocketAddr| address.ip().to_string() != "fd00::9";
        Vec::from_iter(machines(found, protocol, has_route).into_iter().map(text)).join(" ")
    }

    #[test]
    fn each_address_is_a_machine_unless_both_families_make_that_unsafe() {
        assert_eq!(of("10.0.0.2 10.0.0.1 10.0.0.2", Protocol::Http), "10.0.0.1 10.0.0.2");
        assert_eq!(of("::1 127.0.0.1 127.0.0.1", Protocol::Tcp), "::1+127.0.0.1");
        assert_eq!(of("::1 127.0.0.1", Protocol::Udp), "127.0.0.1");
        assert_eq!(of("fd00::1 fd00::9 10.0.0.1", Protocol::Http), "10.0.0.1 fd00::1");
    }
}
