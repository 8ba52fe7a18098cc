//! `/v1/nodes`: nodes join and leave.

use quorate_control::swami::Command;
use quorate_frontend::{Frontend, RemovalError};
use quorate_model::NodeId;
use quorate_node::registration::{Newcomer, Registrar, RegistrationError, Welcome};

use super::admin::{Decided, execute, refused, revision_of, unless_refused};
use super::content::{Reply, Served};
use super::parameter::{Parameter, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, number};
use super::route::routes;
use crate::known::nodes::{NodeList, known};
use crate::refusal::Refused;
use quorate_control::auth::Resource;

/// The path of the list.
pub const PATH: &str = "/v1/nodes";

const NODE: Parameter = in_path("node", "The number of the node.").number().example("4");

routes! {
    |services, name, head, body|

    /// List nodes, as gossip knows them.
    listNodes: GET "/v1/nodes" -> NodeList {
        needs: Needs::List(Resource::Node),
        run: list(services.frontend()),
    }

    /// Register a node.
    ///
    /// Gives a new node its number and tells it what it has to know to start, which `quorate node join` does. The same peer address gives the
    /// same node.
    registerNode: POST "/v1/nodes" (Newcomer) -> Welcome {
        needs: Needs::Root("register a node"),
        run: register(services.frontend(), body.json().await?),
        example: r#"{"peer": "127.0.0.1:9", "client": "127.0.0.1:8"}"#,
    }

    /// Remove a node.
    ///
    /// Lets it leave all keyspaces, as others take its places, and forgets it then. Refused with 409 if too few of the other nodes are up.
    removeNode: DELETE "/v1/nodes/{node}" -> Decided {
        needs: Needs::ChangeNode,
        run: remove(services.frontend(), NodeId(number(name)?), head),
        parameters: &[NODE, query("lost", "1 if it is gone for good: then nobody waits for what only it had.").between(0, 1).example("0")],
    }

    /// Let a node leave all keyspaces, as others take its places.
    drainNode: POST "/v1/nodes/{node}/drain" -> Decided {
        needs: Needs::ChangeNode,
        run: execute(services.frontend(), Command::Drain(NodeId(number(name)?))),
        parameters: &[NODE],
    }

    /// Let a node that was drained, or is being removed, be in service again.
    restoreNode: POST "/v1/nodes/{node}/restore" -> Decided {
        needs: Needs::ChangeNode,
        run: execute(services.frontend(), Command::Restore(NodeId(number(name)?))),
        parameters: &[NODE],
    }
}

async fn list(frontend: &Frontend) -> Served<NodeList> {
    Ok(Reply::of(&known(frontend).await?))
}

/// Removes a node.
async fn remove(frontend: &Frontend, node: NodeId, head: &Head) -> Served<Decided> {
    let is_lost = Query::of(head)?.number("lost", 0..=1)? == Some(1);
    let command = if is_lost { Command::Lose(node) } else { Command::Remove(node) };
    let answer = frontend.removals.remove(node, command).await.map_err(|error| match error {
        RemovalError::Needed(_) => Refused::conflict(error.to_string()),
        RemovalError::Undecided(refusal) => refusal.into(),
    })?;
    Ok(revision_of(&unless_refused(answer)?))
}

/// Registers a node.
async fn register(frontend: &Frontend, newcomer: Newcomer) -> Served<Welcome> {
    let registrar = Registrar {
        keyspace: &frontend.keyspace,
        cluster: &frontend.cluster.name,
        keyed: frontend.cluster.keyed,
        has_tls: frontend.peers.dials_tls(),
    };
    let welcome = registrar.register(newcomer, None).await.map_err(|error| match error {
        RegistrationError::Invalid(why) => Refused::bad_request(why),
        RegistrationError::Taken(why) => Refused::conflict(why),
        RegistrationError::Refused(refusal) => refused(&refusal),
        RegistrationError::Unavailable(refusal) => refusal.into(),
    })?;
    Ok(Reply::of(&welcome))
}
