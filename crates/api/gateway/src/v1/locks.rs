//! `/v1/locks`: locks for clients that speak only HTTP. A client counts the duration of its lock from before it sent the request.
//!
//! Any node serves these requests. The holder of a lock is the first key in a queue, and etcd's clients stand in the same queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use http::Response;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use quorate_client::api::{
    BrokenRow, ClaimRow, FOR_EVER_MS, HeldRow, LOCKS_PATH, LockList, LockRow, NewLock, Saying, WhenCutOff,
};
use quorate_kv::lock::{self, Mode, Place, queue_of};
use quorate_kv::{Delete, KeyValue, LeaseId, Op, Put, Range, Revision, SortTarget, Span, Txn};
use quorate_runtime::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::body::Body;

use super::content::{Empty, Reply, Sent, Served};
use super::kv::{counted, found};
use super::parameter::{AFTER_NAME, PREFIX_OF_NAMES, Parameter, in_path, query};
use super::permission::Needs;
use super::request::{Head, decoded};
use super::request::{Query, parse_json, text};
use super::route::routes;
use super::route::{Rate, Waits};
use super::{leases, page};
use crate::pages::to_json;
use crate::refusal::{Code, Refused};
use crate::service::Services;
use quorate_etcd::rpc::Rpc;
use quorate_frontend::{Call, Error, Granted, LockQueue, LockRequest, Request, TERM_MS_MIN, offload_message};
use quorate_node::keyspace::LeaseTime;
use quorate_node::parse;

/// For how many holders a list asks the time that they have left.
const TIMED_HOLDERS_MAX: usize = 1_000;
/// A list without `limit` ends after this many bytes of keys and values.
const LIST_BYTES_MAX: usize = 32 << 20;
/// How many holders one request may name.
const FENCES_MAX: usize = 1_000;
/// The default duration of a lock, and the longest one.
const DURATION_MS: i64 = 10_000;
const DURATION_MS_MAX: i64 = 24 * 3_600_000;
/// The longest request for a lock.
const WISH_BYTES_MAX: usize = 16 << 10;
/// Stands before a lock's name in the key that notes how the lock was broken.
const BROKEN: &[u8] = b"!broken!";
const NO_LEASE: &str = "say whose lock: `?lease=`";

const LOCK: Parameter = in_path(
    "key",
    "The name of the lock, percent-encoded; its slashes may stay. It is cheapest in the keyspace of the keys that it \
            protects.",
)
.example("jobs/nightly");

routes! {
    |services, name, head, body|

    /// List locks.
    ///
    /// Of all keyspaces.
    listLocks: GET "/v1/locks" -> LockPage {
        needs: Needs::Login,
        run: list(services, head),
        parameters: &[
            PREFIX_OF_NAMES,
            AFTER_NAME,
            query("limit", "How many locks a page has at most. With it a page also ends after 1 MiB, and without it only after 32 MiB.").between(1, 1_000),
        ],
    }

    /// Show who has a lock and who waits for it.
    getLock: GET "/v1/locks/{key}" -> LockRow {
        needs: Needs::ReadKeys,
        run: show(services, &decoded(name)),
        parameters: &[LOCK],
    }

    /// Wait for a lock.
    ///
    /// Answers when it is your turn. The lock lasts `duration_ms` from each renewal: count that from before you asked, on a clock that nobody
    /// can set, and stop some time before it is over. Then you have stopped before anybody else can have the lock, whatever happened to the
    /// network.
    ///
    /// A client with a lease may ask again, at any node, and keeps the place in the queue as long as the lease lasts.
    takeLock: POST "/v1/locks/{key}" (NewLock) -> HeldRow {
        needs: Needs::ChangeKeys,
        run: take(services, decoded(name), body),
        waits: Waits::Always,
        parameters: &[LOCK],
        example: r#"{"duration_ms": 10000, "owner": "db1", "reason": "backup"}"#,
        statuses: &[(409, "The time to wait is over, and somebody else has it; or to wait for it would be a deadlock. `code` says which.")],
    }

    /// Renew a lock.
    ///
    /// Three times in its duration, or more often.
    ///
    /// Answer: it is still yours, and was at some moment after you asked.
    renewLock: PUT "/v1/locks/{key}" -> HeldRow {
        needs: Needs::ChangeKeys,
        run: renew(services, &decoded(name), head),
        rate: Rate::Free,
        parameters: &[
            LOCK,
            query("lease", "Whose lock: the lease that `POST` answered with.").required(),
            query("fence", "Which grant of the lock: the fence that `POST` answered with.").at_least(1).required(),
        ],
        statuses: &[(404, "It is lost: stop what you do under it.")],
    }

    /// Give a lock back, or break it.
    ///
    /// With `lease` whoever has it, or waits for it, gives it back. With `break` it is taken from whoever has it.
    releaseLock: DELETE "/v1/locks/{key}" -> Released {
        needs: Needs::ChangeKeys,
        run: release(services, &decoded(name), head),
        rate: Rate::Free,
        parameters: &[
            LOCK,
            query("lease", "Whose lock: the lease that `POST` answered with."),
            query("break", "Why the lock is taken from whoever has it. That is noted with the lock.").example("it+stands+still"),
            query("fence", "With `break`: only the holder with this fence loses the lock; of a shared lock, up to 1,000 with commas between them. \
                If none of them holds it, the answer is 412."),
        ],
    }
}

