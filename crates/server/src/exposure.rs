//! Safe defaults: a port without TLS listens only on loopback, unless the operator says `insecure = true`. A node whose data folder is
//! older than this rule only warns, so that an upgrade stops no cluster.

use std::net::ToSocketAddrs as _;

use anyhow::{Context, bail};
use quorate_node::config::{Config, is_address};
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
    let for_clients = if config.client_tls.is_enabled() {
        "remove `allow_plain`"
    } else {
        "set `cert_file` and `key_file` in [client_tls]"
    };
    let for_nodes = "set `secret` or certificates in [peer_tls], in the mode `require`";
    let mut open = Vec::new();
    for (whom, address, is_protected, remedy) in [
        ("clients", config.client_address(), config.client_tls.is_required(), for_clients),
        ("nodes", config.peer_address(), config.peer_tls.is_required(), for_nodes),
    ] {
        if !is_protected && !is_loopback(address)? {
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
    let addresses = config.members.iter().map(|member| member.client.as_str()).chain([config.client_address()]);
    addresses.map(|address| host_of(address).to_owned()).chain(config.hosts.iter().cloned()).collect()
}
