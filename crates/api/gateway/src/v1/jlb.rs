//! `/v1/jlb`: the fleet of JLB.
//!
//! The fleet is an ordinary key, so the frontend checks each read and write of it. [`inquiry`] says what a node sends to the addresses in
//! that key, and what it takes from them.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use quorate_events::{Kind, Notice};
use quorate_fleet_catalog::NO_FLEET;
use quorate_fleet_catalog::change::{self, Change, Changed, Rejected};
use quorate_fleet_catalog::inquiry::{self, Answers, INQUIRY_TIMEOUT};
use quorate_fleet_catalog::status::{Status, Way};
use quorate_fleet_catalog::stored::{FLEET_KEY, HostSettings, StoredFleet};
use quorate_frontend::{Error, compare_and_set, offload_message};
use quorate_kv::{Comparison, Op, Put, Range, Revision, Span, Txn};
use quorate_runtime::clock;
use quorate_timing::duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::content::{Reply, Served};
use super::kv::{found, txn_of};
use super::parameter::{Parameter, in_path, query};
use super::permission::Needs;
use super::request::Head;
use super::request::{Query, decoded, text};
use super::route::routes;
use crate::refusal::Refused;
use crate::service::Services;

const KEY: Bytes = Bytes::from_static(FLEET_KEY.as_bytes());
/// How many requests may ask the machines at once, on all gateways of the node. This bounds their connections and their memory.
const INQUIRIES_MAX: usize = 4;
/// How often a change starts again because a machine changed the fleet between its read and its write.
const ATTEMPTS_MAX: usize = 32;

static INQUIRIES: Semaphore = Semaphore::const_new(INQUIRIES_MAX);

const ADDRESS: Parameter = in_path("address", "The machine's address.");

routes! {
    |services, name, head, body|

    /// Show the machines of JLB, with their load and their drops.
    ///
    /// The node asks each machine on its TCP port 6080, and waits up to 2 s for one that is silent. Needs the permission to read the key
    /// `quorate/jlb/fleet`.
    ///
    /// Answer: the whole fleet, which has at most 1,000 machines.
    showFleet: GET "/v1/jlb" -> Status {
        needs: Needs::Login,
        run: status(services, head),
    }

    /// Show the way of a client's flows.
    ///
    /// The node asks each machine. A flow is forgotten a few seconds after its end. Needs the permission to read the key `quorate/jlb/fleet`.
    showFlow: GET "/v1/jlb/flows/{client}" -> Way {
        needs: Needs::Login,
        run: flow(services, name, head),
        parameters: &[in_path("client", "An IP address and a port, like `198.51.100.7:51234`, percent-encoded.")],
    }

    /// Remove a machine from the fleet.
    ///
    /// A machine that runs joins again, and a host is then not drained. Needs the permissions to read and to write the key `quorate/jlb/fleet`.
    removeMachine: DELETE "/v1/jlb/machines/{address}" -> Changed {
        needs: Needs::Login,
        run: change(services, Change::Remove, name, head),
        parameters: &[ADDRESS],
    }

    /// Give a host no new flows.
    ///
    /// Its flows go on, and it stays drained when it restarts. A machine that is no host is answered with 409. Needs the permissions to read
    /// and to write the key `quorate/jlb/fleet`.
    drainHost: POST "/v1/jlb/machines/{address}/drain" -> Changed {
        needs: Needs::Login,
        run: drain(services, name, head),
        parameters: &[ADDRESS, query("deadline", "After this time, like `10m`, the host ends the flows that it still has.")],
    }

    /// Change the weight, the limit or the services of a host.
    ///
    /// What is given overrules its flags, also after a restart. A machine that is no host is answered with 409. Needs the permissions to read
    /// and to write the key `quorate/jlb/fleet`.
    setHost: POST "/v1/jlb/machines/{address}/settings" -> Changed {
        needs: Needs::Login,
        run: set(services, name, head),
        parameters: &[
            ADDRESS,
            query("weight", "From 1 to 10,000; a usual host has 100.").number().example("50"),
            query("limit", "A number of flows, or `none`."),
            query("serve", "All its services, with commas between them."),
        ],
    }

    /// Let a host go by its flags again.
    ///
    /// Forgets what was set. Needs the permissions to read and to write the key `quorate/jlb/fleet`.
    resetHost: DELETE "/v1/jlb/machines/{address}/settings" -> Changed {
        needs: Needs::Login,
        run: change(services, Change::Reset, name, head),
        parameters: &[ADDRESS],
    }

    /// Give a drained host new flows again.
    ///
    /// Needs the permissions to read and to write the key `quorate/jlb/fleet`.
    undrainHost: POST "/v1/jlb/machines/{address}/undrain" -> Changed {
        needs: Needs::Login,
        run: change(services, Change::Undrain, name, head),
        parameters: &[ADDRESS],
    }
}

/// Answers with all machines and their reports.
async fn status(services: &Services, head: &Head) -> Served<Status> {
    Query::of(head)?;
    let Some((_, fleet)) = read(services).await? else { return Ok(Reply::of(&Status::default())) };
    let (answers, _turn) = ask(&fleet, None).await?;
    Ok(offload_message(move || Reply::of(&Status::of(&fleet, answers))).await?)
}