/// Waits for a lock.
async fn take(services: &Services, name: Bytes, body: Sent<NewLock>) -> Served<HeldRow> {
    let body = body.bytes(WISH_BYTES_MAX).await?;
    let wish = if body.is_empty() { NewLock::default() } else { parse_json(&body)? };
    let duration_ms = wish.duration_ms.unwrap_or(DURATION_MS);
    if !(TERM_MS_MIN..=DURATION_MS_MAX).contains(&duration_ms) {
        let why = format!("a lock lasts {TERM_MS_MIN} to {DURATION_MS_MAX} ms from each renewal, not {duration_ms}");
        return Err(Refused::bad_request(why));
    }
    let named = wish.lease.as_deref().map(parse::lease).transpose().map_err(Refused::bad_request)?;
    let within = wish.within.unwrap_or_default();
    let has_other_locks = !within.is_empty();
    let says = Saying {
        owner: wish.owner.unwrap_or_default(),
        reason: wish.reason.unwrap_or_default(),
        within,
        since_ms: Some(clock::wall_ms()),
    };
    let value = wish.value.unwrap_or_else(|| to_json(&says));
    let mode = if wish.shared { Mode::Shared } else { Mode::Exclusive };
    let (is_resumable, wait_ms) = (named.is_some(), wish.wait_ms);
    let lease = named.unwrap_or(LeaseId(0));
    let request =
        LockRequest { name: name.clone(), lease, mode, value: value.into(), has_other_locks, is_resumable, wait_ms };
    let caller = services.frontend().gate.admit_ahead(&services.call(), &Request::Lock(request.clone())).await?;
    let services = &services.for_caller(caller);
    let lease = grant(services, lease, duration_ms).await?;
    let request = LockRequest { lease, ..request };
    // Whether somebody else holds the lock. The status alone does not say so.
    let mut is_held = false;
    let locking = async {
        let locked = services.frontend().gate.ask::<(Revision, Place)>(&services.call(), Request::Lock(request)).await;
        is_held = matches!(locked, Err(Error::LockHeld));
        locked
    };
    let place = match counted(services, Rpc::Lock, locking).await {
        Ok((_, place)) => place,
        Err(_) if is_held => {
            if named.is_none() {
                end(services, lease).await?; // no client knows this lease
            }
            return held_by_others(services, &name).await.map(Reply::from);
        }
        Err(refused) => {
            if named.is_none() {
                services.frontend().gate.abandon(lease);
            }
            return Err(refused);
        }
    };
    if wish.when_cut_off == WhenCutOff::Block {
        grant(services, lease, FOR_EVER_MS).await?; // only now that the client holds the lock, not while it waited
        if held_key(services, &name, lease, place.created).await?.is_none() {
            end(services, lease).await?; // the lease ran out just before, so `grant` made a new one for nothing
            return Err(Refused::unavailable("the lock was lost while it was given: ask again"));
        }
    }
    let (lease, fence) = (format!("{:x}", lease.0), place.created.0);
    Ok(Reply::of(&HeldRow { lease, fence, key: text(&place.key), duration_ms }))
}

