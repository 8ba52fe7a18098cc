//! `quorate latency`: how long operations take on this machine, next to reference figures, and scaled to times that people can feel.
//!
//! Memory is measured by following a ring of memory locations in an order that no processor can predict, so each step has to wait for the
//! one before. The size of the ring decides which cache it fits in.
//!
//! The reference figures are typical of a server with a spinning disk.

use std::fs::{File, OpenOptions};
use std::hint::black_box;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::net::{TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use quorate_command_line::{Output, Table, left, right};
use quorate_timing::duration::approximate;
use rand::seq::SliceRandom as _;
use rustix::fs::{Advice, fadvise};
use serde::Serialize;

/// Measures how long operations take here, from a register to a disk.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate latency                             on this machine, with a disk write and read in this folder
  quorate latency --dir /var/lib/quorate      on the disk that a node writes to
  quorate latency --peer 10.0.0.2:2380        and the way to another node

The column `scaled` is how long it would take if one operation of a register took a second.")]
pub struct LatencyArgs {
    /// Where to write a file, and read it. It is deleted.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// A port on another machine, to measure the way there and back. Without it, the way within this machine is measured.
    #[arg(long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// How to print.
    #[arg(long, short, short_alias = 'w', alias = "write-out", value_enum, default_value_t)]
    output: Output,
}

#[derive(Serialize)]
struct Row {
    what: &'static str,
    nanoseconds: f64,
    /// The same time, in operations of a register.
    cycles: f64,
    /// The reference figure.
    notes_nanoseconds: f64,
}

/// Runs `quorate latency`.
///
/// # Errors
/// When nothing can be written in the folder, or the peer is not there.
pub fn run(args: &LatencyArgs) -> anyhow::Result<()> {
    let register = register();
    let disk = Disk::make(&args.dir)?;
    let (write, read) = (disk.write()?, disk.read()?);
    let network = match &args.peer {
        Some(peer) => connect_time(peer)?,
        None => loopback_round_trip().context("cannot open a connection on this machine")?,
    };
    let measured = [
        ("register", register, 0.33),
        ("L1 cache", memory_step(16 << 10), 1.0),
        ("L2 cache", memory_step(256 << 10), 4.7),
        ("memory", memory_step(256 << 20), 83.0),
        ("network, there and back", network, 2e6),
        ("durable write of 512 bytes", write, 2.6e6),
        ("disk read of 4 KiB", read, 5e6),
    ];
    let row = |(what, nanoseconds, notes_nanoseconds)| Row {
        what,
        nanoseconds,
        cycles: nanoseconds / register,
        notes_nanoseconds,
    };
    let rows = measured.map(row);
    args.output.print(&rows, || {
        let mut table =
            Table::new(&[left("operation"), right("cycles"), right("time"), right("scaled"), right("typical")]);
        for row in &rows {
            let scaled = approximate(Duration::from_secs_f64(row.cycles));
            let [time, typical] = [row.nanoseconds, row.notes_nanoseconds].map(short);
            table.row(&[&row.what, &format!("{:.0}", row.cycles), &time, &scaled, &typical]);
        }
        table.lines()
    })
}

fn short(nanoseconds: f64) -> String {
    match nanoseconds {
        ..1e3 => format!("{nanoseconds:.2} ns"),
        ..1e6 => format!("{:.1} us", nanoseconds / 1e3),
        _ => format!("{:.2} ms", nanoseconds / 1e6),
    }
}

/// Nanoseconds of one operation in a register. Each operation needs the result of the one before.
fn register() -> f64 {
    const COUNT: u64 = 50_000_000;
    let mut best = f64::MAX;
    for _ in 0..5 {
        let (mut value, step) = (black_box(1_u64), black_box(NonZeroU64::MIN));
        let began = Instant::now();
        for _ in 0..COUNT {
            value = value.rotate_left(1) ^ step.get(); // two operations
        }
        black_box(value);
        best = best.min(began.elapsed().as_nanos() as f64 / (2 * COUNT) as f64);
    }
    best
}

/// Nanoseconds of a step from one memory location to another, in a ring of `bytes` bytes.
fn memory_step(bytes: usize) -> f64 {
    /// A cache line, which a processor reads at once.
    const LINE_BYTES: usize = 64;
    const WORDS: usize = LINE_BYTES / size_of::<usize>();
    const STEPS: usize = 4_000_000;
    let mut order: Vec<usize> = (0..bytes / LINE_BYTES).collect();
    order.shuffle(&mut rand::rng());
    let mut ring = vec![0; order.len() * WORDS];
    for (at, next) in order.iter().zip(order.iter().cycle().skip(1)) {
        ring[at * WORDS] = next * WORDS;
    }
    let mut best = f64::MAX;
    for _ in 0..3 {
        let (mut at, began) = (0, Instant::now());
        for _ in 0..STEPS {
            at = ring[at];
        }
        black_box(at);
        best = best.min(began.elapsed().as_nanos() as f64 / STEPS as f64);
    }
    best
}

/// The median time that `work` takes, in nanoseconds.
fn median(count: usize, mut work: impl FnMut() -> std::io::Result<()>) -> std::io::Result<f64> {
    let mut times = Vec::with_capacity(count);
    for _ in 0..count {
        let began = Instant::now();
        work()?;
        times.push(began.elapsed().as_nanos() as f64);
    }
    times.sort_by(f64::total_cmp);
    Ok(times[count / 2])
}

/// The time that a byte takes to another thread of this machine and back.
fn loopback_round_trip() -> std::io::Result<f64> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let mut socket = TcpStream::connect(listener.local_addr()?)?;
    let (mut other, _) = listener.accept()?;
    for end in [&socket, &other] {
        end.set_nodelay(true)?;
    }
    let echo = std::thread::spawn(move || {
        let mut byte = [0];
        while other.read_exact(&mut byte).is_ok() && other.write_all(&byte).is_ok() {}
    });
    let mut byte = [0];
    let time = median(1_000, || socket.write_all(&byte).and_then(|()| socket.read_exact(&mut byte)))?;
    drop(socket);
    let _ = echo.join(); // it ends with the connection
    Ok(time)
}

