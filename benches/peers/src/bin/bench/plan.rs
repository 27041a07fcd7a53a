//! Lists the runs of a benchmark: which library does which work, and with how many clients. A
//! library may run in several arrangements, such as on one thread or on two.

/// A system in one of its arrangements.
#[derive(Debug)]
pub struct Contender {
    /// The name of the system in the tables.
    pub system: &'static str,
    /// The arrangement, in few words.
    pub arrangement: &'static str,
    /// Whether it has one thread. Then it uses a whole core, unless the machine is busy.
    pub one_thread: bool,
    program: &'static str,
    arguments: &'static [&'static str],
}

/// The system that is compared with all others.
pub const JANGADA: &str = "jangada";

/// All systems. If one has several arrangements, the tables show the best.
pub const CONTENDERS: [Contender; 10] = [
    Contender::new(JANGADA, "one thread", true, "jangada", &["writes"]),
    openraft("openraft 0.9", "peer-openraft09", ONE),
    openraft("openraft 0.9", "peer-openraft09", TWO),
    openraft("openraft 0.9", "peer-openraft09", SPLIT),
    openraft(OPENRAFT, "peer-openraft010", ONE),
    openraft(OPENRAFT, "peer-openraft010", TWO),
    openraft(OPENRAFT, "peer-openraft010", SPLIT),
    raft("raft 0.7 batch", "one thread, batches", &["--arrangement", "batch"]),
    raft("raft 0.7 calls", "one thread, calls", &["--arrangement", "calls"]),
    Contender::new(JANGADA, "clients apart", false, "jangada", &["--apart"]),
];

/// The arrangement of jangada that only its typed client has, as an index in [`CONTENDERS`].
const APART: usize = 9;

/// The peer whose opaque writes are compared with jangada's appends to a file.
pub const OPENRAFT: &str = "openraft 0.10";

type Threads = (&'static str, bool, &'static [&'static str]);
const ONE: Threads = ("one thread", true, &["--arrangement", "one"]);
const TWO: Threads = ("two threads", false, &["--arrangement", "two"]);
const SPLIT: Threads = ("clients apart", false, &["--arrangement", "split"]);

impl Contender {
    const fn new(
        system: &'static str,
        arrangement: &'static str,
        one_thread: bool,
        program: &'static str,
        arguments: &'static [&'static str],
    ) -> Self {
        Self { system, arrangement, one_thread, program, arguments }
    }
}

const fn openraft(system: &'static str, program: &'static str, threads: Threads) -> Contender {
    let (arrangement, one_thread, arguments) = threads;
    Contender::new(system, arrangement, one_thread, program, arguments)
}

const fn raft(
    system: &'static str,
    arrangement: &'static str,
    arguments: &'static [&'static str],
) -> Contender {
    Contender::new(system, arrangement, true, "peer-raft07", arguments)
}

/// A part of the measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Section {
    /// Opaque writes, appends to a file, a large file's load
    Writes,
    /// Writes through the typed API
    Typed,
    /// Linearizable reads
    Reads,
    /// Crashes of a leader, and hand-overs
    Failover,
    /// Appends while snapshots are taken and sent
    Snapshots,
    /// A server that starts again with a long log
    Restart,
}

/// What the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Opaque commands, to this number of servers.
    Writes { servers: u64 },
    /// Commands through jangada's typed API.
    Typed,
    /// Appends to a file of jangada.
    Appends,
    /// Linearizable reads, by a round of heartbeats or by the leader's lease.
    Reads { lease: bool },
}

/// One measurement, which is made in every round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Run {
    /// The system, as an index in [`CONTENDERS`].
    pub contender: usize,
    pub work: Work,
    pub clients: u32,
    pub bytes: u32,
}

/// The number of servers, where that is not varied.
pub const SERVERS: u64 = 3;
/// The size of a command, where that is not varied.
pub const BYTES: u32 = 16;
/// The number of clients, where that is not varied.
pub const CLIENTS: u32 = 64;

/// The clients and the sizes of commands of the typed API.
pub const TYPED: [(u32, u32); 4] = [(1, BYTES), (CLIENTS, BYTES), (1024, BYTES), (CLIENTS, 4096)];

