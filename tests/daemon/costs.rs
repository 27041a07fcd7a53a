//! This test bounds the input and output that a large file costs a server. Unlike times, these
//! counts show a fall in speed on a busy machine, too.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::process::Cluster;

/// The size of the file. The bounds are for each MiB of it.
const MIBS: u64 = 1024;
const MIB: u64 = 1 << 20;

/// What Linux has counted for a process, for each MiB of the file. It counts all calls on files,
/// but on sockets only the `writev` of TLS.
#[derive(Debug)]
struct Cost {
    mib_read: f64,
    mib_written: f64,
    calls: f64,
}

fn costs<const N: usize>(cluster: &Cluster, servers: [u64; N], work: impl FnOnce()) -> [Cost; N] {
    let counters = |id| {
        let text =
            fs::read_to_string(format!("/proc/{}/io", cluster.process(id))).expect("it runs");
        ["rchar: ", "wchar: ", "syscr: ", "syscw: "].map(|name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
            value.expect("Linux counts it") / MIBS as f64
        })
    };
    let before = servers.map(|id| (id, counters(id)));
    work();
    before.map(|(id, before)| {
        let after = counters(id);
        let [read, written, reads, writes] = std::array::from_fn(|at| after[at] - before[at]);
        Cost {
            mib_read: read / MIB as f64,
            mib_written: written / MIB as f64,
            calls: reads + writes,
        }
    })
}

/// Makes a request with a body of so many MiB. Returns the status line, and the size of the rest.
fn exchange(address: &str, method: &str, mibs: u64) -> io::Result<(String, u64)> {
    let mut socket = TcpStream::connect(address)?;
    let headers = format!("host: {address}\r\nconnection: close\r\ncontent-length: {}", mibs * MIB);
    socket
        .write_all(format!("{method} /v1/files/large HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
    // Equal chunks would be stored only once.
    let (mut random, mut piece) = (blake3::Hasher::new().finalize_xof(), vec![0; MIB as usize]);
    for _ in 0..mibs {
        random.fill(&mut piece);
        socket.write_all(&piece)?;
    }
    let (mut response, mut status) = (BufReader::new(socket), String::new());
    response.read_line(&mut status)?;
    Ok((status, io::copy(&mut response, &mut io::sink())?))
}

#[test]
fn a_gibibyte_is_written_once_and_read_once_in_few_calls() {
    // With two servers, the follower cannot fall so far behind that it needs a snapshot.
    let cluster = Cluster::steady(2);
    let leader = cluster.leader();
    let address = cluster.http(leader);
    let [leading, following] = costs(&cluster, [leader, 3 - leader], || {
        let (status, _) = exchange(&address, "PUT", MIBS).unwrap();
        assert!(status.contains("201"), "{status}");
    });
    let [reading] = costs(&cluster, [leader], || {
        assert_eq!(exchange(&address, "GET", 0).unwrap().1 / MIB, MIBS);
    });
    println!("the leader: {leading:?}\nthe follower: {following:?}\nthe download: {reading:?}");
    assert!(leading.mib_read < 0.1 && following.mib_read < 0.1, "nothing is read back");
    // The leader writes each byte to its follower, too.
    assert!(leading.mib_written < 2.1 && following.mib_written < 1.1, "no zeros, and no copy");
    assert!(reading.mib_read < 1.1, "each chunk is read once");
    // These bounds leave room for the small chunks that a busy machine gets.
    assert!(leading.calls < 80.0 && following.calls < 40.0 && reading.calls < 20.0);
}