/// The time that it takes to connect: one packet there and one back.
fn connect_time(peer: &str) -> anyhow::Result<f64> {
    median(21, || TcpStream::connect(peer).map(drop)).with_context(|| format!("cannot connect to {peer}"))
}

/// A file to write and read.
struct Disk {
    file: File,
}

impl Disk {
    const BYTES: u64 = 64 << 20;

    fn make(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(format!(".quorate-latency-{}", std::process::id()));
        let cannot = || format!("cannot write in {}: name another folder with --dir", dir.display());
        let file = OpenOptions::new().create_new(true).read(true).write(true).open(&path).with_context(cannot)?;
        std::fs::remove_file(&path).with_context(cannot)?; // it lasts while it is open, and no interruption leaves it behind
        let mut disk = Self { file };
        let block = vec![7; 1 << 20];
        for _ in 0..Self::BYTES >> 20 {
            disk.file.write_all(&block).with_context(cannot)?;
        }
        disk.file.sync_all().with_context(cannot)?;
        Ok(disk)
    }

    /// Nanoseconds until a write of 512 bytes is on disk.
    fn write(&self) -> std::io::Result<f64> {
        let (mut file, mut at) = (&self.file, 0);
        median(101, || {
            at += 512;
            file.seek(SeekFrom::Start(at))?;
            file.write_all(&[8; 512])?;
            file.sync_data()
        })
    }

    /// Nanoseconds to read a block that is not in memory.
    fn read(&self) -> std::io::Result<f64> {
        const BLOCK_BYTES: u64 = 4 << 10;
        self.file.sync_all()?;
        fadvise(&self.file, 0, None, Advice::DontNeed)?;
        fadvise(&self.file, 0, None, Advice::Random)?;
        let mut blocks: Vec<u64> = (0..Self::BYTES / BLOCK_BYTES).collect();
        blocks.shuffle(&mut rand::rng());
        let (mut file, mut next) = (&self.file, blocks.into_iter());
        median(201, || {
            file.seek(SeekFrom::Start(next.next().expect("there are more blocks") * BLOCK_BYTES))?;
            file.read_exact(&mut [0; BLOCK_BYTES as usize])
        })
    }
}
