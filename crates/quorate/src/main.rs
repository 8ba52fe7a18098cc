//! The `quorate` program: see `quorate --help`.

// The system's allocator takes twice as long for the small, short-lived buffers of requests.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quorate::program::main()
}
