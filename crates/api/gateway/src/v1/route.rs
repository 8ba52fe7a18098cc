//! How a route is declared. Each module of `/v1` lists its routes with [`routes!`], beside the functions that answer them:
//!
//! ```text
//! /// Make a lease.                                   the summary; further paragraphs are the description
//! grantLease: POST "/v1/leases" (NewLease) -> GrantedLease {
//!     needs: Needs::Login,                            checked, and counted for the user's rate, before `run`
//!     run: grant(services, head, body),               must take a `NewLease`, and answer with a `GrantedLease`
//!     example: r#"{"term_ms": 60000}"#,               and any other field of `Route`
//! }
//! ```
//!
//! Dispatch, the check of parameters and the OpenAPI document come from that. The console's types and the reference page come from the
//! document.
//!
//! Rejected: `utoipa`. Its attributes repeat the types of a handler without a check, and know no permissions.

use futures_util::future::BoxFuture;
use http::Response;
use schemars::{Schema, SchemaGenerator};
use tonic::body::Body;

use super::parameter::{Parameter, Position};
use super::permission::Needs;
use super::request::Head;
use crate::refusal::Refused;
use crate::service::Services;

/// One method on one path.
pub(super) struct Route {
    /// Its `operationId`.
    pub name: &'static str,
    pub method: &'static str,
    /// Braces stand for one part of the path, except that a key may have several parts.
    pub path: &'static str,
    /// The lines of its doc comment.
    pub doc: &'static [&'static str],
    pub needs: Needs,
    pub rate: Rate,
    pub waits: Waits,
    pub parameters: &'static [Parameter],
    pub body: Option<Describe>,
    /// A body that a test sends to a real node.
    pub example: &'static str,
    pub answer: Describe,
    /// For each media type of the answer, in their order, what the example is answered with.
    pub answer_examples: &'static [&'static str],
    pub answer_headers: &'static [Parameter],
    /// What a status means for this route, where that is more than its code says.
    pub statuses: &'static [(u16, &'static str)],
    pub run: Run,
}

/// Gives the media types of a body, each with its schema.
pub(super) type Describe = fn(&mut SchemaGenerator) -> Vec<(&'static str, Schema)>;

/// Answers a request that is permitted. The text is what its path has in place of the braces.
type Run = for<'r> fn(&'r Services, &'r str, &'r Head, Body) -> BoxFuture<'r, Result<Response<Body>, Refused>>;

/// How a request counts for the rate of its user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rate {
    /// Once, unless anybody or only root may send it.
    Counted,
    /// Not at all, since it keeps or frees what the user has.
    Free,
    /// Once for each operation of the Step Functions API that it becomes.
    PerOperation,
}

/// Whether the client expects a request to take long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Waits {
    /// Only with the parameter `wait`.
    IfAsked,
    /// Yes, so it is not logged as slow.
    Always,
    /// Yes, and it may be sent again, so it ends when the node stops.
    AsLongPoll,
}

impl Route {
    /// A route with the defaults for all other fields.
    pub const fn new(method: &'static str, path: &'static str, needs: Needs, answer: Describe, run: Run) -> Self {
        Self {
            name: "",
            method,
            path,
            doc: &[],
            needs,
            rate: Rate::Counted,
            waits: Waits::IfAsked,
            parameters: &[],
            body: None,
            example: "",
            answer,
            answer_examples: &[],
            answer_headers: &[],
            statuses: &[],
            run,
        }
    }

    /// The names of its parameters in this position.
    pub fn names(&self, position: Position) -> impl Iterator<Item = &'static str> {
        self.parameters.iter().filter(move |parameter| parameter.position == position).map(|parameter| parameter.name)
    }
}

/// Declares the `ROUTES` of a module. The first line names what `run` may use.
macro_rules! routes {
    (
        |$services:ident, $name:ident, $head:ident, $body:ident|
        $(
            $(#[doc = $doc:literal])+
            $id:ident: $method:ident $path:literal $(($request:ty))? -> $answer:ty {
                needs: $needs:expr,
                run: $run:expr,
                $($field:ident: $value:expr,)*
            }
        )*
    ) => {
        #[allow(unused_variables, unused_parens, reason = "few routes use all that a request has")]
        pub(in crate::v1) const ROUTES: &[$crate::v1::route::Route] = &[$($crate::v1::route::Route {
            name: stringify!($id),
            doc: &[$($doc),+],
            $(body: Some(<$request as $crate::v1::content::Content>::describe),)?
            $($field: $value,)*
            ..$crate::v1::route::Route::new(
                stringify!($method),
                $path,
                $needs,
                <$answer as $crate::v1::content::Content>::describe,
                |$services, $name, $head, body| Box::pin(async move {
                    let $body = $crate::v1::content::Sent::<($($request)?)>::new(body);
                    let reply: $crate::v1::content::Reply<$answer> = $run.await?;
                    Ok(reply.into_response())
                }),
            )
        }),*];
    };
}
pub(super) use routes;

/// What `path` has in place of the braces in `pattern`, or an empty text if there are none. `None` if the path does not match.
/// Of a pattern with two pairs of braces, this is both parts and what is between them.
pub(super) fn parameter<'p>(pattern: &str, path: &'p str) -> Option<&'p str> {
    let Some((before, rest)) = pattern.split_once('{') else { return (pattern == path).then_some("") };
    let (name, after) = rest.split_once('}')?;
    if let Some((between, _)) = after.split_once('{') {
        let both = path.strip_prefix(before)?;
        let parts: [&str; 2] = both.split_once(between)?.into();
        return parts.iter().all(|part| !part.is_empty() && !part.contains('/')).then_some(both);
    }
    let part = path.strip_prefix(before)?.strip_suffix(after)?;
    (!part.is_empty() && (name == "key" || !part.contains('/'))).then_some(part)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{all_routes, find};
    use super::*;

    #[test]
    fn each_route_has_a_name_of_its_own_and_no_earlier_one_hides_it() {
        let names: BTreeSet<_> = all_routes().map(|route| route.name).collect();
        assert_eq!(names.len(), all_routes().count());
        for route in all_routes() {
            assert_eq!(find(route.method, route.path).map(|(found, _)| found.name), Some(route.name));
        }
    }

    #[test]
    fn each_part_of_a_path_is_described() {
        for route in all_routes() {
            let parts = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
            assert_eq!(Vec::from_iter(parts), Vec::from_iter(route.names(Position::Path)), "{}", route.name);
        }
    }

    #[test]
    fn a_key_has_slashes_and_a_name_has_none() {
        for (pattern, path, part) in [
            ("/v1/kv", "/v1/kv", Some("")),
            ("/v1/kv", "/v1/kv/a", None),
            ("/v1/kv/{key}", "/v1/kv//a/b", Some("/a/b")),
            ("/v1/kv/{key}", "/v1/kv/", None),
            ("/v1/nodes/{node}", "/v1/nodes/4", Some("4")),
            ("/v1/nodes/{node}", "/v1/nodes/4/drain", None),
            ("/v1/nodes/{node}/drain", "/v1/nodes/4/drain", Some("4")),
            ("/v1/nodes/{node}/drain", "/v1/nodes/drain", None),
            ("/v1/s/{service}/t/{address}", "/v1/s/web/t/a:1", Some("web/t/a:1")),
            ("/v1/s/{service}/t/{address}", "/v1/s/web/t/a/1", None),
            ("/v1/s/{service}/t/{address}", "/v1/s//t/a:1", None),
        ] {
            assert_eq!(parameter(pattern, path), part, "{path}");
        }
    }
}
