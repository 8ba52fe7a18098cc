//! Tickets, and the cluster's own CA. No request and no answer contains a secret.

use quorate_control::swami::trust::{Ca, Stage, TrustCommand, TrustRefusal};
use quorate_control::swami::{Command, State};
use quorate_frontend::Frontend;
use quorate_model::Feature;
use quorate_node::hex;
use quorate_node::registration::current_state;
use quorate_runtime::clock;
use quorate_runtime::net::TlsMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::admin;
use super::admin::Decided;
use super::content::{Reply, Served};
use super::permission::Needs;
use super::route::routes;
use crate::refusal::Refused;
use quorate_control::auth::Resource;

/// How long a ticket is valid at most.
const TICKET_TTL_MS_MAX: u64 = 3_600_000;

routes! {
    |services, name, head, body|

    /// Admit one node that knows a secret, as `quorate node ticket` does.
    addTicket: POST "/v1/tickets" (NewTicket) -> AcceptedTicket {
        needs: Needs::Root("make a ticket"),
        run: add_ticket(services.frontend(), body.json().await?),
        example: r#"{"digest": "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", "ttl_ms": 60000}"#,
    }

    /// Show the cluster's own CA.
    showCa: GET "/v1/ca" -> CaStatus {
        needs: Needs::List(Resource::Node),
        run: show_ca(services.frontend()),
    }

    /// Have the nodes change to a new CA, and withdraw all tickets.
    rotateCa: POST "/v1/ca/rotate" -> Decided {
        needs: Needs::Root("rotate the CA"),
        run: rotate_ca(services.frontend()),
    }
}

/// A ticket that the cluster should accept.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTicket {
    /// HMAC-SHA256 of the word `ticket` with the secret as key, in hexadecimal.
    pub digest: String,
    /// How long it is valid.
    pub ttl_ms: u64,
}

/// What the holder of a new ticket has to know.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AcceptedTicket {
    /// The fingerprints of the cluster's own CAs.
    pub authorities: Vec<String>,
    /// When the ticket expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The port for nodes of the node that answered.
    pub peer: String,
}

/// The cluster's own CA.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaStatus {
    /// The fingerprints of the trusted CAs, the issuing one first.
    pub authorities: Vec<String>,
    /// `settled`, `due`, `trusting` or `issuing`.
    #[schemars(extend("enum" = ["settled", "due", "trusting", "issuing"]))]
    pub stage: String,
    /// The nodes that have not confirmed the stage.
    pub waits_for: Vec<u32>,
    /// How many tickets are open. A change that is due waits for them.
    pub open_tickets: usize,
}

async fn add_ticket(frontend: &Frontend, ticket: NewTicket) -> Served<AcceptedTicket> {
    let digest =
        hex::decode(&ticket.digest).ok_or_else(|| Refused::bad_request("`digest` is not 64 hexadecimal digits"))?;
    if !(1..=TICKET_TTL_MS_MAX).contains(&ticket.ttl_ms) {
        return Err(Refused::bad_request("a ticket is valid for more than no time, and for one hour at most"));
    }
    ready_state(frontend).await?;
    let now_ms = clock::wall_ms();
    let expires_ms = now_ms + ticket.ttl_ms;
    let add = TrustCommand::AddTicket { digest: hex::encode(&digest), now_ms, expires_ms };
    admin::execute(frontend, Command::Trust(add)).await?;
    let state = ready_state(frontend).await?; // no further CA appears while the ticket is open
    let authorities = state.trust.ca.iter().flat_map(Ca::trusted).cloned().collect();
    let peer = state.nodes.get(&frontend.cluster.me()).map(|node| node.addresses.peer.clone()).unwrap_or_default();
    Ok(Reply::of(&AcceptedTicket { authorities, expires_ms, peer }))
}

async fn show_ca(frontend: &Frontend) -> Served<CaStatus> {
    let state = ready_state(frontend).await?;
    let ca = own_ca(&state)?;
    let stage = match ca.stage {
        Stage::Settled if state.is_ca_change_due() => "due",
        Stage::Settled => "settled",
        Stage::Trusting(_) => "trusting",
        Stage::Issuing(_) => "issuing",
    };
    let status = CaStatus {
        authorities: ca.trusted().cloned().collect(),
        stage: stage.to_owned(),
        waits_for: state.nodes.keys().filter(|node| !ca.confirmed.contains(node)).map(|node| node.0).collect(),
        open_tickets: state.trust.open_ticket_count(clock::wall_ms()),
    };
    Ok(Reply::of(&status))
}

async fn rotate_ca(frontend: &Frontend) -> Served<Decided> {
    own_ca(&*ready_state(frontend).await?)?;
    admin::execute(frontend, Command::Trust(TrustCommand::RequestChange)).await
}

fn own_ca(state: &State) -> Result<&Ca, Refused> {
    state.trust.ca.as_ref().ok_or_else(|| Refused::conflict(TrustRefusal::NoCa.to_string()))
}

/// The current state, if the cluster can have tickets.
async fn ready_state(frontend: &Frontend) -> Result<Box<State>, Refused> {
    let Some(tls) = frontend.peers.tls().filter(|tls| tls.mode == TlsMode::Require) else {
        let why = "these nodes do not require TLS of each other, so they have no tickets and no CA: configure [peer_tls], or join without a ticket";
        return Err(Refused::conflict(why));
    };
    let mut state = current_state(&frontend.keyspace).await?;
    if !tls.has_own_ca {
        state.trust.ca = None; // it may have had one before it got the operator's certificates
    }
    if !Feature::Tickets.is_on(state.level) || tls.has_own_ca && state.trust.ca.is_none() {
        let why = "the cluster is not ready for tickets: ask again in a moment. All nodes must have started, without `feature_level_max`";
        return Err(Refused::unavailable(why));
    }
    Ok(state)
}
