//! How long the addresses of a name are valid: asks the name servers of resolv.conf the question that the system's resolver has just asked.
//!
//! Only the time is taken from the answer. So a wrong or forged answer can make the next lookup early or late, and nothing else. The servers
//! are also asked to confirm that a name is gone, since some setups of NSS say that whenever no server answers.
//!
//! Source: resolv.conf(5), for the order in which search domains are tried.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::names::{REFRESH, any_address_for};

/// How long one server may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest answer to a question without EDNS.
const ANSWER_BYTES_MAX: usize = 512;
/// As many as the system's resolver asks.
const SERVERS_MAX: usize = 3;
/// How many inquiries run at once in the process; each takes a socket.
const INQUIRIES_MAX: usize = 64;
static INQUIRIES: Semaphore = Semaphore::const_new(INQUIRIES_MAX);

/// The questions about one name.
pub(super) struct Inquiry {
    servers: Vec<SocketAddr>,
    /// The name with each search domain, in the order in which they are tried.
    candidates: Vec<String>,
    /// What the system's resolver has found.
    found: Vec<IpAddr>,
}

impl Inquiry {
    /// `None` if the name is not one of DNS. It reads files, so it may block.
    pub fn prepare(host: &str, found: &[SocketAddr]) -> Option<Self> {
        if is_local(host, &String::from_utf8_lossy(&std::fs::read("/etc/hosts").unwrap_or_default())) {
            return None;
        }
        let (settings, _) = resolv_conf::Config::parse_with_errors(&std::fs::read("/etc/resolv.conf").ok()?);
        let servers = settings.get_nameservers_or_local().into_iter().take(SERVERS_MAX);
        Some(Self {
            servers: servers.map(|server| SocketAddr::new(server.into(), 53)).collect(),
            candidates: candidates(host, &settings),
            found: found.iter().map(SocketAddr::ip).collect(),
        })
    }

    /// `None` if no server tells it.
    pub async fn ttl(self) -> Option<Duration> {
        let _turn = INQUIRIES.acquire().await;
        for &server in &self.servers {
            for candidate in &self.candidates {
                match timeout(ANSWER_TIMEOUT, self.ask(server, candidate)).await {
                    Ok(Some(Some(ttl))) => return Some(ttl),
                    Ok(Some(None)) => {}
                    Ok(None) | Err(_) => break,
                }
            }
        }
        None
    }

    /// Whether some server answers all questions, and has no address.
    pub async fn confirms_absence(self) -> bool {
        let _turn = INQUIRIES.acquire().await;
        'servers: for &server in &self.servers {
            for candidate in &self.candidates {
                if !matches!(timeout(ANSWER_TIMEOUT, self.ask(server, candidate)).await, Ok(Some(None))) {
                    continue 'servers;
                }
            }
            return true;
        }
        false
    }

    /// `None` if the server gives no answer, and `Some(None)` if the answer has no address.
    async fn ask(&self, server: SocketAddr, name: &str) -> Option<Option<Duration>> {
        let kind = if self.found.iter().any(IpAddr::is_ipv4) { TYPE::A } else { TYPE::AAAA };
        let mut query = Packet::new_query(rand::random());
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        query.questions.push(Question::new(Name::new(name).ok()?, kind.into(), CLASS::IN.into(), false));
        let socket = UdpSocket::bind(any_address_for(&server)).await.ok()?;
        socket.connect(server).await.ok()?;
        socket.send(&query.build_bytes_vec().ok()?).await.ok()?;
        let mut answer = [0; ANSWER_BYTES_MAX];
        let len = socket.recv(&mut answer).await.ok()?;
        let answer = Packet::parse(&answer[..len]).ok().filter(|answer| answer.id() == query.id())?;
        matches!(answer.rcode(), RCODE::NoError | RCODE::NameError).then(|| self.ttl_in(&answer))
    }

    /// The shortest time of any record, since an alias can expire before the addresses do.
    fn ttl_in(&self, answer: &Packet<'_>) -> Option<Duration> {
        let address = |data: &RData<'_>| match data {
            RData::A(record) => Some(IpAddr::from(record.address.to_be_bytes())),
            RData::AAAA(record) => Some(IpAddr::from(record.address.to_be_bytes())),
            _ => None,
        };
        let addresses = Vec::from_iter(answer.answers.iter().filter_map(|record| address(&record.rdata)));
        let seconds = answer.answers.iter().map(|record| record.ttl).min().filter(|_| !addresses.is_empty())?;
        let ttl = Duration::from_secs(seconds.into());
        // Otherwise the name has changed between the two questions, and the time is that of other addresses.
        Some(if addresses.iter().all(|ip| self.found.contains(ip)) { ttl } else { ttl.min(REFRESH) })
    }
}

/// Whether the machine answers for this name by itself, so that no server should hear of it.
fn is_local(host: &str, hosts_file: &str) -> bool {
    let host = host.trim_end_matches('.');
    let entries = hosts_file.lines().map(|line| line.split('#').next().unwrap_or_default());
    host.rsplit('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
        || entries.flat_map(str::split_ascii_whitespace).any(|name| name.eq_ignore_ascii_case(host))
}

fn candidates(host: &str, settings: &resolv_conf::Config) -> Vec<String> {
    if let Some(whole) = host.strip_suffix('.') {
        return vec![whole.to_owned()];
    }
    let domains = settings.get_last_search_or_domain().map(|domain| domain.trim_end_matches('.'));
    let mut names =
        Vec::from_iter(domains.filter(|domain| !domain.is_empty()).map(|domain| format!("{host}.{domain}")));
    let is_tried_first = host.matches('.').count() >= settings.ndots as usize;
    names.insert(if is_tried_first { 0 } else { names.len() }, host.to_owned());
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_domains_are_tried_in_the_resolvers_order() {
        let (settings, _) = resolv_conf::Config::parse_with_errors(b"search a.test b.test.\noptions ndots:2\n");
        assert_eq!(candidates("db.x", &settings), ["db.x.a.test", "db.x.b.test", "db.x"]);
        assert_eq!(candidates("db.x.y", &settings), ["db.x.y", "db.x.y.a.test", "db.x.y.b.test"]);
        assert_eq!(candidates("db.", &settings), ["db"]);
    }

    #[test]
    fn no_server_hears_of_a_name_in_the_hosts_file() {
        let local =
            ["DB", "db.test.", "app.localhost", "old"].map(|host| is_local(host, "10.0.0.1 db db.test # old\n"));
        assert_eq!(local, [true, true, true, false]);
    }
}
