//! Requests that wait, leave and race, and counters across changes of the configuration. No test waits for a timer to pass.

use std::pin::Pin;
use std::sync::atomic::AtomicU32;
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::{Builder, Runtime};

use super::*;

type Request = Pin<Box<dyn Future<Output = Result<Reservation, Refusal>> + Send>>;

fn service(addresses: &[&str]) -> Service {
    let targets = addresses.iter().copied().map(quorate_service_catalog::Target::new).collect();
    let mut service = Service { targets, connections_max: Some(1), ..Service::default() };
    service.queue.wait_max = Duration::from_secs(3600);
    service
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().expect("a runtime")
}

fn wish(backend: &Backend) -> Wish<'static> {
    Wish { group: backend.group(None), ..Wish::default() }
}

fn request(backend: &Arc<Backend>) -> Request {
    let backend = Arc::clone(backend);
    Box::pin(async move { backend.acquire(wish(&backend)).await })
}

fn free_place(backend: &Arc<Backend>) -> Reservation {
    let Poll::Ready(Ok(reservation)) = poll(&mut request(backend), &Arc::default()) else { panic!("a place is free") };
    reservation
}

#[derive(Default)]
struct Bell(AtomicBool);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn poll(request: &mut Request, bell: &Arc<Bell>) -> Poll<Result<Reservation, Refusal>> {
    request.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(bell))))
}

#[test]
fn a_place_passes_over_requests_that_left_before_or_after_it_was_theirs() {
    let runtime = runtime();
    let _timers = runtime.enter();
    let backend = Backend::new("web", &service(&["a:1"]));
    let held = free_place(&backend);
    let [early, late, (mut patient, bell)] = [(); 3].map(|()| {
        let (mut request, bell) = (request(&backend), Arc::<Bell>::default());
        assert!(poll(&mut request, &bell).is_pending());
        (request, bell)
    });
    drop(early);
    drop(held);
    assert!(late.1.0.load(Ordering::SeqCst) && !bell.0.load(Ordering::SeqCst));
    drop(late);
    assert!(bell.0.load(Ordering::SeqCst));
    assert!(matches!(poll(&mut patient, &bell), Poll::Ready(Ok(_))));
    let report = backend.report();
    assert_eq!((report.left_queue, report.queued, report.targets[0].in_flight), (2, 0, 0));
}

#[test]
fn threads_that_race_and_leave_keep_the_limit_and_lose_no_wake_up() {
    let backend = Backend::new("web", &service(&["a:1", "b:1"]));
    let in_flight = AtomicU32::new(0);
    let client = || {
        // Its timers never fire, so only the backend can wake a request.
        let runtime = runtime();
        let _timers = runtime.enter();
        for number in 0..100 {
            let (mut request, bell) = (request(&backend), Arc::<Bell>::default());
            let (mut polled, began) = (poll(&mut request, &bell), Instant::now());
            while polled.is_pending() && number % 3 > 0 {
                assert!(began.elapsed() < Duration::from_secs(60), "a wake-up was lost");
                if bell.0.swap(false, Ordering::SeqCst) {
                    polled = poll(&mut request, &bell);
                }
                std::thread::yield_now();
            }
            if let Poll::Ready(reservation) = polled {
                assert!(reservation.is_ok() && in_flight.fetch_add(1, Ordering::SeqCst) < 2);
                std::thread::yield_now();
                in_flight.fetch_sub(1, Ordering::SeqCst);
            }
        }
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(client))));
    let report = backend.report();
    assert!(report.queued == 0 && report.targets.iter().all(|target| target.in_flight == 0));
}

#[test]
fn a_request_times_out_also_behind_one_that_may_wait_longer() {
    let mut service = service(&["a:1"]);
    let backend = Backend::new("web", &service);
    let _held = free_place(&backend);
    runtime().block_on(async {
        let mut older = request(&backend);
        assert!(poll(&mut older, &Arc::default()).is_pending());
        service.queue.wait_max = Duration::from_millis(1);
        backend.configure(&service);
        let decision = tokio::time::timeout(Duration::from_secs(60), request(&backend)).await;
        assert!(matches!(decision, Ok(Err(Refusal::TimedOut))));
    });
    assert_eq!(backend.report().refused_timed_out, 1);
}

#[test]
fn a_removed_target_leaves_its_counts_to_its_group_and_has_no_say_about_its_successor() {
    let checked = |addresses| Service { health: Some(Default::default()), ..service(addresses) };
    let backend = Backend::new("web", &checked(&["a:1"]));
    free_place(&backend).succeeded();
    let mut late = free_place(&backend);
    let removed = Arc::clone(late.target());
    backend.configure(&checked(&["b:1"]));
    late.failed(Outcome::Error, "status 500");
    late.failed(Outcome::Error, "status 500");
    drop(late);

    let kept = backend.targets()[0].id;
    backend.configure(&checked(&["b:1", "c:1"]));
    let targets = backend.targets();
    assert!(targets[0].id == kept && targets[1].slot == removed.slot && removed.is_removed());
    removed.set_health(Health::Down, "too late");
    assert_eq!(targets[1].health(), Health::Unknown);
    let counts = &backend.report().groups[DEFAULT_GROUP];
    assert_eq!((counts.requests, counts.errors, counts.latency.count()), (2, 1, 1));
}