/// Makes a lease, or sets how long it lasts from each renewal on.
async fn grant(services: &Services, lease: LeaseId, term_ms: i64) -> Result<LeaseId, Refused> {
    let grant = Request::GrantLease { id: lease, term_ms, prolongs: lease != LeaseId(0) };
    Ok(counted(services, Rpc::LeaseGrant, services.frontend().gate.ask::<Granted>(&services.call(), grant)).await?.1)
}

/// Ends a lease. Succeeds also if it has ended before.
async fn end(services: &Services, lease: LeaseId) -> Result<(), Refused> {
    let revoke = Request::RevokeLease(lease);
    match counted(services, Rpc::LeaseRevoke, services.frontend().gate.answer(&services.call(), revoke)).await {
        Ok(_) | Err(Refused(Code::NoSuchLease, _)) => Ok(()),
        Err(refused) => Err(refused),
    }
}

async fn held_by_others(services: &Services, name: &Bytes) -> Result<Response<Body>, Refused> {
    let lock = row(services, name).await?;
    let who = match lock.holders.first() {
        Some(ClaimRow { says, .. }) if !says.owner.is_empty() => format!("{} holds it", says.owner),
        Some(holder) => format!("lease {} holds it", holder.lease),
        None => "somebody else held it a moment ago".to_owned(),
    };
    let says = lock.holders.first().map(|holder| holder.says.clone()).unwrap_or_default();
    let held_s = says.since_ms.map(|since| clock::wall_ms().saturating_sub(since) / 1_000);
    let since = held_s.map(|held_s| format!(" (taken {held_s} s ago)")).unwrap_or_default();
    let reason = if says.reason.is_empty() { String::new() } else { format!(" ({})", says.reason) };
    let why = format!("the lock `{}` is not free: {who}{since}{reason}", text(name));
    Ok(Refused(Code::LockHeld, why).response_with(serde_json::json!(lock)))
}

/// Renews a lock.
async fn renew(services: &Services, name: &Bytes, head: &Head) -> Served<HeldRow> {
    let (services, query) = (&services.admitted(), Query::of(head)?);
    let lease = query.lease()?.ok_or_else(|| Refused::bad_request(NO_LEASE))?;
    let fence =
        query.number("fence", 1..=i64::MAX)?.ok_or_else(|| Refused::bad_request("say which lock: `&fence=`"))?;
    let fence = Revision(fence.unsigned_abs());
    let (_, term_ms) = services.frontend().gate.keep_alive(&services.call(), lease).await?;
    let place = match term_ms {
        Some(_) => held_key(services, name, lease, fence).await?,
        None => None,
    };
    let (Some(term_ms), Some(kv)) = (term_ms, place) else {
        let why = match broken(services, name).await? {
            Some(BrokenRow { lease: its, reason, .. }) if its == format!("{:x}", lease.0) => {
                format!("it was broken: {reason}")
            }
            _ => "its holder was not heard for too long, or gave it back".to_owned(),
        };
        return Err(Refused(Code::LockLost, format!("the lock is lost: {why}. Stop what you do under it")));
    };
    let held = HeldRow { lease: format!("{:x}", lease.0), fence: fence.0, key: text(&kv.key), duration_ms: term_ms };
    Ok(Reply::of(&held))
}

/// The key of a lease in the queue of a lock, if it was created at the revision `fence`.
async fn held_key(
    services: &Services,
    name: &Bytes,
    lease: LeaseId,
    fence: Revision,
) -> Result<Option<KeyValue>, Refused> {
    let places = keys_of_lease(services, name, lease).await?;
    Ok(places.into_iter().find(|kv| kv.create_revision == fence))
}

