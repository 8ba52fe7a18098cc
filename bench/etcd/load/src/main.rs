//! A closed load on etcd's API, through the `etcd-client` crate. The benchmarks run it, and read its one line of JSON.

use std::error::Error;
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, KvClient, Txn, TxnOp};

// The load shares the cores with the nodes, so it should take as little of them as it can.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: etcd-load ENDPOINT,... fill|put|get|mixed|range CLIENTS KEYS VALUE_BYTES SECONDS";
/// The keys of one range, and at most of one transaction that fills the store.
const GROUP_LEN: usize = 100;
/// The values of such a transaction fit etcd's default limit.
const GROUP_BYTES_MAX: usize = 1_500_000;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// What one client does.
struct Load {
    client: KvClient,
    kind: String,
    keys: usize,
    value: Vec<u8>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome<()> {
    let words = Vec::from_iter(std::env::args().skip(1));
    let [endpoints, kind, clients, keys, value_bytes, seconds] = &words[..] else { return Err(USAGE.into()) };
    let clients: usize = clients.parse()?;
    let mut connections = Vec::new();
    for endpoint in endpoints.split(',') {
        connections.push(Client::connect([endpoint], None).await?.kv_client());
    }
    let began = Instant::now();
    let end = began + Duration::try_from_secs_f64(seconds.parse()?)?;
    let mut running = tokio::task::JoinSet::new();
    for (number, client) in connections.into_iter().cycle().take(clients).enumerate() {
        let mut value = vec![0; value_bytes.parse()?];
        fastrand::fill(&mut value);
        let load = Load { client, kind: kind.clone(), keys: keys.parse()?, value };
        match kind.as_str() {
            "fill" => running.spawn(load.fill(number, clients)),
            _ => running.spawn(load.run_until(end)),
        };
    }
    let mut times = Vec::new();
    while let Some(ended) = running.join_next().await {
        times.extend(ended??);
    }
    let seconds = began.elapsed().as_secs_f64();
    times.sort_unstable();
    let count = times.len();
    let [p50, p99, p999] = [500, 990, 999].map(|per_mille| times[count * per_mille / 1000].as_secs_f64() * 1e3);
    println!(r#"{{"count": {count}, "seconds": {seconds}, "p50_ms": {p50}, "p99_ms": {p99}, "p999_ms": {p999}}}"#);
    Ok(())
}

impl Load {
    /// Writes this client's share of all keys. Returns the time of each request.
    async fn fill(mut self, number: usize, clients: usize) -> Outcome<Vec<Duration>> {
        let mut times = Vec::new();
        let len = (GROUP_BYTES_MAX / self.value.len().max(1)).clamp(1, GROUP_LEN);
        for first in (number * len..self.keys).step_by(clients * len) {
            let began = Instant::now();
            let group = first..self.keys.min(first + len);
            let puts = Vec::from_iter(group.map(|number| TxnOp::put(key(number), self.value.clone(), None)));
            self.client.txn(Txn::new().and_then(puts)).await?;
            times.push(began.elapsed());
        }
        Ok(times)
    }

    /// Sends one request after the other. Returns the time of each.
    async fn run_until(mut self, end: Instant) -> Outcome<Vec<Duration>> {
        let mut times = Vec::new();
        loop {
            let began = Instant::now();
            match self.kind.as_str() {
                "put" => self.put().await?,
                "mixed" if fastrand::usize(..10) == 0 => self.put().await?,
                "get" | "mixed" => self.read(1).await?,
                "range" => self.read(GROUP_LEN).await?,
                _ => return Err(USAGE.into()),
            }
            times.push(began.elapsed());
            if began >= end {
                return Ok(times);
            }
        }
    }

    async fn put(&mut self) -> Outcome<()> {
        self.client.put(key(fastrand::usize(..self.keys)), self.value.clone(), None).await?;
        Ok(())
    }

    /// Reads so many keys, linearizably, and checks that all of them came.
    async fn read(&mut self, len: usize) -> Outcome<()> {
        let first = fastrand::usize(..=self.keys - len);
        let options = (len > 1).then(|| GetOptions::new().with_range(key(first + len)));
        let answer = self.client.get(key(first), options).await?;
        let found = answer.kvs().iter().filter(|kv| kv.value().len() == self.value.len()).count();
        if found != len {
            return Err(format!("{found} of {len} keys came from {} on", key(first)).into());
        }
        Ok(())
    }
}

fn key(number: usize) -> String {
    format!("/load/{number:010}")
}