/// The shortest and the longest election timeout, and the heartbeat interval, in milliseconds.
pub type Timing = [u64; 3];

/// Everything to measure.
#[derive(Debug)]
pub struct Plan {
    /// The sections to measure; all if empty.
    pub sections: Vec<Section>,
    pub rounds: u32,
    /// The length of one measurement, after the warm-up.
    pub seconds: f64,
    pub runs: Vec<Run>,
    /// The size of the file to load.
    pub mebibytes: u64,
    /// The numbers of clients that write.
    pub clients: &'static [u32],
    /// The sizes of commands besides [`BYTES`].
    pub sizes: &'static [u32],
    /// The numbers of servers, including [`SERVERS`].
    pub servers: &'static [u64],
    /// The numbers of clients that append.
    pub appenders: &'static [u32],
    /// The numbers of clients that read.
    pub readers: &'static [u32],
    /// The number of crashes, and of leadership transfers.
    pub outages: u32,
    pub timings: &'static [Timing],
    /// The one-way latencies of the network for crashes, in milliseconds.
    pub latencies: &'static [u64],
    /// The numbers of clients that append while there are snapshots.
    pub beside_snapshots: &'static [u32],
    /// The number of log entries of a restarted server.
    pub entries: u64,
}

const TIMINGS: [Timing; 8] = [
    [150, 350, 50],
    [150, 350, 30],
    [150, 300, 30],
    [150, 450, 50],
    [100, 200, 20],
    [100, 300, 30],
    [200, 400, 50],
    [300, 600, 100],
];

impl Plan {
    /// Plans all measurements, which take less than half an hour.
    pub fn full(sections: &[Section]) -> Self {
        let clients = &[1, 64, 256, 1024, 4096];
        Self {
            sections: sections.to_vec(),
            rounds: 5,
            seconds: 1.0,
            runs: Vec::new(),
            mebibytes: 1024,
            clients,
            sizes: &[100, 4096],
            servers: &[1, 3, 5, 7, 9],
            appenders: clients,
            readers: &[1, 16, 64, 256, 1024, 4096],
            outages: 1000,
            timings: &TIMINGS,
            latencies: &[1, 10],
            beside_snapshots: &[1, 64],
            entries: 1_000_000,
        }
        .with_runs()
    }

    /// Plans the most important measurements, which take less than four minutes.
    pub fn quick(sections: &[Section]) -> Self {
        Self {
            sections: sections.to_vec(),
            rounds: 3,
            seconds: 0.25,
            runs: Vec::new(),
            mebibytes: 64,
            clients: &[1, 64, 1024],
            sizes: &[4096],
            servers: &[1, 3, 9],
            appenders: &[1, 64],
            readers: &[1, 64],
            outages: 100,
            timings: &TIMINGS[..1],
            latencies: &[10],
            beside_snapshots: &[64],
            entries: 200_000,
        }
        .with_runs()
    }

    pub fn includes(&self, section: Section) -> bool {
        self.sections.is_empty() || self.sections.contains(&section)
    }

    fn with_runs(mut self) -> Self {
        if self.includes(Section::Writes) {
            self.add_writes();
        }
        if self.includes(Section::Typed) {
            self.add_typed();
        }
        if self.includes(Section::Reads) {
            self.add_reads();
        }
        self
    }

    fn add_writes(&mut self) {
        let writes = Work::Writes { servers: SERVERS };
        let by_clients = self.clients.iter().map(|clients| (*clients, BYTES));
        let by_size = self.sizes.iter().map(|bytes| (CLIENTS, *bytes));
        for (clients, bytes) in by_clients.chain(by_size) {
            let run = |contender| Run { contender, work: writes, clients, bytes };
            self.runs.extend((0..APART).map(run));
        }
        let by_jangada = |work, clients| Run { contender: 0, work, clients, bytes: BYTES };
        let others = self.servers.iter().filter(|servers| **servers != SERVERS);
        let others = others.map(|servers| Work::Writes { servers: *servers });
        self.runs.extend(others.map(|work| by_jangada(work, CLIENTS)));
        let appenders = self.appenders.iter();
        self.runs.extend(appenders.map(|clients| by_jangada(Work::Appends, *clients)));
    }