/// The keys of a lease in the queue of a lock. There may be two, for exclusive and for shared use.
async fn keys_of_lease(services: &Services, name: &Bytes, lease: LeaseId) -> Result<Vec<KeyValue>, Refused> {
    let keys = [&queue_of(name)[..], format!("{:x}", lease.0).as_bytes()].concat().into();
    Ok(range(services, keys).await?.into_iter().filter(|kv| kv.lease == lease).collect())
}

async fn range(services: &Services, prefix: Bytes) -> Result<Vec<KeyValue>, Refused> {
    let range = Range { sort_target: SortTarget::Create, ..Range::of(Span::prefix(prefix)) };
    Ok(found(services, range).await?.1.kvs)
}

/// The keys of all holders and waiting clients of a lock, in their order. Other keys below the lock's name do not count.
async fn places(services: &Services, name: &Bytes) -> Result<Vec<KeyValue>, Refused> {
    let queue = queue_of(name);
    let is_place = |kv: &KeyValue| Place::of(kv).is_some_and(|place| place.queue == queue);
    Ok(range(services, queue.clone()).await?.into_iter().filter(is_place).collect())
}

/// After `break`, the lock as it is now.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum Released {
    Broken(LockRow),
    GivenBack(Empty),
}

/// Gives a lock back, or takes it from its holder.
async fn release(services: &Services, name: &Bytes, head: &Head) -> Served<Released> {
    let (services, query) = (&services.admitted(), Query::of(head)?);
    let fences = query.get("fence").map(|list| fences_in(&text(list))).transpose()?;
    if let Some(reason) = query.get("break") {
        return break_lock(services, name, &text(reason), fences).await;
    }
    if fences.is_some() {
        return Err(Refused::bad_request("`fence` is a condition of `break`: give a lock back with `lease` alone"));
    }
    let lease = query.lease()?.ok_or_else(|| Refused::bad_request(NO_LEASE))?;
    // If the lock is in another keyspace than the lease, its key would be deleted only a little after the lease ends, so this deletes it
    // first.
    if services.frontend().topology.number_of(&Span::Key(queue_of(name)))? != 0 {
        for kv in keys_of_lease(services, name, lease).await? {
            remove(services, &kv, None).await?;
        }
    }
    end(services, lease).await?;
    Ok(Reply::of(&Released::GivenBack(Empty {})))
}

/// Deletes a key in a queue if it still exists, and does `also` in the same transaction.
async fn remove(services: &Services, kv: &KeyValue, also: Option<Op>) -> Result<bool, Refused> {
    let compare = vec![lock::created(kv.key.clone(), kv.create_revision)];
    let delete = Op::Delete(Delete { span: Span::Key(kv.key.clone()), prev_kv: false });
    let txn = Txn { compare, success: std::iter::once(delete).chain(also).collect(), failure: Vec::new() };
    // Whoever may change the queue may write the note of a broken lock, which lies outside of it.
    let done = counted(services, Rpc::Txn, services.frontend().keys.txn(&Call::of_node(), txn, false)).await?;
    Ok(done.done.succeeded)
}

fn fences_in(list: &str) -> Result<BTreeSet<u64>, Refused> {
    let fences: Option<BTreeSet<u64>> = list.split(',').map(|fence| fence.parse().ok()).collect();
    let why = || format!("`fence` is the number of a holder's fence, or up to {FENCES_MAX} with commas between them");
    fences.filter(|fences| fences.len() <= FENCES_MAX).ok_or_else(|| Refused::bad_request(why()))
}

