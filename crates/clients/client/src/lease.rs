//! Leases: keys that exist for as long as their process does.
//!
//! A lease gives no right that another process could get, so it needs no argument about clocks. Work that only one process may do belongs
//! under a [`Lock`](crate::Lock).

use std::time::Duration;

use http::StatusCode;
use quorate_protocols::alf::Loss;
use serde_json::json;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::client::{ANSWER_WITHIN, Client, read_answer};
use crate::entry::etcd_number;
use crate::error::Error;
use crate::http::{Call, Effect, Reading};
use crate::keys::path;

/// How often a lease is renewed within its duration.
const RENEWALS: u32 = 3;
/// The pause after no node has renewed the lease.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Client {
    /// Gets a lease, and renews it in the background. If no renewal arrives for `duration`, the cluster deletes the lease's keys. The
    /// duration is rounded up to whole seconds, and the cluster raises it to 2 s.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let lease = client.lease(std::time::Duration::from_secs(10)).await?;
    /// lease.put("workers/7", "10.0.0.7:8000").await?;
    /// let why = lease.lost().await;
    /// println!("no longer registered: {why:?}");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn lease(&self, duration: Duration) -> Result<Lease, Error> {
        let asked = Instant::now();
        // A lease whose grant is not answered has no keys, and runs out.
        let call = Call::etcd("lease/grant", &json!({ "TTL": duration.as_millis().div_ceil(1_000).to_string() }));
        let answer = self.first_answer(&call, ANSWER_WITHIN).await?;
        let (id, seconds) =
            read_answer(&answer, |granted| etcd_number(&granted["ID"]).zip(etcd_number(&granted["TTL"])))?;
        let renewer = Renewer { client: self.clone(), id, duration: Duration::from_secs(seconds) };
        let granted = renewer.refreshed(asked).await?;
        let (report, loss) = watch::channel(None);
        let (end, ended) = oneshot::channel();
        self.in_background(renewer.run(granted, report, ended));
        Ok(Lease { client: self.clone(), id, loss, end })
    }
}

/// A lease that is being renewed. Dropping it revokes it in the background, and [`Client::settled`] waits for that.
#[derive(Debug)]
#[must_use = "dropping a lease deletes its keys"]
pub struct Lease {
    client: Client,
    id: i64,
    loss: watch::Receiver<Option<Loss>>,
    /// Stops the renewals. If it is dropped without a message, the renewer also revokes the lease.
    end: oneshot::Sender<()>,
}

impl Lease {
    /// The number of the lease. The command line writes it in hexadecimal.
    #[must_use]
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Writes a key that is deleted when the lease ends, and returns the revision of the write.
    ///
    /// # Errors
    /// [`Error::Refused`] with the status 404 if the lease has ended; see [`Error`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Result<u64, Error> {
        self.client.put_at(&format!("{}?lease={:x}", path(key.as_ref())?, self.id), value.into()).await
    }

    /// Waits until the lease is lost: [`Loss::Taken`] if the cluster no longer has it, and [`Loss::Unreachable`] if no node has renewed it
    /// for its whole duration. It is not renewed after that.
    pub async fn lost(&self) -> Loss {
        let mut loss = self.loss.clone();
        let found = loss.wait_for(Option::is_some).await;
        found.ok().and_then(|loss| *loss).unwrap_or(Loss::Unreachable) // without a report, the runtime has ended the renewer
    }

    /// Ends the lease, which deletes its keys. A lease that has already ended is no error.
    ///
    /// # Errors
    /// See [`Error`]. The lease then runs out by itself.
    pub async fn revoke(self) -> Result<(), Error> {
        let _ = self.end.send(()); // fails if the lease is lost
        revoke(&self.client, self.id).await
    }
}

/// The task that keeps a lease alive.
struct Renewer {
    client: Client,
    id: i64,
    duration: Duration,
}

impl Renewer {
    /// Renews the lease at once if its grant took long, as after a silent node. Returns the moment from which the lease counts.
    async fn refreshed(&self, asked: Instant) -> Result<Instant, Error> {
        if asked.elapsed() <= self.duration / RENEWALS {
            return Ok(asked);
        }
        let renewed = timeout(self.duration, self.renew()).await.ok().flatten();
        renewed.ok_or_else(|| Error::Unreachable("the lease ran out before a node had renewed it".to_owned()))
    }

    async fn run(self, granted: Instant, report: watch::Sender<Option<Loss>>, ended: oneshot::Receiver<()>) {
        tokio::select! {
            loss = self.keep_alive(granted) => {
                report.send_replace(Some(loss));
            }
            ended = ended => {
                if ended.is_err() {
                    let _ = revoke(&self.client, self.id).await; // otherwise it runs out
                }
            }
        }
    }

    /// A lease counts from the moment at which its last renewal was asked for.
    async fn keep_alive(&self, mut renewed: Instant) -> Loss {
        loop {
            sleep_until(renewed + self.duration / RENEWALS).await;
            renewed = match timeout_at(renewed + self.duration, self.renew()).await {
                Ok(Some(asked)) => asked,
                Ok(None) => return Loss::Taken,
                Err(_) => return Loss::Unreachable,
            };
        }
    }

    /// Asks until a node answers. Returns when that request began, or `None` if the lease is gone.
    async fn renew(&self) -> Option<Instant> {
        let mut call = Call::etcd("lease/keepalive", &json!({ "ID": self.id.to_string() }));
        call.reading = Reading::OneMessage;
        // Two nodes may stall before the lease runs out.
        let patience = (self.duration / 5).min(ANSWER_WITHIN);
        loop {
            let asked = Instant::now();
            let answer = self.client.first_answer(&call, patience).await;
            match answer.and_then(|answer| read_answer(&answer, |line| etcd_number::<i64>(&line.get("result")?["TTL"])))
            {
                Ok(seconds) => return (seconds > 0).then_some(asked),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}

async fn revoke(client: &Client, id: i64) -> Result<(), Error> {
    let mut call = Call::etcd("lease/revoke", &json!({ "ID": id.to_string() }));
    call.effect = Effect::Idempotent;
    let answer = client.first_answer(&call, ANSWER_WITHIN).await?;
    match answer.status() {
        StatusCode::OK | StatusCode::NOT_FOUND => Ok(()),
        status => Err(Error::of(status, answer.body())),
    }
}
