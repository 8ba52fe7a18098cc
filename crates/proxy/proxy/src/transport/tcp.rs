//! A service of protocol `tcp`: each connection is relayed to one target.
//!
//! Nothing is passed on before a target has accepted, so a failed connect can always go to another target. A drain does not
//! touch a connection, since only the protocol inside knows a good moment to end it; it lasts until `drain_timeout`.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::time::{Instant, timeout};

use super::choice::choose;
use super::proxy_protocol::Origin;
use super::sni::Hello;
use super::{Stream, log_refusal, relay};
use crate::access_log::Line;
use crate::backend::{LiveTarget, Outcome, Reservation};
use crate::failures::{self, Failed};
use crate::{Client, Served, Worker};

/// Serves one connection until it ends, and logs it.
pub async fn serve(mut stream: Stream, client: Client, worker: Rc<Worker>) {
    let Some(entry) = worker.table().service_of(&client).cloned() else { return };
    let (began, mut hello, mut tried) = (Instant::now(), Hello::default(), Vec::new());
    if !entry.service.routes.is_empty() {
        match Box::pin(Hello::read(&mut stream, entry.service.timeouts.request_head)).await {
            Ok(read) => hello = read,
            Err(error) => return log_refusal(&worker, &client, &error),
        }
    }
    let admitted = admit(&entry, &hello, &client, &worker);
    let served = admitted.as_ref().unwrap_or(&entry);
    let (service, idle) = (Arc::clone(&served.name), served.service.timeouts.tunnel);
    let connected = match admitted {
        Ok(served) => Box::pin(connect(&served, &stream, &client, &hello, &mut tried)).await,
        Err(why) => Err(why),
    };
    let (hello_bytes, server_name) = (hello.bytes.len() as u64, hello.server_name);
    drop((entry, hello.bytes)); // a connection can outlive many configurations
    let (bytes_in, bytes_out, error) = match connected {
        Ok((mut target, reservation)) => {
            let relayed = relay(&mut stream, &mut target, idle, reservation.downfall(Duration::ZERO)).await;
            let error = relayed.error.as_ref().map(failures::of_relay);
            if let Some(cause) = &error {
                Failed::connection(&service, client.peer).in_relay(&reservation.target().address, cause);
            }
            (hello_bytes + relayed.client_bytes, relayed.target_bytes, error)
        }
        Err(why) => (0, 0, Some(why)),
    };
    if worker.log.is_sampled() {
        let line = Line {
            service: &service,
            protocol: "tcp",
            host: server_name.as_deref(),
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

/// The service whose targets get the connection, once the guards of the whole way have let it pass.
fn admit(entry: &Arc<Served>, hello: &Hello, client: &Client, worker: &Worker) -> Result<Arc<Served>, String> {
    let (table, failed) = (worker.table(), Failed::connection(&entry.name, client.peer));
    let (served, number) = hello.route(&table, entry).inspect_err(|why| failed.at_client(why))?;
    let destination = Some(&**served).filter(|served| served.name != entry.name);
    if let Some(Err(bypass)) = destination.map(|served| served.service.admits_from(&served.name, &entry.service)) {
        failed.at_client(&bypass);
        return Err(bypass.to_string());
    }
    let admitted = entry.admit(client.peer.ip(), number.map(|number| &entry.routes[number]), destination);
    admitted.inspect_err(|denial| failed.at_client(denial)).map_err(|denial| denial.to_string())?;
    Ok(Arc::clone(served))
}

async fn connect(
    served: &Served,
    stream: &Stream,
    client: &Client,
    hello: &Hello,
    tried: &mut Vec<Arc<LiveTarget>>,
) -> Result<(Stream, Reservation), String> {
    let failed = Failed::connection(&served.name, client.peer);
    let server_name = stream.server_name().or(hello.server_name.as_deref());
    let origin = Origin { peer: client.peer, local: client.local, server_name };
    let (mut avoid, mut failure, mut leaderless_since) = (Vec::new(), None, None);
    loop {
        let mut reservation = tokio::select! {
            biased;
            chosen = choose(served, client.peer, &avoid) => chosen.map_err(|why| failure.unwrap_or_else(|| why.to_owned()))?,
            () = left(stream, hello) => {
                let why = "the client left the queue";
                failed.at_client(&why);
                return Err(why.to_owned());
            }
        };
        avoid.push(reservation.target().slot);
        tried.push(Arc::clone(reservation.target()));
        let opened = reservation.while_leading(pin!(open(served, reservation.target(), origin, hello))).await;
        let why = match opened {
            Ok(target) => {
                reservation.succeeded();
                return Ok((target, reservation));
            }
            Err(error) => failures::of_dial(&error),
        };
        failed.at_target(&reservation.target().address, &why);
        reservation.failed(Outcome::Unreachable, &why);
        if let Some(term) = reservation.term()
            && served.backend.awaits_leader(term, &mut leaderless_since).await
        {
            avoid.pop();
            tried.pop();
            failure = Some(why);
            continue;
        }
        if tried.len() > served.service.retries.0 as usize || !served.backend.may_retry() {
            return Err(why);
        }
        failure = Some(why);
    }
}

/// Connects to a target, and passes on what has been read of the client.
async fn open(served: &Served, target: &LiveTarget, origin: Origin<'_>, hello: &Hello) -> io::Result<Stream> {
    let mut stream = served.dialer.open(target, Some(origin), None).await?;
    if !hello.bytes.is_empty() {
        timeout(served.service.timeouts.connect, async {
            stream.write_all(&hello.bytes).await.and(stream.flush().await)
        })
        .await??;
    }
    Ok(stream)
}

/// Ends when the client has reset the connection, or has closed it without sending anything. A client that closed after sending may be
/// waiting for the answer, and TLS hides whether it sent anything.
async fn left(stream: &Stream, hello: &Hello) {
    match stream.socket().peek(&mut [0]).await {
        Ok(len) if len > 0 || stream.is_tls() || !hello.bytes.is_empty() => {
            drop(stream.socket().ready(Interest::ERROR).await)
        }
        _ => {}
    }
}
