//! `POST /v1/debug/bundle`. The room `bundle` collects it.

use futures_util::future::BoxFuture;
use tonic::body::Body;

use super::content::collected;
use super::content::{Archive, Reply, Served};
use super::own_request;
use super::permission::Needs;
use super::request::text;
use super::route::routes;
use crate::refusal::Refused;
use crate::service::Services;
use std::future::ready;

/// The path of the request.
pub const PATH: &str = "/v1/debug/bundle";

routes! {
    |services, name, head, body|

    /// Collect the events, logs, metrics, flight recorders and configurations of all nodes.
    ///
    /// Needs the role `root`, and no majority.
    ///
    /// Answer: a `.tar.gz` without secrets or values. Its last file, `manifest.json`, names what could not be had.
    collectBundle: POST "/v1/debug/bundle" -> Archive {
        needs: Needs::Diagnose("collect a debug bundle"),
        run: ready(collect(services)),
    }
}

fn collect(services: &Services) -> Served<Archive> {
    crate::bundle::respond(services, get).map(Reply::from)
}

/// The sender of the request for a bundle is root, so this checks nothing: without a majority, a check of these routes might fail.
fn get<'s>(services: &'s Services, path: &'static str) -> BoxFuture<'s, Result<String, Refused>> {
    Box::pin(async move {
        let head = own_request(path)?;
        let response = (head.route.run)(services, "", &head, Body::empty()).await?;
        Ok(text(&collected(response).await?))
    })
}
