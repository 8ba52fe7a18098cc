//! Where the keys of a run are, and how they are removed.
//!
//! | run | its keys begin with `--prefix` and | afterwards |
//! |-----|------------------------------------|------------|
//! | ordinary | `quorate-bench/`, 8 random digits and `/`, so that two runs never meet | they are deleted |
//! | with `--keep` | `quorate-bench/kept/` | they stay |
//! | with `--no-fill`, if there are kept keys | the same | they stay, since an earlier run was told to keep them |

use std::hash::{BuildHasher as _, RandomState};
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_command_line::aside;
use quorate_etcd_messages::etcdserverpb as pb;
use quorate_node::parse::prefix_end;

use super::connection::CallError;
use super::plan::{DELETE_RANGE, RANGE, RETRY_PAUSE};
use super::{BenchArgs, BenchError};

/// What follows `--prefix` in every key that a run reads, writes or deletes.
const ROOT: &str = "quorate-bench/";

/// The keys of a run.
pub(super) struct Folder {
    /// What they all begin with.
    pub prefix: String,
    /// Whether they stay after the run.
    pub is_kept: bool,
}

impl Folder {
    /// Chooses the folder. Fails before anything is written if the first endpoint cannot be reached.
    pub(super) async fn choose(args: &BenchArgs) -> Result<Self, BenchError> {
        let kept = Self { prefix: format!("{}{ROOT}kept/", args.prefix), is_kept: true };
        if args.keep {
            return Ok(kept);
        }
        let link = args.link(&args.endpoints[0]);
        link.connection().await.map_err(BenchError::Start)?;
        if args.no_fill {
            let (key, range_end) = kept.range();
            let request = pb::RangeRequest { key, range_end, limit: 1, ..Default::default() };
            let found: pb::RangeResponse =
                link.unary(RANGE, &request, args.request_timeout()).await.map_err(BenchError::Start)?;
            if !found.kvs.is_empty() {
                return Ok(kept);
            }
            aside("warning: --no-fill finds no keys to read: write them with `quorate bench fill --keep`");
        }
        let random = RandomState::new().hash_one(std::process::id()) as u32; // --seed must not decide this
        Ok(Self { prefix: format!("{}{ROOT}{random:08x}/", args.prefix), is_kept: false })
    }

    /// The first key and the end of the range of all its keys.
    pub(super) fn range(&self) -> (Bytes, Bytes) {
        (self.prefix.clone().into(), prefix_end(self.prefix.as_bytes()))
    }

    /// Deletes its keys, or says how to do that later.
    pub(super) async fn remove(&self, args: &BenchArgs) {
        if let Err(why) = self.delete_keys(args).await {
            aside(&format!("warning: cannot delete the keys of this run ({why}). {}", self.advice()));
        }
    }

    /// How to delete its keys by hand.
    pub(super) fn advice(&self) -> String {
        format!("To delete them: quorate del --prefix {}", shell_words::quote(&self.prefix))
    }

    /// Asks all endpoints, because in a keyspace of the kind `gossip` a node deletes only the keys that it has heard of.
    async fn delete_keys(&self, args: &BenchArgs) -> Result<(), CallError> {
        let (key, range_end) = self.range();
        let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        let delete_at = async |endpoint: &String| {
            let link = args.link(endpoint);
            link.unary::<pb::DeleteRangeResponse>(DELETE_RANGE, &request, args.request_timeout()).await.map(drop)
        };
        // Twice the patience gives a deletion that was late, as that of many keys can be, a second attempt.
        let until = Instant::now() + 2 * args.request_timeout();
        loop {
            let outcomes = join_all(args.endpoints.iter().map(delete_at)).await;
            match outcomes.into_iter().reduce(Result::or).expect("there is at least one endpoint") {
                Err(why) if !why.is_surely_without_effect() && Instant::now() < until => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }
}
