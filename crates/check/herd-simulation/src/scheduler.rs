//! One thread runs all tasks of a history, in the order in which they become ready. Time passes only while none is ready.
//!
//! The engine survives its own panics, so that one broken execution does not stop the others. A simulation must not miss them, and so
//! hears of them through the panic hook.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Once};

use quorate_herd::time::VirtualTime;
use tokio::runtime::Builder;
use tokio::sync::Notify;

thread_local! {
    static SIMULATES: Cell<bool> = const { Cell::new(false) };
    static FIRST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `main` and all that it spawns, until it ends, `has_failed` says so, or a task panics. Returns the words of that panic.
pub fn run(main: impl Future<Output = ()> + Send + 'static, has_failed: impl Fn() -> bool) -> Option<String> {
    hear_panics();
    let idle = Arc::new(Notify::new());
    let signal = Arc::clone(&idle);
    let runtime = Builder::new_current_thread().on_thread_park(move || signal.notify_one()).build();
    let runtime = runtime.expect("a runtime without drivers needs nothing from the kernel");
    SIMULATES.set(true);
    runtime.block_on(async {
        let main = tokio::spawn(main);
        loop {
            idle.notified().await;
            if main.is_finished() || has_failed() || FIRST_PANIC.with_borrow(Option::is_some) {
                break;
            }
            VirtualTime::advance();
        }
    });
    SIMULATES.set(false);
    FIRST_PANIC.take()
}

fn hear_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !SIMULATES.get() {
                return usual(panic);
            }
            FIRST_PANIC.with_borrow_mut(|first| {
                first.get_or_insert_with(|| panic.to_string().replace('\n', " "));
            });
        }));
    });
}
