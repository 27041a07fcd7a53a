//! This test bounds the input and output that a large file costs a server. Unlike times, these
//! counts show a fall in speed on a busy machine, too.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};

use crate::process::{Cluster, send_signal, skip, until};

/// The size of the file. The bounds are for each MiB of it.
const MIBS: u64 = 1024;
const MIB: u64 = 1 << 20;
/// The system calls that are counted. How often a thread waits or wakes depends on the machine.
const CALLS: &str = "trace=%file,%net,pread64,pwrite64,writev,fdatasync,fsync";

/// What a process has done for each MiB of the file. The bytes are those of files, and those that
/// TLS sends.
#[derive(Debug)]
struct Cost {
    mib_read: f64,
    mib_written: f64,
    calls: f64,
}

/// Measures the [`Cost`] of a running server.
struct Meter {
    process: u32,
    bytes_before: [f64; 2],
    strace: Child,
    summary: PathBuf,
}

impl Meter {
    /// Returns `None` if this user may not trace the server.
    fn start(cluster: &Cluster, id: u64) -> Option<Self> {
        let process = cluster.process(id);
        let summary = cluster.path(&format!("calls-{id}"));
        let strace = Command::new("strace")
            .args(["-qfc", "-U", "calls", "-e", CALLS, "-p", &process.to_string(), "-o"])
            .arg(&summary)
            .spawn()
            .expect("strace starts");
        let mut meter = Self { process, bytes_before: bytes(process), strace, summary };
        let is_attached = until("strace attaches or gives up", || {
            let has_ended = meter.strace.try_wait().expect("it is a child").is_some();
            (has_ended || field(process, "status", "TracerPid:") > 0.0).then_some(!has_ended)
        });
        is_attached.then_some(meter)
    }

    fn stop(mut self) -> Cost {
        let after = bytes(self.process);
        let [mib_read, mib_written] =
            [0, 1].map(|at| (after[at] - self.bytes_before[at]) / (MIBS * MIB) as f64);
        send_signal(self.strace.id(), "TERM");
        self.strace.wait().expect("it is a child");
        let summary = fs::read_to_string(&self.summary).expect("strace has written it");
        let total = summary.lines().find_map(|line| line.strip_suffix("total"));
        let calls: f64 = total.and_then(|it| it.trim().parse().ok()).expect("it has a total");
        let cost = Cost { mib_read, mib_written, calls: calls / MIBS as f64 };
        println!("{cost:?}\n{summary}");
        cost
    }
}

/// Returns how many bytes a process has read and written so far.
fn bytes(process: u32) -> [f64; 2] {
    ["rchar:", "wchar:"].map(|name| field(process, "io", name))
}

/// Returns a number from one of the files in which Linux describes a process.
fn field(process: u32, file: &str, name: &str) -> f64 {
    let text = fs::read_to_string(format!("/proc/{process}/{file}")).expect("it runs");
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.expect("Linux has this field")
}

/// Makes a request with a body of so many MiB. Returns the status line, and the size of the rest.
fn exchange(address: &str, method: &str, mibs: u64) -> io::Result<(String, u64)> {
    let mut socket = TcpStream::connect(address)?;
    let headers = format!("host: {address}\r\nconnection: close\r\ncontent-length: {}", mibs * MIB);
    socket
        .write_all(format!("{method} /v1/files/large HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
    // Equal chunks would be stored only once.
    let mut random = blake3::Hasher::new().finalize_xof();
    let mut piece = vec![0; MIB as usize];
    for _ in 0..mibs {
        random.fill(&mut piece);
        socket.write_all(&piece)?;
    }
    let mut response = BufReader::new(socket);
    let mut status = String::new();
    response.read_line(&mut status)?;
    Ok((status, io::copy(&mut response, &mut io::sink())?))
}

#[test]
fn a_gibibyte_is_written_once_and_read_once_in_few_calls() {
    if skip::without("strace") {
        return;
    }
    // With two servers, the follower cannot fall so far behind that it needs a snapshot.
    let cluster = Cluster::steady(2);
    let leader = cluster.leader();
    let address = cluster.http(leader);
    let [Some(leading), Some(following)] =
        [leader, 3 - leader].map(|id| Meter::start(&cluster, id))
    else {
        return skip::because("this user may not trace processes");
    };
    let (status, _) = exchange(&address, "PUT", MIBS).unwrap();
    assert!(status.contains("201"), "{status}");
    let leading = leading.stop();
    let following = following.stop();

    let reading = Meter::start(&cluster, leader).unwrap();
    assert_eq!(exchange(&address, "GET", 0).unwrap().1 / MIB, MIBS);
    let reading = reading.stop();

    assert!(leading.mib_read < 0.1 && following.mib_read < 0.1, "nothing is read back");
    // The leader writes each byte to its follower, too.
    assert!(leading.mib_written < 2.1 && following.mib_written < 1.1, "no zeros, and no copy");
    assert!(reading.mib_read < 1.1, "each chunk is read once");
    // The usual counts are 89, 27 and 8. A busy machine gets small chunks, which take a few more.
    assert!(leading.calls < 130.0, "the body is read in pieces of 16 KiB");
    assert!(following.calls < 55.0, "TLS reads several records at once");
    assert!(reading.calls < 25.0, "a download takes whole chunks");
}
