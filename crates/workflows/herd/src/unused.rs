//! The engine of a cluster that has never had a workflow. The first use of shards creates them, which cannot be undone.
//! So until then, requests that only read are answered from one empty shard, by the same code and with the same errors as later.

use futures_util::future::BoxFuture;
use quorate_kv::budget::Budget;
use quorate_kv::{MemoryTable, Revision, Span, Txn, TxnDone, View};

use crate::{Changes, Error, Store};

pub(crate) struct EmptyStore;

impl Store for EmptyStore {
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<(Revision, TxnDone), Error>> {
        let read = || View::<MemoryTable>::default().txn_read(&txn, Budget::unlimited()).ok().flatten();
        let done = txn.is_read_only().then(read).flatten();
        Box::pin(async { Ok((Revision(0), done.ok_or_else(no_workflows)?)) })
    }

    fn changes(&self, _: Span, _: Revision) -> BoxFuture<'_, Result<Option<Changes>, Error>> {
        Box::pin(async { Err(no_workflows()) })
    }

    fn compact(&self, _: Revision) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(no_workflows()) })
    }

    fn orders_here(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

fn no_workflows() -> Error {
    Error::Refused("the cluster has no workflows: create a state machine first".to_owned())
}