/// Answers with the way of a client's flows.
async fn flow(services: &Services, client: &str, head: &Head) -> Served<Way> {
    Query::of(head)?;
    let client = text(&decoded(client)).parse::<SocketAddr>();
    let client = client.map_err(|_| Refused::bad_request("write an IP address and a port, like 198.51.100.7:51234"))?;
    let (_, fleet) = read(services).await?.ok_or_else(|| Refused::not_found(NO_FLEET))?;
    let (answers, _turn) = ask(&fleet, Some(client)).await?;
    Ok(offload_message(move || Reply::of(&Way::of(client, answers))).await?)
}

async fn ask(fleet: &StoredFleet, client: Option<SocketAddr>) -> Result<(Answers, SemaphorePermit<'static>), Refused> {
    let Ok(Ok(turn)) = timeout(INQUIRY_TIMEOUT, INQUIRIES.acquire()).await else {
        return Err(Error::TooManyRequests.into());
    };
    Ok((inquiry::ask_all(fleet, client).await, turn))
}

/// Drains a host, until a deadline if the request has one.
async fn drain(services: &Services, address: &str, head: &Head) -> Served<Changed> {
    let within_ms = Query::of(head)?.parsed("deadline", duration::milliseconds)?;
    let deadline_ms = within_ms.map(|within_ms| clock::wall_ms().saturating_add(within_ms));
    write(services, Change::Drain { deadline_ms }, address).await
}

/// Overrules the flags of a host.
async fn set(services: &Services, address: &str, head: &Head) -> Served<Changed> {
    let query = Query::of(head)?;
    let settings = HostSettings {
        weight: query.parsed("weight", change::weight)?,
        limit: query.parsed("limit", change::limit)?,
        services: query.parsed("serve", change::services)?,
    };
    if settings == HostSettings::default() {
        return Err(Refused::bad_request("say what to set: weight, limit or serve"));
    }
    write(services, Change::Set(settings), address).await
}

/// Makes a change that has no parameters.
async fn change(services: &Services, change: Change, address: &str, head: &Head) -> Served<Changed> {
    Query::of(head)?;
    write(services, change, address).await
}

async fn write(services: &Services, change: Change, address: &str) -> Served<Changed> {
    let address = text(&decoded(address)).parse::<IpAddr>();
    let address = address.map_err(|_| Refused::bad_request("a machine is named by its IP address, like 10.0.0.5"))?;
    for _ in 0..ATTEMPTS_MAX {
        let (written_at, fleet) = read(services).await?.ok_or_else(|| Refused::not_found(NO_FLEET))?;
        let planned = change.clone();
        let planning = offload_message(move || plan(&fleet, &planned, address));
        let (revision, value) = planning.await??;
        let Some(value) = value else { return Ok(Reply::of(&Changed { revision })) };
        let is_unchanged = compare_and_set::revision(&KEY, Comparison::Equal, written_at.0.cast_signed());
        let txn =
            Txn { compare: vec![is_unchanged], success: vec![Op::Put(Put::new(KEY, value))], failure: Vec::new() };
        if txn_of(services, &services.call(), txn).await?.done.succeeded {
            notice(&change, address, revision, services.client()).record();
            return Ok(Reply::of(&Changed { revision }));
        }
    }
    Err(Refused::unavailable("nothing was changed: the machines change the fleet all the time. Try again"))
}

/// The revision of the fleet that has the change, and the key's next value unless the key has the change already.
fn plan(fleet: &StoredFleet, change: &Change, address: IpAddr) -> Result<(u64, Option<String>), Refused> {
    let mut next = fleet.clone();
    change.apply(&mut next, address).map_err(|rejected| match rejected {
        Rejected::NoMachine(_) => Refused::not_found(rejected.to_string()),
        Rejected::NoHost(_) | Rejected::TooOld(_) | Rejected::Invalid(_) => Refused::conflict(rejected.to_string()),
    })?;
    if next == *fleet {
        return Ok((fleet.revision, None));
    }
    next.revision += 1;
    let value = next.write().map_err(|error| Refused::conflict(error.to_string()))?;
    Ok((next.revision, Some(value)))
}

fn notice(change: &Change, address: IpAddr, revision: u64, client: Option<SocketAddr>) -> Notice {
    let notice = match change {
        Change::Set(_) => Notice::new(Kind::JlbSet, format!("the host {address} of JLB has new settings")),
        Change::Reset => Notice::new(Kind::JlbSet, format!("the host {address} of JLB goes by its flags again")),
        Change::Drain { .. } => Notice::new(Kind::JlbDraining, format!("the host {address} of JLB gets no new flows")),
        Change::Undrain => Notice::new(Kind::JlbUndrained, format!("the host {address} of JLB gets new flows again")),
        Change::Remove => Notice::new(Kind::JlbLeft, format!("the machine {address} left the fleet of JLB")),
    };
    let from = client.map(|client| format!(" at {}", client.ip())).unwrap_or_default();
    notice.because(format!("an operator{from} asked for it (revision {revision} of the fleet)"))
}

/// The fleet, and the revision at which its key was written.
async fn read(services: &Services) -> Result<Option<(Revision, StoredFleet)>, Refused> {
    let (_, found) = found(services, Range::of(Span::Key(KEY))).await?;
    let Some(kv) = found.kvs.into_iter().next() else { return Ok(None) };
    let written_at = kv.mod_revision;
    let fleet = offload_message(move || StoredFleet::read(&kv.value)).await?;
    let fleet = fleet.map_err(|error| Refused::conflict(format!("{error:#}")))?;
    Ok(Some((written_at, fleet)))
}
