//! What a host can find out about its servers, ten times a second.
//!
//! | reason | from |
//! |--------|------|
//! | `not_listening` | the kernel's list of listeners; for a server behind DNAT, `knocks` |
//! | `queue` | the listener's accept queue: more than half full, at `--queue-max`, or never empty for half a second |
//! | `cpu` | `cpu` |
//! | `check` | `check` |

mod check;
mod cpu;
mod knocks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocols::jlb::{Reason, ServiceAddress, Transport};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

pub use self::check::Check;
pub(crate) use self::check::run_checks;
use self::cpu::Cpu;
pub(crate) use self::knocks::Knocks;
use crate::HostOptions;
use crate::machine::Command;
use crate::netlink::sockets::{self, Listener};

/// The time between two samples, and the least when one is asked for.
const SAMPLE: Duration = Duration::from_millis(100);
const SAMPLE_MIN: Duration = Duration::from_millis(10);
/// A queue that has not been empty for so long stands.
const STANDING_FOR: Duration = Duration::from_millis(500);

/// What one look has found.
#[derive(Default, Debug)]
pub(crate) struct Sample {
    /// For each service that has a listener, why it is unfit all the same.
    pub listening: BTreeMap<ServiceAddress, Option<Reason>>,
    /// Whether the agent's own cores or control group have no time left.
    pub is_out_of_cpu: bool,
}

struct Sampler {
    queue_max: u32,
    cpu: Option<Cpu>,
    /// Since when each listener has had a queue, by its inode.
    waiting_since: BTreeMap<u32, Instant>,
}

/// Samples the `services` for ever, and at once when `now` is rung.
pub(crate) async fn sample(
    options: HostOptions,
    services: watch::Receiver<BTreeSet<ServiceAddress>>,
    now: Arc<Notify>,
    commands: mpsc::Sender<Command>,
) -> Option<()> {
    let mut sampler =
        Sampler { queue_max: options.queue_max, cpu: options.cpu_max.map(Cpu::new), waiting_since: BTreeMap::new() };
    loop {
        let services = services.borrow().clone();
        let sampled = spawn_blocking(move || (sampler.sample(&services), sampler)).await.ok()?;
        sampler = sampled.1;
        commands.send(Command::Sampled(sampled.0)).await.ok()?;
        sleep(SAMPLE_MIN).await;
        let _ = timeout(SAMPLE - SAMPLE_MIN, now.notified()).await;
    }
}

impl Sampler {
    fn sample(&mut self, services: &BTreeSet<ServiceAddress>) -> Sample {
        let (mut sample, mut serving) = (Sample::default(), BTreeMap::new());
        for transport in [Transport::Tcp, Transport::Udp] {
            let own = Vec::from_iter(services.iter().copied().filter(|service| service.transport == transport));
            let listed = if own.is_empty() { continue } else { sockets::listeners(transport) };
            // A kernel may lack the module that lists them. Then nothing speaks against the server.
            let Ok(listeners) = listed else {
                sample.listening.extend(own.into_iter().map(|service| (service, None)));
                continue;
            };
            let mut by_port = BTreeMap::<_, Vec<_>>::new();
            listeners.into_iter().for_each(|listener| by_port.entry(listener.address.port).or_default().push(listener));
            serving.extend(own.into_iter().filter_map(|it| Some((it, listeners_of(by_port.get(&it.port)?, it)?))));
        }
        let all = || serving.values().flatten();
        let queued = all().filter(|listener| listener.address.transport == Transport::Tcp && listener.waiting > 0);
        let since = |listener: &Listener| self.waiting_since.get(&listener.inode).copied().unwrap_or_else(Instant::now);
        self.waiting_since = queued.map(|listener| (listener.inode, since(listener))).collect();
        if let Some(cpu) = &mut self.cpu {
            cpu.sample(serving.values().map(|listeners| listeners[0].inode).collect());
            sample.is_out_of_cpu = cpu.is_out(None);
        }
        for (service, listeners) in &serving {
            let is_out_of_cpu = self.cpu.as_ref().is_some_and(|cpu| cpu.is_out(Some(listeners[0].inode)));
            let queue = listeners.iter().any(|listener| self.is_stuck(listener)).then_some(Reason::Queue);
            sample.listening.insert(*service, queue.or(is_out_of_cpu.then_some(Reason::Cpu)));
        }
        sample
    }

    fn is_stuck(&self, listener: &Listener) -> bool {
        let is_long = listener.waiting > listener.backlog / 2 || listener.waiting >= self.queue_max;
        self.waiting_since.get(&listener.inode).is_some_and(|since| is_long || since.elapsed() >= STANDING_FOR)
    }
}

/// The listeners on its port that get the packets of a service. With `SO_REUSEPORT` there are several.
fn listeners_of(on_port: &[Listener], service: ServiceAddress) -> Option<Vec<Listener>> {
    let is_bound = on_port.iter().any(|listener| listener.address == service);
    let gets_packets =
        |listener: &&Listener| if is_bound { listener.address == service } else { listener.takes(service.ip) };
    Some(Vec::from_iter(on_port.iter().filter(gets_packets).copied())).filter(|listeners| !listeners.is_empty())
}
