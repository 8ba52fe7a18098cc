//! Makes a node's configuration of etcd's settings.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;
use quorate_node::config::{
    AuthConfig, AutoCompactionMode, Bounds, ClientPort, ClientTlsConfig, Config, Encryption, MemberConfig,
    PeerTlsConfig, REQUEST_BYTES_MAX, SECRET_VARIABLE, Secret, TXN_OPS_MAX,
};
use quorate_server::{ClusterState, EtcdMember};

use super::given::Given;

const CLIENT_URL_DEFAULT: &str = "http://localhost:2379";
const PEER_URL_DEFAULT: &str = "http://localhost:2380";
/// The secret of the CA for `--peer-auto-tls`. Everybody knows it, as everybody can make a certificate that etcd takes with that flag.
const PUBLIC_SECRET: &str = "00000000000000000000000000000000000000000000000000000000000000ec";

/// What the settings say.
pub fn of(given: &mut Given) -> anyhow::Result<EtcdMember> {
    let name = given.text("name").unwrap_or("default").to_owned();
    let mut initial_cluster = initial_cluster(given)?;
    let advertised = given.list("initial-advertise-peer-urls").into_iter().min();
    let names_peer = advertised.is_some();
    let peer =
        advertised.or_else(|| initial_cluster.get(&name).cloned()).unwrap_or_else(|| PEER_URL_DEFAULT.to_owned());
    if initial_cluster.is_empty() {
        initial_cluster.insert(name.clone(), peer.clone());
    }
    let (peer, has_tls) = peer_address(&peer)?;
    let mut addresses = BTreeMap::new();
    for (name, url) in initial_cluster {
        addresses.insert(name, peer_address(&url)?.0);
    }
    let config = config(given, name, peer, has_tls)?;
    Ok(EtcdMember { config, names_peer, initial_cluster: addresses, state: state(given)? })
}

fn config(given: &mut Given, name: String, peer: String, has_tls: Encryption) -> anyhow::Result<Config> {
    let listen_client_urls =
        [urls(given, "listen-client-urls", CLIENT_URL_DEFAULT), given.list("listen-client-http-urls")].concat();
    let advertise_client_urls = urls(given, "advertise-client-urls", CLIENT_URL_DEFAULT);
    let advertised = advertise_client_urls.iter().map(|url| ClientPort::parse(url)).collect::<Result<Vec<_>, _>>();
    let advertised = advertised.map_err(anyhow::Error::msg).context("--advertise-client-urls")?;
    let client = advertised.iter().find_map(ClientPort::address).unwrap_or(&peer).to_owned();
    let (auto_compaction_mode, auto_compaction_retention) = auto_compaction(given)?;
    Ok(Config {
        cluster: given.text("initial-cluster-token").unwrap_or("etcd-cluster").to_owned(),
        node: 1,
        data: given.path("data-dir").unwrap_or_else(|| format!("{name}.etcd").into()),
        listen_client_urls: listen_client_urls.iter().map(|url| as_go_listens(url)).collect(),
        advertise_client_urls,
        listen_peer: Some(listen_peer(given, &peer, has_tls)?),
        listen_metrics: given.list("listen-metrics-urls").iter().map(|url| as_go_listens(url)).collect(),
        // A port beyond loopback has no TLS only if its URL says so.
        insecure: true,
        etcd_version: given.string("etcd-version"),
        hosts: given.list("host-whitelist"),
        sites: given.list("cors"),
        client_tls: client_tls(given)?,
        peer_tls: peer_tls(given, has_tls)?,
        auto_compaction_mode,
        auto_compaction_retention,
        bounds: bounds(given)?,
        auth: AuthConfig {
            token: given.string("auth-token"),
            token_ttl_s: given.number("auth-token-ttl")?,
            bcrypt_cost: given.number("bcrypt-cost")?,
            ..AuthConfig::default()
        },
        members: vec![MemberConfig { id: 1, name: Some(name), client, peer }],
        ..Config::default()
    })
}

