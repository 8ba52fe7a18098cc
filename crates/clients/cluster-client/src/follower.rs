//! A copy of some keys that stays current: list the keys, then watch from that revision on.
//!
//! Whatever interrupts the watch, the follower lists the keys again at the next node. One path thus serves a dead node, a compacted
//! revision and a cluster that was restored from a backup.
//!
//! Rejected: resuming the watch at its last revision, as [`Watch`](crate::Watch) does. That saves one list, but revisions of a restored
//! cluster may repeat.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_client::api::prefix_end;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_etcd_messages::mvccpb::{Event, KeyValue};
use quorate_timing::Backoff;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{Cluster, Error, Session, WatchStream};

/// The first pause between two attempts.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause before one key is read again, which costs a node little.
const KEY_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The longest pause before a prefix is listed again.
const PREFIX_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How many keys to ask for at once.
const PAGE_KEYS: i64 = 1_024;

/// Reports what a copy of some keys needs to stay current.
pub struct Follower {
    session: Session,
    /// The request for the first page.
    keys: pb::RangeRequest,
    phase: Phase,
    backoff: Backoff,
    pause_max: Duration,
}

/// What a follower has learned. A list comes in pages, so that its reader can bound its memory.
#[derive(Debug)]
pub enum Update {
    /// A part of a list, of which more follows.
    Page(Vec<KeyValue>),
    /// The end of a list. Its pages and `last` replace all that was known.
    Listed {
        /// The last page.
        last: Vec<KeyValue>,
        /// The revision of all pages.
        revision: i64,
    },
    /// The next changes. There are none if the node only shows that it runs.
    Changed(Vec<Event>),
}

enum Phase {
    Unlisted { pause: Duration },
    Listing { next_page: pb::RangeRequest },
    Listed { revision: i64 },
    Watching { stream: Box<WatchStream>, since: Instant },
}

impl Follower {
    /// Follows one key.
    #[must_use]
    pub fn key(cluster: &Cluster, key: Bytes) -> Self {
        Self::new(cluster, pb::RangeRequest { key, ..Default::default() }, KEY_PAUSE_MAX)
    }

    /// Follows the keys that begin with `prefix`, which is not empty.
    #[must_use]
    pub fn prefix(cluster: &Cluster, prefix: Bytes) -> Self {
        let range_end = prefix_end(&prefix);
        let keys = pb::RangeRequest { key: prefix, range_end, limit: PAGE_KEYS, ..Default::default() };
        Self::new(cluster, keys, PREFIX_PAUSE_MAX)
    }

    fn new(cluster: &Cluster, keys: pb::RangeRequest, pause_max: Duration) -> Self {
        let phase = Phase::Unlisted { pause: Duration::ZERO };
        Self { session: Session::new(cluster), keys, phase, backoff: Backoff::new(PAUSE_MIN, pause_max), pause_max }
    }

    /// Waits for the next update. The future must not be dropped in the middle of a list.
    ///
    /// # Errors
    /// When the watch or a list broke, or no node has begun a list within the timeout. The caller forgets the pages of an unfinished list,
    /// and may call this again at once: it pauses by itself.
    pub fn next_update(&mut self) -> BoxFuture<'_, Result<Update, Error>> {
        Box::pin(async move {
            let update = self.advance().await;
            if update.is_err() {
                // A list that could not begin has left its last node already.
                if !matches!(self.phase, Phase::Unlisted { .. }) {
                    self.session.leave();
                }
                self.list_again();
            }
            update
        })
    }

    /// Makes the next update the beginning of a new list.
    pub fn list_again(&mut self) {
        if let Phase::Watching { since, .. } = &self.phase {
            self.backoff.reset_if_stable(since.elapsed());
        }
        self.phase = Phase::Unlisted { pause: self.backoff.next_pause() };
    }

    async fn advance(&mut self) -> Result<Update, Error> {
        let patience = self.session.cluster().timeout();
        loop {
            match &mut self.phase {
                Phase::Unlisted { pause } => {
                    sleep(*pause).await;
                    let rounds = self.session.until_timeout(self.pause_max);
                    let page = self.session.insist(rounds, &|node| read_page(node, self.keys.clone())).await?;
                    let revision = page.header.map_or(0, |header| header.revision);
                    return Ok(self.on_page(page, revision));
                }
                // Further pages come from the same node, whose revision they have.
                Phase::Listing { next_page } => {
                    let revision = next_page.revision;
                    let page = timeout(patience, read_page(&mut self.session, next_page.clone())).await;
                    return Ok(self.on_page(page.map_err(|_| Error::late())??, revision));
                }
                Phase::Listed { revision } => {
                    let pb::RangeRequest { key, range_end, .. } = self.keys.clone();
                    let start_revision = *revision + 1;
                    let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
                    let opened = WatchStream::open_with_leader(self.session.channel().await?, create);
                    let stream = timeout(patience, opened).await.map_err(|_| Error::late())??;
                    self.phase = Phase::Watching { stream: Box::new(stream), since: Instant::now() };
                }
                Phase::Watching { stream, .. } => return Ok(Update::Changed(stream.next_of_live_node().await?.events)),
            }
        }
    }

    fn on_page(&mut self, page: pb::RangeResponse, revision: i64) -> Update {
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            self.phase = Phase::Listed { revision };
            return Update::Listed { last: page.kvs, revision };
        };
        let key = [&last.key[..], b"\0"].concat().into();
        let limit = i64::try_from(page.kvs.len()).unwrap_or(PAGE_KEYS); // as many as fitted this time
        self.phase = Phase::Listing { next_page: pb::RangeRequest { key, limit, revision, ..self.keys.clone() } };
        Update::Page(page.kvs)
    }
}

fn read_page(session: &mut Session, mut request: pb::RangeRequest) -> BoxFuture<'_, Result<pb::RangeResponse, Error>> {
    Box::pin(async move {
        loop {
            match session.range_here(request.clone()).await {
                Err(error) if error.status().map(Status::code) == Some(Code::OutOfRange) && request.limit > 1 => {
                    request.limit /= 2; // somebody has stored long values here
                }
                page => return page,
            }
        }
    })
}