    fn add_typed(&mut self) {
        for (clients, bytes) in TYPED {
            for (contender, Contender { system, .. }) in CONTENDERS.iter().enumerate() {
                let work = match *system {
                    JANGADA => Work::Typed,
                    peer if peer.starts_with("openraft") => Work::Writes { servers: SERVERS },
                    _ => continue,
                };
                let run = Run { contender, work, clients, bytes };
                if !self.runs.contains(&run) {
                    self.runs.push(run);
                }
            }
        }
    }

    fn add_reads(&mut self) {
        for (clients, lease) in self.readers.iter().flat_map(|it| [(it, false), (it, true)]) {
            let work = Work::Reads { lease };
            let can = |it: &Contender| {
                it.system == JANGADA
                    || it.system.starts_with(if lease { OPENRAFT } else { "openraft" })
            };
            let able = (0..APART).filter(|index| can(&CONTENDERS[*index]));
            let run = |contender| Run { contender, work, clients: *clients, bytes: BYTES };
            self.runs.extend(able.map(run));
        }
    }

    /// The program that loads a file, and its arguments.
    pub fn load_command_line(&self) -> Vec<String> {
        ["jangada", "load", "--mebibytes", &self.mebibytes.to_string()].map(str::to_owned).to_vec()
    }
}

impl Run {
    /// The system in its arrangement.
    pub fn contender(&self) -> &'static Contender {
        &CONTENDERS[self.contender]
    }

    /// The program and its arguments.
    pub fn command_line(&self, seconds: f64) -> Vec<String> {
        let Contender { system, program, arguments, .. } = self.contender();
        let mut line = vec![(*program).to_owned()];
        let mut add = |words: &[&str]| line.extend(words.iter().map(|word| (*word).to_owned()));
        match self.work {
            Work::Writes { .. } => add(arguments),
            Work::Typed if self.contender == APART => add(&[&["typed"], *arguments].concat()),
            Work::Typed => add(&["typed"]),
            Work::Appends => add(&["appends"]),
            Work::Reads { lease } => {
                let by = if lease { "lease" } else { "index" };
                if *system == JANGADA {
                    add(&["reads", "--by", by])
                } else {
                    add(arguments);
                    add(&["--reads", by]);
                }
            }
        }
        if let Work::Writes { servers } = self.work
            && *system == JANGADA
        {
            add(&["--servers", &servers.to_string()]);
        }
        add(&["--clients", &self.clients.to_string(), "--bytes", &self.bytes.to_string()]);
        add(&["--seconds", &seconds.to_string()]);
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_run_is_planned_once_and_has_a_command_line() {
        for plan in [Plan::full(&[]), Plan::quick(&[])] {
            let mut runs = plan.runs.clone();
            runs.sort();
            runs.dedup();
            assert_eq!(runs.len(), plan.runs.len());
        }
        let run = |contender, work| Run { contender, work, clients: 8, bytes: 4096 };
        let line = run(0, Work::Writes { servers: 5 }).command_line(1.0).join(" ");
        let expected = "jangada writes --servers 5 --clients 8 --bytes 4096 --seconds 1";
        assert_eq!(line, expected);
        let line = run(8, Work::Writes { servers: 3 }).command_line(0.1).join(" ");
        let expected = "peer-raft07 --arrangement calls --clients 8 --bytes 4096 --seconds 0.1";
        assert_eq!(line, expected);
        let line = run(4, Work::Reads { lease: true }).command_line(1.0).join(" ");
        assert!(line.starts_with("peer-openraft010 --arrangement one --reads lease --c"), "{line}");
        let line = run(APART, Work::Typed).command_line(1.0).join(" ");
        assert!(line.starts_with("jangada typed --apart --clients 8"), "{line}");
        assert!(run(0, Work::Appends).command_line(1.0).join(" ").starts_with("jangada appends"));
    }
}