fn auto_compaction(given: &mut Given) -> anyhow::Result<(Option<AutoCompactionMode>, Option<String>)> {
    let mode = given.parsed("auto-compaction-mode", |mode| AutoCompactionMode::from_str(mode, false))?;
    let retention = given.string("auto-compaction-retention");
    let is_time = |text: &str| text.parse::<u64>().is_err() && quorate_timing::duration::parse(text).is_ok();
    if matches!(mode, Some(AutoCompactionMode::Revision)) && retention.as_deref().is_some_and(is_time) {
        // etcd takes its nanoseconds for a number of revisions.
        given.warn("as in etcd, nothing is compacted with the mode `revision` and a time: say `periodic`".to_owned());
        return Ok((None, None));
    }
    Ok((mode, retention))
}

fn state(given: &Given) -> anyhow::Result<ClusterState> {
    match (given.text("initial-cluster-state").unwrap_or("new"), given.path("import")) {
        ("new", Some(file)) => Ok(ClusterState::Imported(file)),
        ("new", None) => Ok(ClusterState::New),
        ("existing", None) => Ok(ClusterState::Existing),
        ("existing", Some(_)) => {
            bail!("--import begins a new cluster: say --initial-cluster-state new, or leave it out to join one")
        }
        (other, _) => bail!("--initial-cluster-state is `{other}`: write new or existing"),
    }
}

/// The URL of each first member. Of several URLs for one name, all nodes take the first in their order.
fn initial_cluster(given: &Given) -> anyhow::Result<BTreeMap<String, String>> {
    let mut members = BTreeMap::<String, String>::new();
    for entry in given.list("initial-cluster") {
        let (name, url) = entry.split_once('=').with_context(|| {
            format!("--initial-cluster has `{entry}`: write NAME=URL, like db1=http://10.0.0.1:2380")
        })?;
        if members.get(name).is_none_or(|known| url < known.as_str()) {
            members.insert(name.to_owned(), url.to_owned());
        }
    }
    Ok(members)
}

fn urls(given: &Given, name: &str, default: &str) -> Vec<String> {
    some(given.list(name)).unwrap_or_else(|| vec![default.to_owned()])
}

fn some(list: Vec<String>) -> Option<Vec<String>> {
    Some(list).filter(|list| !list.is_empty())
}

/// Go takes `0.0.0.0` for all addresses of both families, and `localhost` for that of IPv4.
fn as_go_listens(url: &str) -> String {
    if url.starts_with("unix") {
        return url.to_owned();
    }
    url.replacen("://0.0.0.0:", "://[::]:", 1).replacen("://:", "://[::]:", 1).replacen(
        "://localhost:",
        "://127.0.0.1:",
        1,
    )
}

fn peer_address(url: &str) -> anyhow::Result<(String, Encryption)> {
    let port = ClientPort::parse(url).map_err(anyhow::Error::msg)?;
    let address = port
        .address()
        .with_context(|| format!("{url}: nodes need TCP and UDP between them, so write http:// or https://"))?;
    Ok((address.to_owned(), port.encryption))
}

/// The one of `--listen-peer-urls` at which other nodes arrive when they dial `advertised`.
fn listen_peer(given: &mut Given, advertised: &str, has_tls: Encryption) -> anyhow::Result<String> {
    let urls = urls(given, "listen-peer-urls", PEER_URL_DEFAULT);
    let ports = urls.iter().map(|url| peer_address(&as_go_listens(url))).collect::<anyhow::Result<Vec<_>>>()?;
    let port_of = |address: &str| address.rsplit(':').next().map(str::to_owned);
    let is_loopback = |address: &str| address.starts_with("127.") || address.starts_with("[::1]");
    let fitting = ports.iter().filter(|(_, encryption)| *encryption == has_tls);
    let best = fitting.min_by_key(|(address, _)| {
        (address != advertised, port_of(address) != port_of(advertised), is_loopback(address))
    });
    let (address, _) = best.context(
        "--listen-peer-urls and the member's URL in --initial-cluster must both be http://, or both https://",
    )?;
    if ports.len() > 1 {
        given.note(format!("--listen-peer-urls: only {address} is needed, since other nodes dial one address"));
    }
    Ok(address.clone())
}