/// Takes a lock from its holders, or from those among them that have one of `fences`.
///
/// No later holder can be hit: a client holds the lock for as long as its key exists, and each deletion has the condition that the key is
/// still the one with that fence.
async fn break_lock(
    services: &Services,
    name: &Bytes,
    reason: &str,
    fences: Option<BTreeSet<u64>>,
) -> Served<Released> {
    if reason.is_empty() {
        return Err(Refused::bad_request("say why: `?break=REASON`. It is noted with the lock"));
    }
    let places = places(services, name).await?;
    let is_meant = |kv: &&KeyValue| fences.as_ref().is_none_or(|fences| fences.contains(&kv.create_revision.0));
    let meant: Vec<_> = places[..holder_count(&places)].iter().filter(is_meant).collect();
    let mut count = 0;
    for kv in meant {
        let was = says(&kv.value);
        let (lease, at_ms) = (format!("{:x}", kv.lease.0), clock::wall_ms());
        let note = BrokenRow { lease, owner: was.owner, reason: reason.to_owned(), at_ms };
        let note = serde_json::to_vec(&note).expect("plain fields can be written");
        let removed = remove(services, kv, Some(Op::Put(Put::new(broken_key(services, name), note)))).await;
        if removed.map_err(|refused| if count > 0 { after_break(refused) } else { refused })? {
            count += 1;
            end_if_endless(services, kv.lease).await.map_err(after_break)?;
        }
    }
    if count == 0 && fences.is_some() {
        let why =
            format!("nothing was done: the lock `{}` has changed hands, and no holder has that fence", text(name));
        return Err(Refused(Code::PreconditionFailed, why));
    }
    if count == 0 {
        return Err(Refused::not_found(format!("nobody has the lock `{}`", text(name))));
    }
    let row = row(services, name).await.map_err(after_break)?;
    Ok(Reply::of(&Released::Broken(row)))
}

/// Ends the lease of a broken lock if it would never end. Such a lease was only for this lock.
async fn end_if_endless(services: &Services, lease: LeaseId) -> Result<(), Refused> {
    let time = services.frontend().gate.remaining(lease).await?;
    if time.is_some_and(|time| time.granted_ms >= FOR_EVER_MS) {
        end(services, lease).await?;
    }
    Ok(())
}

/// A failure after a holder has lost its lock. With 503, a client would ask another node, and that would hit the next holder.
fn after_break(Refused(_, why): Refused) -> Refused {
    let done = "a holder has lost the lock, so look before you break it again";
    Refused(Code::OutcomeUnknown, format!("{done}. The rest of the request failed: {why}"))
}

/// The key that notes how a lock was broken. It is in the keyspace of the lock, but in no lock's queue.
fn broken_key(services: &Services, name: &Bytes) -> Bytes {
    let mount = services.frontend().mounts.holding([&Span::Key(queue_of(name))]);
    let prefix = mount.ok().flatten().map(|mount| mount.prefix).unwrap_or_default();
    let rest = percent_encode(name.strip_prefix(&prefix[..]).unwrap_or(name), NON_ALPHANUMERIC).to_string();
    [&prefix[..], BROKEN, rest.as_bytes()].concat().into()
}

async fn broken(services: &Services, name: &Bytes) -> Result<Option<BrokenRow>, Refused> {
    let services = &services.for_caller(Call::of_node().caller); // whoever may read the queue may read its note
    let (_, found) = found(services, Range::of(Span::Key(broken_key(services, name)))).await?;
    Ok(found.kvs.first().and_then(|kv| serde_json::from_slice(&kv.value).ok()))
}

/// Answers with the holders and the waiting clients of a lock.
async fn show(services: &Services, name: &Bytes) -> Served<LockRow> {
    Ok(Reply::of(&row(services, name).await?))
}

async fn row(services: &Services, name: &Bytes) -> Result<LockRow, Refused> {
    let places = places(services, name).await?;
    let mut row = row_of(name, &places);
    row.broken = broken(services, name).await?;
    for holder in &mut row.holders {
        let lease = parse::lease(&holder.lease).map_err(Refused::bad_request)?;
        let time = services.frontend().gate.remaining(lease).await?;
        holder.left_ms = left_ms(time);
    }
    Ok(row)
}

