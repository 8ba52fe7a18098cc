//! The services of the demo, and the web servers behind them. The ports are free ones, so the services are made anew at each start.
//!
//! | service | targets |
//! |---------|---------|
//! | `shop` | three good ones, and in the group `canary`, whose weight is 0, one that fails every fifth request |
//! | `search` | a quick one and a slow one, with health checks |

use std::cell::Cell;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use http::{Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Demo, free_address};

/// The most connections of one server. Further ones are closed.
const CONNECTIONS_MAX: usize = 256;

/// Where the proxy listens.
#[derive(Clone, Copy)]
pub struct Ports {
    pub shop: SocketAddr,
    pub search: SocketAddr,
}

/// How a server behaves.
#[derive(Clone, Copy)]
struct Release {
    name: &'static str,
    /// It takes between this time and twice as long.
    latency: Duration,
    fails_every: Option<u32>,
}

const SHOP: Release = Release { name: "shop 1.4", latency: Duration::from_millis(4), fails_every: None };
const CANARY: Release = Release { name: "shop 1.5", fails_every: Some(5), ..SHOP };
const SEARCH: Release = Release { name: "search 2.0", latency: Duration::from_millis(10), fails_every: None };
const SLOW_SEARCH: Release = Release { latency: Duration::from_millis(35), ..SEARCH };

pub async fn start(demo: &Demo) -> anyhow::Result<Ports> {
    let mut addresses = Vec::new();
    for release in [SHOP, SHOP, SHOP, CANARY, SEARCH, SLOW_SEARCH] {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        addresses.push(listener.local_addr()?.to_string());
        demo.spawn(serve(listener, release));
    }
    let (shops, canary, searches) = (addresses[..3].join(","), &addresses[3], addresses[4..].join(","));
    let shop = free_address()?;
    let search = free_address()?;
    for name in ["shop", "search"] {
        demo.program.run(&format!("service delete {name} --yes")).await?; // at the first start there is none
    }
    for line in [
        format!("service create shop --listen {shop} --to {shops} --group default=100 --group canary=0"),
        format!("target add shop {canary} --group canary"),
        format!("service create search --listen {search} --to {searches} --policy two-choices --health /"),
    ] {
        demo.program.run(&line).await?.required()?;
    }
    Ok(Ports { shop, search })
}

async fn serve(listener: TcpListener, release: Release) {
    let request_count = Rc::new(Cell::new(0_u32));
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let request_count = Rc::clone(&request_count);
        let service = service_fn(move |_| {
            request_count.set(request_count.get().wrapping_add(1));
            answer(release, request_count.get())
        });
        if connections.len() < CONNECTIONS_MAX {
            connections.spawn_local(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}

async fn answer(release: Release, number: u32) -> Result<Response<String>, Infallible> {
    sleep(release.latency.mul_f64(1.0 + rand::random::<f64>())).await;
    if release.fails_every.is_some_and(|every| number.is_multiple_of(every)) {
        let mut response = Response::new(format!("{} has dropped the teapot\n", release.name));
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        return Ok(response);
    }
    Ok(Response::new(format!("hello from {}\n", release.name)))
}
