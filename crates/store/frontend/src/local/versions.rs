//! Reads a base and its details from one linearizable view.

use std::slice;

use bytes::Bytes;
use quorate_kv::version::{Version, Versions};
use quorate_node::keyspace::View;

use crate::declined::Declined;
use crate::request::{Reply, VersionsFound, VersionsReply, VersionsRequest};
use crate::stores::{Stores, read_offloaded};

/// How many versions or names a page has at most.
const PAGE_LEN_MAX: u64 = 1000;

pub(super) async fn answer(stores: &Stores, name: &Bytes, request: &VersionsRequest) -> Result<Reply, Declined> {
    let (versions, request) = (Versions::of(name.clone()), request.clone());
    let span = versions.span();
    let store = stores.store_of(slice::from_ref(&span))?;
    let view = stores.view(&store, slice::from_ref(&span)).await?;
    let read = move |view: &View| {
        let newest = versions.newest(view);
        VersionsReply { newest, found: newest.and_then(|newest| find(&versions, view, newest, request)) }
    };
    Ok(Reply::Versions(Box::new(read_offloaded(&view, read).await?))) // values may be long, and on a disk
}

fn find(versions: &Versions, view: &View, newest: Version, request: VersionsRequest) -> Option<VersionsFound> {
    Some(match request {
        VersionsRequest::Newest => versions.base(view, newest).map(|_| VersionsFound::Versions(vec![newest], false))?,
        VersionsRequest::Base(version) => {
            let version = version.unwrap_or(newest);
            VersionsFound::Value(version, versions.base(view, version)?)
        }
        VersionsRequest::Detail(name, version) => {
            let detail = versions.detail(view, &name, version)?;
            VersionsFound::Value(detail.version, detail.value)
        }
        VersionsRequest::Versions(after) => {
            let (page, more) = versions.list(view, after, PAGE_LEN_MAX);
            VersionsFound::Versions(page, more)
        }
        VersionsRequest::Details(version, after) => {
            let version = version.unwrap_or(newest);
            let (page, more) = versions.details(view, version, &after, PAGE_LEN_MAX);
            VersionsFound::Details(version, page, more)
        }
        VersionsRequest::Sweep => VersionsFound::Sweep(versions.sweep(view)?),
    })
}
