//! `quorate node join`: registers a node, with a ticket at a port for nodes or as a client, and writes its folder.

use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use http::Method;
use quorate_command_line::{Output, Remote, say};
use quorate_gateway::v1::{NODES_PATH, Newcomer, Welcome};
use quorate_node::bootstrap::note_new;
use quorate_node::config::{ClientTlsConfig, Config, NodeRole, PeerTlsConfig};
use quorate_node::folder;
use quorate_node::peer_tls::{Admission, Secrets, Ticket};
use quorate_protocols::gossip::ZONE_BYTES_MAX;
use quorate_tls::{Identity, Trust};

/// Where a new node will be.
#[derive(clap::Args, Debug)]
pub struct JoinArgs {
    /// The `peer` address of any node of the cluster, at which the ticket is used.
    #[arg(requires = "ticket")]
    address: Option<String>,
    /// What `quorate node ticket` printed.
    #[arg(
        long,
        env = "QUORATE_TICKET",
        hide_env_values = true,
        requires = "address",
        conflicts_with = "gossip_keys_from"
    )]
    ticket: Option<String>,
    /// The folder for its configuration, its log and its store.
    #[arg(long, value_parser = folder::named)]
    data: PathBuf,
    /// Where clients will reach it, and where it listens for them.
    #[arg(long)]
    client: String,
    /// Where other nodes will reach it, and where it listens for them: TCP and UDP.
    #[arg(long)]
    peer: String,
    /// Where it stands, such as a rack or a site. The copies of each keyspace spread over the zones.
    #[arg(long, default_value = "", value_parser = zone)]
    zone: String,
    /// What it is for; by default both.
    #[arg(long, value_enum, value_delimiter = ',')]
    roles: Option<Vec<NodeRole>>,
    /// The configuration of another node of this cluster, from which to copy the gossip keys.
    #[arg(long, value_parser = folder::named)]
    gossip_keys_from: Option<PathBuf>,
    /// Let the node listen on other addresses than loopback even without TLS.
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    client_tls: ClientTlsConfig,
    #[command(flatten, next_help_heading = "Certificates of your own CA")]
    peer_tls: PeerTlsConfig,
}

/// Registers a node, and writes the configuration that it starts with.
pub(super) async fn join(remote: &Remote, args: JoinArgs) -> anyhow::Result<()> {
    // The node may be started from any folder.
    let data = std::path::absolute(&args.data).with_context(|| format!("{} is no folder", args.data.display()))?;
    let path = data.join("quorate.toml");
    if path.exists() {
        bail!("{} is there already: start the node with it, or name another folder with --data", path.display());
    }
    let mut peer_tls = PeerTlsConfig::default().with_flags(&args.peer_tls)?;
    args.client_tls.check().map_err(anyhow::Error::msg)?;
    let client_tls = args.client_tls.clone().with_whole_paths()?;
    check_files(&client_tls)?; // before the node is registered, and its ticket used up
    let newcomer = Newcomer { peer: args.peer.clone(), client: args.client.clone() };
    let make_folder =
        || folder::keep_private(&data).with_context(|| format!("cannot make the folder {}", data.display()));
    let Admission { welcome, secrets: Secrets { ca, gossip_keys } } = match (&args.address, &args.ticket) {
        (Some(address), Some(ticket)) => {
            let ticket: Ticket = ticket.parse()?;
            make_folder()?; // before the ticket is used up
            let address = address.trim_start_matches("https://").trim_end_matches('/');
            let redeemed = tokio::time::timeout(remote.timeout, ticket.redeem(address, &peer_tls, newcomer)).await;
            redeemed.with_context(|| format!("{address} does not answer: try again, or name another node"))??
        }
        _ => register_as_client(remote, &args, &peer_tls, &newcomer).await?,
    };
    make_folder()?;
    if let Some(ca) = ca {
        ca.write(&data)?;
        peer_tls.auto_tls = Some(true);
    }
    let config = welcome.configure(Config {
        data: data.clone(),
        insecure: args.insecure,
        client_tls,
        zone: args.zone.clone(),
        roles: args.roles.clone(),
        gossip_keys,
        peer_tls,
        ..Config::default()
    });
    if welcome.is_new {
        note_new(&data)?; // before the configuration, without which the node cannot start
    }
    config.write(&path)?;
    if remote.output == Output::Json {
        say!("{}", serde_json::json!({ "node": welcome.node, "config": path }));
        return Ok(());
    }
    say!("node {} of cluster {} is registered. Start it:", welcome.node, welcome.cluster);
    say!("  quorate serve --config {}", path.display());
    let tls = if config.client_tls.is_enabled() { "" } else { "[client_tls], " };
    say!("If other nodes have {tls}[auth], [backup] or [workflows], add those sections first: they are not copied.");
    if !welcome.has_settings {
        say!(
            "Below feature level 5, also copy [bounds], [keyspace] and `auto_compaction_*`: as the head, it follows its own file."
        );
    }
    if welcome.default_keyspace.is_some() {
        say!(
            "It becomes a voter of the default keyspace if it completes three or five, or when a voter is drained or removed."
        );
    } else {
        say!("It takes the place of a member that fails or is removed; `quorate chain resize` lets it join at once.");
    }
    Ok(())
}

fn check_files(settings: &ClientTlsConfig) -> Result<(), quorate_tls::Error> {
    if let (Some(cert_file), Some(key_file)) = (&settings.cert_file, &settings.key_file) {
        Identity::read(cert_file, key_file)?.certificate().check_dates()?;
    }
    let trust = settings.trusted_ca_file.as_deref().map(Trust::read).transpose()?;
    trust.zip(settings.crl_file.as_deref()).map(|(trust, crl_file)| trust.with_crl_file(crl_file)).transpose()?;
    settings.policy().map(drop)
}

async fn register_as_client(
    remote: &Remote,
    args: &JoinArgs,
    peer_tls: &PeerTlsConfig,
    newcomer: &Newcomer,
) -> anyhow::Result<Admission> {
    let gossip_keys = match &args.gossip_keys_from {
        Some(other) => Config::read(other)?.gossip_keys,
        None => Vec::new(),
    };
    let welcome: Welcome = remote.http(Method::POST, NODES_PATH, Some(newcomer)).await?;
    ensure!(
        !welcome.has_tls || peer_tls.is_on(),
        "node {} is registered, but the nodes of this cluster use TLS: get a ticket with `quorate node ticket`, and run this again with it",
        welcome.node
    );
    if welcome.keyed && gossip_keys.is_empty() {
        bail!(
            "node {} is registered, but this cluster seals its gossip with a key, which no node tells: copy the configuration of a \
             node here and name it with --gossip-keys-from, and run this again",
            welcome.node
        );
    }
    Ok(Admission { welcome, secrets: Secrets { ca: None, gossip_keys } })
}

/// Refuses a zone with which the node would not start.
fn zone(text: &str) -> anyhow::Result<String> {
    ensure!(text.len() <= ZONE_BYTES_MAX, "a zone has at most {ZONE_BYTES_MAX} bytes");
    Ok(text.to_owned())
}