fn client_tls(given: &mut Given) -> anyhow::Result<ClientTlsConfig> {
    let settings = ClientTlsConfig {
        cert_file: given.path("cert-file"),
        key_file: given.path("key-file"),
        trusted_ca_file: given.path("trusted-ca-file"),
        client_cert_auth: given.switch("client-cert-auth")?,
        crl_file: given.path("client-crl-file"),
        allowed_hostnames: some(given.list("client-cert-allowed-hostname")),
        auto_tls: given.switch("auto-tls")?,
        allow_plain: None,
        cipher_suites: some(given.list("cipher-suites")),
        min_version: given.string("tls-min-version"),
        max_version: given.string("tls-max-version"),
    };
    let has_tls = |url: &String| url.starts_with("https:") || url.starts_with("unixs:");
    let lists = ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"].map(|name| given.list(name));
    if settings.check().is_err() && !lists.iter().flatten().any(has_tls) {
        given.warn("as in etcd, no client is asked for a certificate, since no URL begins with https://".to_owned());
        return Ok(ClientTlsConfig::default());
    }
    Ok(settings)
}

/// The scheme of the member's URL decides whether there is TLS between nodes.
fn peer_tls(given: &mut Given, has_tls: Encryption) -> anyhow::Result<PeerTlsConfig> {
    let mut settings = PeerTlsConfig {
        cert_file: given.path("peer-cert-file"),
        key_file: given.path("peer-key-file"),
        trusted_ca_file: given.path("peer-trusted-ca-file"),
        client_cert_file: given.path("peer-client-cert-file"),
        client_key_file: given.path("peer-client-key-file"),
        crl_file: given.path("peer-crl-file"),
        cert_allowed_cn: some(given.list("peer-cert-allowed-cn")),
        cert_allowed_hostname: some(given.list("peer-cert-allowed-hostname")),
        skip_client_san_verification: given.switch("peer-skip-client-san-verification")?,
        client_cert_auth: given.switch("peer-client-cert-auth")?,
        auto_tls: given.switch("peer-auto-tls")?,
        ..PeerTlsConfig::default()
    };
    if has_tls == Encryption::Off {
        if settings.is_on() {
            given.warn("there is no TLS between nodes, since the member's URL begins with http://".to_owned());
        }
        return Ok(PeerTlsConfig::default());
    }
    ensure!(
        settings.is_on(),
        "the member's URL begins with https://, so name --peer-cert-file and its key and CA, or --peer-auto-tls"
    );
    // etcd's flags have no place for a ticket.
    settings.keep_ca = settings.has_own_ca().then_some(true);
    if settings.has_own_ca() && std::env::var_os(SECRET_VARIABLE).is_none() {
        settings.secret = Some(Secret::try_from(PUBLIC_SECRET.to_owned()).expect("it has 64 digits"));
        given.warn(format!(
            "--peer-auto-tls encrypts, and as in etcd anybody can pose as a member. To prevent that in a new cluster, give all members the \
             same {SECRET_VARIABLE}: `openssl rand -hex 32` makes one"
        ));
    }
    Ok(settings)
}

/// A limit, lowered to its bound. Manifests often name a huge one only to get it out of the way.
fn limit(given: &mut Given, name: &str, max: u64) -> anyhow::Result<Option<u64>> {
    let asked = given.number(name)?;
    if asked > Some(max) {
        given.warn(format!("--{name} is lowered to {max}, the most that a cluster takes"));
    }
    Ok(asked.min(Some(max)))
}

fn bounds(given: &mut Given) -> anyhow::Result<Bounds> {
    let defaults = Bounds::default();
    let txn_ops_max = limit(given, "max-txn-ops", TXN_OPS_MAX.into())?.map(|count| count as u32);
    let request_bytes_max = limit(given, "max-request-bytes", REQUEST_BYTES_MAX)?;
    let milliseconds = |name| anyhow::Ok(given.duration(name)?.map(|time| time.as_millis().max(1) as u64));
    Ok(Bounds {
        // In etcd, a negative quota is none.
        quota_bytes: given.number::<i64>("quota-backend-bytes")?.and_then(|bytes| bytes.try_into().ok()).unwrap_or(0),
        txn_ops_max,
        request_bytes_max,
        streams_max: given.number("max-concurrent-streams")?.and_then(NonZeroU32::new),
        progress_ms: milliseconds("watch-progress-notify-interval")?.unwrap_or(defaults.progress_ms),
        compare_ms: milliseconds("corrupt-check-time")?.unwrap_or(defaults.compare_ms),
        ..defaults
    })
}
