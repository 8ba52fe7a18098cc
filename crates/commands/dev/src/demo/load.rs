//! The light load of the demo: about 10 requests a second to the store, 15 through the proxy, an order every few seconds, and jobs that
//! take turns with locks. It uses a bounded set of keys. Failures are expected during faults, so it goes on without a word.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, header};
use quorate_client::Client;
use quorate_cluster_client::{Cluster, Repeat};
use quorate_http_client::Connection;
use quorate_worker::StepFunctions;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::Demo;
use super::targets::Ports;

/// The prefix of some keys, how many there are, and the pause after one was written and read. The other keyspaces are left to sleep, since
/// each that is awake costs heartbeats.
const WRITES: [(&str, u32, Duration); 4] = [
    ("stats/visits/page-", 8, Duration::from_millis(500)),
    ("orders/drafts/", 20, Duration::from_millis(700)),
    ("ledger/tills/", 4, Duration::from_secs(1)),
    ("presence/packers/", 5, Duration::from_secs(2)),
];
const ITEMS: [(&str, u32); 4] = [("sencha", 970), ("teapot", 2900), ("assam", 890), ("kettle", 4500)];
const ORDER_PAUSE: Duration = Duration::from_secs(5);
/// Orders share so many keys.
const ORDER_KEYS_MAX: u32 = 50;
/// How long a job holds its lock.
const JOB_TIME: Duration = Duration::from_secs(12);
const VISIT_PAUSE: Duration = Duration::from_millis(100);
const VISIT_WITHIN: Duration = Duration::from_secs(5);
const PAGE_BYTES_MAX: usize = 4096;

pub fn start(demo: &Demo, client: &Client, ports: Ports) {
    for (prefix, count, pause) in WRITES {
        demo.spawn(write_and_read(client.clone(), prefix, count, pause));
    }
    for owner in ["indexer-1", "indexer-2", "indexer-3"] {
        let job = Job { lock: "jobs/reindex", owner, reason: "builds the search index", access: Access::Alone };
        demo.spawn(job.repeat(client.clone(), demo.cluster.clone()));
    }
    for owner in ["exporter-1", "exporter-2"] {
        let job = Job { lock: "jobs/catalog", owner, reason: "reads the catalog", access: Access::Shared };
        demo.spawn(job.repeat(client.clone(), demo.cluster.clone()));
    }
    demo.spawn(order(StepFunctions::new(demo.cluster.clone(), |_| {})));
    demo.spawn(Visitor::new(ports.shop).browse(VISIT_PAUSE));
    demo.spawn(Visitor::new(ports.search).browse(2 * VISIT_PAUSE));
}

async fn write_and_read(client: Client, prefix: &str, count: u32, pause: Duration) {
    for round in 0..=u64::MAX {
        let key = format!("{prefix}{}", 1 + rand::random_range(0..count));
        let _ = client.put(&key, round.to_string()).await;
        let _ = client.get(&key).await;
        sleep(pause).await;
    }
}

/// Every third order is a gift, which takes longer, and every seventh cannot be shipped.
async fn order(api: StepFunctions) {
    for (number, (item, price_cents)) in (1_u32..).zip(ITEMS.into_iter().cycle()) {
        let input = json!({
            "order": (1000 + number % ORDER_KEYS_MAX).to_string(),
            "item": item,
            "price_cents": price_cents,
            "gift": number % 3 == 0,
            "to": if number % 7 == 2 { "the moon" } else { "next door" },
        });
        let start = json!({
            "stateMachineArn": "arn:aws:states:us-east-1:000000000000:stateMachine:order",
            "name": format!("{item}-{:06x}", rand::random::<u32>() >> 8),
            "input": input.to_string(),
        });
        let _ = api.call("StartExecution", start).await;
        sleep(ORDER_PAUSE).await;
    }
}

struct Job {
    lock: &'static str,
    owner: &'static str,
    reason: &'static str,
    access: Access,
}

enum Access {
    Alone,
    Shared,
}

impl Job {
    /// While it holds the lock, a key under the lock's lease says so.
    async fn repeat(self, client: Client, cluster: Cluster) {
        loop {
            let wanted = client.lock(self.lock).owner(self.owner).reason(self.reason);
            let wanted = match self.access {
                Access::Alone => wanted,
                Access::Shared => wanted.shared(),
            };
            let Ok(lock) = wanted.hold().await else {
                sleep(JOB_TIME).await;
                continue;
            };
            let path = format!("/v1/kv/running/{}?lease={}", self.owner, lock.lease());
            let _ = cluster.http(Method::PUT, &path, self.reason.into(), Repeat::Harmless).await;
            sleep(JOB_TIME).await;
            lock.unlock().await;
        }
    }
}

/// A client of a service, with one connection.
pub struct Visitor {
    address: SocketAddr,
    connection: Option<Connection>,
}

impl Visitor {
    pub fn new(address: SocketAddr) -> Self {
        Self { address, connection: None }
    }

    /// Asks for the front page, again and again.
    pub async fn browse(mut self, pause: Duration) {
        loop {
            self.visit().await;
            sleep(pause).await;
        }
    }

    /// Asks for the front page, and returns whether it came.
    pub async fn visit(&mut self) -> bool {
        matches!(timeout(VISIT_WITHIN, self.fetch()).await, Ok(Ok(true)))
    }

    async fn fetch(&mut self) -> anyhow::Result<bool> {
        let address = self.address.to_string();
        let mut connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => Connection::open(&address, None).await?,
        };
        connection.ready().await?;
        let request = Request::get("/").header(header::HOST, address).body(Bytes::new())?;
        let answer = connection.fetch(request, PAGE_BYTES_MAX).await?;
        self.connection = Some(connection);
        Ok(answer.status().is_success())
    }
}