fn is_shared(kv: &KeyValue) -> bool {
    Place::of(kv).is_some_and(|place| place.mode() == Mode::Shared)
}

/// How many of the first keys of a queue hold the lock.
fn holder_count(places: &[KeyValue]) -> usize {
    let shared_count = places.iter().take_while(|kv| is_shared(kv)).count();
    shared_count.max(1).min(places.len())
}

/// The state of a lock, from the keys in its queue in their order.
fn row_of(name: &Bytes, places: &[KeyValue]) -> LockRow {
    let mut claims = places.iter().map(|kv| ClaimRow {
        lease: format!("{:x}", kv.lease.0),
        fence: kv.create_revision.0,
        shared: is_shared(kv),
        says: says(&kv.value),
        left_ms: None,
    });
    let holders = claims.by_ref().take(holder_count(places)).collect();
    LockRow { name: text(name), holders, waiters: claims.collect(), broken: None }
}

/// What a client says about its claim. etcd's clients say nothing, and the leader of an election may say anything.
fn says(value: &[u8]) -> Saying {
    serde_json::from_slice(value).unwrap_or_else(|_| Saying { owner: text(value), ..Saying::default() })
}

/// A page of the list of locks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LockPage {
    /// The locks.
    #[serde(flatten)]
    pub list: LockList,
    /// The locks whose queues are too long for a list, each with the number of clients that are left out at its end.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub omitted: BTreeMap<String, u64>,
    /// The keyspaces that did not answer, and whose part is missing; only those that the caller may see or read. Left out if there are none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreached: BTreeSet<String>,
    /// The path of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// Lists the locks of all keyspaces by their names. Without a limit, the page joins many answers of the keyspaces.
async fn list(services: &Services, head: &Head) -> Served<LockPage> {
    let query = Query::of(head)?;
    let prefix = query.get("prefix").cloned().unwrap_or_default();
    let limit = page::given_limit(&query)?;
    let (frontend, call) = (services.frontend(), services.call());
    let (mut queues, mut unreached, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut from = page::first_after(&query);
    let next = loop {
        let reading = frontend.gate.locks(&call, prefix.clone(), from, limit.unwrap_or(u32::MAX));
        let (found, silent) = counted(services, Rpc::Range, reading).await?;
        let last = found.queues.last().filter(|_| found.more).map(|last| last.name.clone());
        bytes += found.queues.iter().map(LockQueue::bytes).sum::<usize>();
        queues.extend(found.queues);
        unreached.extend(silent);
        match last {
            Some(last) if limit.is_none() && bytes < LIST_BYTES_MAX => from = [&last[..], b"\0"].concat().into(),
            last => break last.map(|last| page::next(LOCKS_PATH, &query, "after", &last)),
        }
    };
    let mut page = offload_message(move || LockPage { unreached, next, ..page_of(&queues) }).await?;

    let holders: Vec<_> =
        page.list.locks.iter_mut().flat_map(|lock| &mut lock.holders).take(TIMED_HOLDERS_MAX).collect();
    let ids: Result<Vec<_>, _> = holders.iter().map(|holder| parse::lease(&holder.lease)).collect();
    let times = leases::times(frontend, &ids.map_err(Refused::bad_request)?).await;
    for (holder, time) in holders.into_iter().zip(times) {
        holder.left_ms = left_ms(time);
    }
    Ok(offload_message(move || Reply::of(&page)).await?)
}

fn page_of(queues: &[LockQueue]) -> LockPage {
    let locks = queues.iter().map(|queue| row_of(&queue.name, &queue.places)).collect();
    let omitted = queues.iter().filter(|queue| queue.omitted > 0).map(|queue| (text(&queue.name), queue.omitted));
    LockPage { list: LockList { locks }, omitted: omitted.collect(), ..LockPage::default() }
}

/// How long a holder has left; `None` if its lock never ends by itself.
fn left_ms(time: Option<LeaseTime>) -> Option<i64> {
    time.filter(|time| time.granted_ms < FOR_EVER_MS).map(|time| time.remaining_ms)
}
