//! A node that runs in another program's process must leave nothing behind, and its log must name
//! the server and the cause in any logger. These checks look at the whole process, so they are a
//! single test in a program of its own.

#![cfg(target_os = "linux")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use jangada_node::{Machine, Node, block_on, connect};
use serde::{Deserialize, Serialize};

const ANY: &str = "127.0.0.1:0";
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl Machine for Sum {
    const NAME: &str = "sum";
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, number: u64) -> u64 {
        self.0 += number;
        self.0
    }

    fn query(&self, (): ()) {}
}

/// Counts the bytes that are allocated.
struct Counting(AtomicIsize);

#[global_allocator]
static ALLOCATED: Counting = Counting(AtomicIsize::new(0));

#[expect(unsafe_code, reason = "it passes each call on to the system's allocator")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.0.fetch_add(layout.size().cast_signed(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        self.0.fetch_sub(layout.size().cast_signed(), Relaxed);
        unsafe { System.dealloc(memory, layout) }
    }
}

/// Keeps the messages of warnings, without their key-value pairs, as most loggers do.
struct Warnings(Mutex<Vec<String>>, Condvar);

static WARNINGS: Warnings = Warnings(Mutex::new(Vec::new()), Condvar::new());

impl log::Log for Warnings {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        self.0.lock().expect("nobody panics with it").push(record.args().to_string());
        self.1.notify_all();
    }

    fn flush(&self) {}
}

/// Starts two nodes and a client, calls them, and stops them.
fn visit(data: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let builder = |id: u64| Node::<Sum>::builder(id, data.join(id.to_string())).cluster("guest");
    let one = builder(1).members([(1, ANY), (2, ANY)]).start_blocking()?;
    let two = builder(2).members([(1, one.address()), (2, ANY)]).start_blocking()?;
    let nodes = [(1, one.address()), (2, two.address())];
    let remote = block_on(connect::<Sum>("guest", nodes).into_future())?;
    for client in [one.client(), two.client(), remote] {
        client.blocking().with_timeout(PATIENCE).propose(1)?;
    }
    drop(std::net::TcpStream::connect(one.admin_address())?);
    Ok(one.stop_blocking().and(two.stop_blocking())?)
}

/// Returns the threads, the open files and the bytes of this process, once the threads are no more than
/// these: one that has reported its end may still be on its way out.
fn usage(most_threads: usize) -> [isize; 3] {
    let count = |folder| fs::read_dir(folder).expect("Linux has it").count();
    let began = tokio::time::Instant::now();
    while count("/proc/self/task") > most_threads && began.elapsed() < PATIENCE {
        std::thread::yield_now();
    }
    let [threads, files] = ["/proc/self/task", "/proc/self/fd"].map(|it| count(it).cast_signed());
    [threads, files, ALLOCATED.0.load(Relaxed)]
}

#[test]
fn nodes_leave_nothing_behind_and_log_who_and_why() {
    let folder = tempfile::tempdir().unwrap();
    let [threads, ..] = usage(usize::MAX);
    let after_visits = [(); 6].map(|()| {
        visit(folder.path()).unwrap();
        usage(threads.cast_unsigned())
    });
    // The first visit fills what a process has once, such as the signal handling of tokio.
    let [first, .., last] = after_visits;
    assert_eq!([last[0], last[1]], [threads, first[1]], "threads and open files");
    // A leak shows after every visit. The table of threads in parking_lot grows after one or two.
    let left: Vec<_> = after_visits.windows(2).map(|pair| pair[1][2] - pair[0][2]).collect();
    assert!(left.iter().filter(|bytes| **bytes > 64).count() <= 2, "bytes left: {left:?}");

    log::set_logger(&WARNINGS).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    let alone = Node::<Sum>::builder(1, folder.path().join("3")).cluster("guest");
    let _alone = alone.members([(1, ANY), (2, "127.0.0.1:1")]).start_blocking().unwrap();
    let says = |line: &String| ["S2", "127.0.0.1:1", "refused"].iter().all(|it| line.contains(it));
    let lines = WARNINGS.0.lock().unwrap();
    let (lines, _) =
        WARNINGS.1.wait_timeout_while(lines, PATIENCE, |it| !it.iter().any(says)).unwrap();
    assert!(lines.iter().any(says), "{lines:?}");
}
