//! A service of protocol `tcp`: each connection is relayed to one target.
//!
//! Nothing is read from the client before a target has accepted, so a failed connect can always go to another target. A drain does not
//! touch a connection, since only the protocol inside knows a good moment to end it; it lasts until `drain_timeout`.

use std::rc::Rc;
use std::sync::Arc;

use tokio::io::Interest;
use tokio::time::Instant;

use super::choice::choose;
use super::proxy_protocol::Origin;
use super::{Stream, relay};
use crate::access_log::Line;
use crate::backend::{LiveTarget, Outcome, Reservation};
use crate::failures::{self, Failed};
use crate::{Client, Served, Worker};

/// Serves one connection until it ends, and logs it.
pub async fn serve(mut stream: Stream, client: Client, worker: Rc<Worker>) {
    let Some(served) = worker.table().service_of(&client).cloned() else { return };
    let (began, idle, mut tried) = (Instant::now(), served.service.timeouts.tunnel, Vec::new());
    let connected = Box::pin(connect(&served, &stream, &client, &mut tried)).await;
    drop(served); // a connection can outlive many configurations
    let (bytes_in, bytes_out, error) = match connected {
        Ok((mut target, reservation)) => {
            let relayed = relay(&mut stream, &mut target, idle, reservation.target().downfall()).await;
            let error = relayed.error.as_ref().map(failures::of_relay);
            if let Some(cause) = &error {
                Failed::connection(&client.service, client.peer).in_relay(&reservation.target().address, cause);
            }
            (relayed.client_bytes, relayed.target_bytes, error)
        }
        Err(why) => (0, 0, Some(why)),
    };
    if worker.log.is_sampled() {
        let line = Line {
            service: &client.service,
            protocol: "tcp",
            target: tried.last().map(|target| &*target.address),
            target_ip: tried.last().and_then(|target| target.ip.as_deref()),
            group: tried.last().map(|target| &*target.group),
            error: error.as_deref(),
            retries: tried.len().saturating_sub(1) as u32,
            bytes_in,
            bytes_out,
            duration: began.elapsed(),
            ..Line::default()
        };
        worker.log.write(client.peer, line);
    }
}

async fn connect(
    served: &Served,
    stream: &Stream,
    client: &Client,
    tried: &mut Vec<Arc<LiveTarget>>,
) -> Result<(Stream, Reservation), String> {
    let failed = Failed::connection(&served.name, client.peer);
    let admitted = served.admit(client.peer.ip(), None, None).inspect_err(|denial| failed.at_client(denial));
    admitted.map_err(|denial| denial.to_string())?;
    let origin = Origin { peer: client.peer, local: client.local, server_name: stream.server_name() };
    let (mut avoid, mut failure) = (Vec::new(), None);
    loop {
        let mut reservation = tokio::select! {
            biased;
            chosen = choose(served, client.peer, &avoid) => chosen.map_err(|why| failure.unwrap_or_else(|| why.to_owned()))?,
            () = left(stream) => {
                let why = "the client left the queue";
                failed.at_client(&why);
                return Err(why.to_owned());
            }
        };
        avoid.push(reservation.target().slot);
        tried.push(Arc::clone(reservation.target()));
        let why = match served.dialer.open(reservation.target(), Some(origin), None).await {
            Ok(target) => {
                reservation.succeeded();
                return Ok((target, reservation));
            }
            Err(error) => failures::of_dial(&error),
        };
        failed.at_target(&reservation.target().address, &why);
        reservation.failed(Outcome::Unreachable, &why);
        if tried.len() > served.service.retries.0 as usize || !served.backend.may_retry() {
            return Err(why);
        }
        failure = Some(why);
    }
}

/// Ends when the client has reset the connection, or has closed it without sending anything. A client that closed after sending may be
/// waiting for the answer, and TLS hides whether it sent anything.
async fn left(stream: &Stream) {
    match stream.socket().peek(&mut [0]).await {
        Ok(len) if len > 0 || stream.is_tls() => drop(stream.socket().ready(Interest::ERROR).await),
        _ => {}
    }
}
