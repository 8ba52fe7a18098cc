//! Safe defaults: a port without TLS listens only on loopback, unless the operator says `insecure = true`. A node whose data folder is
//! older than this rule only warns, so that an upgrade stops no cluster.

use std::net::ToSocketAddrs as _;

use anyhow::{Context, bail};
use quorate_node::config::{ClientPort, Config, Encryption, is_address};
use quorate_node::folder;
use quorate_tls::host_of;

/// The address of each port for metrics, and whether it has TLS.
pub(crate) fn metrics_ports(config: &Config) -> anyhow::Result<Vec<(&str, bool)>> {
    let mut ports = Vec::new();
    for url in &config.listen_metrics {
        let url = url.trim().trim_end_matches('/');
        ports.push(match url.split_once("://").unwrap_or(("http", url)) {
            ("https", _) if !config.client_tls.is_enabled() => {
                bail!("{url} needs the certificate for clients: name `cert_file`")
            }
            (scheme @ ("http" | "https"), address) if is_address(address) => (address, scheme == "https"),
            _ => bail!("`{url}` is not an address for metrics, like http://127.0.0.1:2381"),
        });
    }
    Ok(ports)
}

/// Fails if other machines could reach a port without TLS and nothing allows that. Otherwise returns a warning for each such port.
pub(crate) fn check(config: &Config) -> anyhow::Result<Vec<String>> {
    let mut plain = Vec::new();
    for port in config.client_ports() {
        let remedy = match port.encryption {
            Encryption::Optional | Encryption::Required if !config.client_tls.is_enabled() => {
                bail!("TLS at {} needs the certificate for clients: name `cert_file` and `key_file`", port.socket)
            }
            Encryption::Required => continue,
            _ if !config.listen_client_urls.is_empty() => "listen only at https:// there",
            Encryption::Optional => "remove `allow_plain`",
            Encryption::Off => "set `cert_file` and `key_file` in [client_tls]",
        };
        plain.extend(port.address().map(|address| ("clients", address.to_owned(), remedy)));
    }
    if !config.peer_tls.is_required() {
        let remedy = "set `secret` or certificates in [peer_tls], in the mode `require`";
        plain.push(("nodes", config.peer_address().to_owned(), remedy));
    }
    let mut open = Vec::new();
    for (whom, address, remedy) in plain {
        if !is_loopback(&address)? {
            open.push(format!("other machines can reach the port for {whom} at {address} without TLS: {remedy}"));
        }
    }
    if !open.is_empty() && has_safe_defaults(config) {
        bail!("{}. Or, if you trust everybody on that network, set `insecure = true` (--insecure)", open.join("; "));
    }
    // Only a warning: the consent of `insecure` would also cover the ports above.
    for (address, has_tls) in metrics_ports(config)? {
        if !has_tls && !is_loopback(address)? {
            open.push(format!("other machines can read the metrics at {address} without TLS: https:// protects them"));
        }
    }
    Ok(open)
}

/// Whether only this machine reaches the address.
fn is_loopback(address: &str) -> anyhow::Result<bool> {
    let mut all = address.to_socket_addrs().with_context(|| format!("cannot find the address {address}"))?;
    Ok(all.all(|address| address.ip().to_canonical().is_loopback()))
}

/// Whether the node refuses what is unsafe, and does not only warn.
pub(crate) fn has_safe_defaults(config: &Config) -> bool {
    !config.insecure && !folder::predates_safe_defaults(&config.data)
}

/// The host names under which clients without TLS may reach the node.
pub(crate) fn hosts(config: &Config) -> Vec<String> {
    let advertised = config.advertise_client_urls.iter().filter_map(|url| ClientPort::parse(url).ok());
    let ports = Vec::from_iter(advertised.chain(config.client_ports()));
    let addresses =
        config.members.iter().map(|member| member.client.as_str()).chain(ports.iter().filter_map(ClientPort::address));
    addresses.map(|address| host_of(address).to_owned()).chain(config.hosts.iter().cloned()).collect()
}
