//! Contenders increment a counter under `jangada lock`, while holders and leaders are killed and
//! stopped. No increment may be lost or doubled.
//!
//! The counter is a file with a line for each increment: its number and its token. An increment
//! reads the file and replaces it. It runs beside the job, which only passes the token on, so no
//! wrapper can end it: only the fence keeps a stalled one from overwriting the work of its
//! successors.

use std::collections::BTreeSet;
use std::fs;
use std::process::Child;

use super::number;
use crate::process::{Cluster, output_of, send_signal, shell, until};

const CONTENDERS: usize = 3;

const CONTENDER: &str = r#"
    mkfifo token$$ end$$
    until [[ -e over ]]; do
        jangada lock counter.lock --ttl 1s --wait 2s -- sh -c 'echo $JANGADA_LOCK; cat' \
            > token$$ < end$$ &
        { read -r token && JANGADA_LOCK=$token bash -euo pipefail increment $!; } \
            < token$$ 3> end$$ || true
        wait $! || true
    done
"#;

/// If the test has ordered a fault, it hits the wrapper between the read and the write.
const INCREMENT: &str = r#"
    lines=$(jangada cat counter)
    line="$(wc -l <<< "$lines") $JANGADA_LOCK"
    stalls=
    if mv fault taken 2> /dev/null; then
        stalls=yes
        kill "-$(< taken)" "$1" || true
        touch stalled
        until [[ ! -e stalled ]]; do sleep 0.01; done
    fi
    printf '%s\n' "$lines" "$line" | jangada put -q - counter --if-lock "$JANGADA_LOCK" &&
        status=0 || status=$?
    echo "$status $line" >> outcomes
    [[ -z $stalls ]] || { kill -CONT "$1" || true; echo "$status" >> late; }
"#;

struct Contest {
    cluster: Cluster,
    endpoints: String,
    contenders: Vec<Child>,
}

#[test]
fn no_increment_under_a_lock_is_lost_or_doubled() {
    let cycles = number("JANGADA_TORTURE_CYCLES").unwrap_or(4);
    let mut contest = Contest::start();
    for cycle in 0..cycles {
        match cycle % 4 {
            0 => contest.stall_holder("KILL", |_| {}),
            1 => contest.stall_holder("STOP", Contest::kill_leader),
            2 => contest.stall_holder("STOP", Contest::stop_leader),
            _ => {
                contest.kill_leader();
                contest.stop_leader();
            }
        }
    }
    contest.end();

    let counter = contest.run("jangada cat counter");
    let lines: Vec<_> = counter.lines().skip(1).collect();
    let mut latest = 0;
    for (before, line) in lines.iter().enumerate() {
        let (count, token) = line.split_once(' ').unwrap();
        assert_eq!(count.parse(), Ok(before + 1), "{counter}");
        let index: u64 = token.split_once('@').unwrap().0.parse().unwrap();
        assert!(std::mem::replace(&mut latest, index) < index, "{line} is doubled, or late");
    }
    let made = BTreeSet::from_iter(&lines);
    let outcomes = contest.read("outcomes");
    for (status, line) in outcomes.lines().map(|outcome| outcome.split_once(' ').unwrap()) {
        match status {
            "0" => assert!(made.contains(&line), "{line} is lost"),
            "6" => {}
            _ => assert!(!made.contains(&line), "{line} was made, and failed with {status}"),
        }
    }
    let late = contest.read("late");
    assert!(late.lines().all(|status| status == "5"), "a stalled holder was not refused: {late}");
    println!(
        "{cycles} cycles: {} increments, {} late ones refused",
        lines.len(),
        late.lines().count()
    );
}

impl Contest {
    fn start() -> Self {
        let cluster = Cluster::insecure(3);
        cluster.leader();
        let endpoints = [1, 2, 3].map(|id| format!("http://{}", cluster.http(id))).join(",");
        fs::write(cluster.path("increment"), INCREMENT).unwrap();
        let mut contest = Self { cluster, endpoints, contenders: Vec::new() };
        contest.run("echo 0 | jangada put - counter");
        for _ in 0..CONTENDERS {
            let contender = contest.command(&format!("exec 2>> errors; {CONTENDER}")).spawn();
            contest.contenders.push(contender.unwrap());
        }
        contest
    }

    /// Hits the wrapper of a holder with a signal, and lets its increment go on only after others.
    fn stall_holder(&mut self, signal: &str, meanwhile: impl FnOnce(&mut Self)) {
        let before = self.read("late");
        self.run(&format!("echo {signal} > order && mv order fault"));
        until("a holder stalls", || self.cluster.path("stalled").exists().then_some(()));
        meanwhile(self);
        self.await_increments();
        fs::remove_file(self.cluster.path("stalled")).unwrap();
        until("it tries to write", || (self.read("late") != before).then_some(()));
    }

    fn kill_leader(&mut self) {
        let leader = self.cluster.leader();
        self.cluster.kill(leader);
        self.await_increments();
        self.cluster.serve(leader, &[]);
    }

    fn stop_leader(&mut self) {
        let leader = self.cluster.process(self.cluster.leader());
        send_signal(leader, "STOP");
        self.await_increments();
        send_signal(leader, "CONT");
    }

    fn await_increments(&self) {
        let made = || self.read("outcomes").lines().filter(|it| it.starts_with("0 ")).count();
        let before = made();
        until("the counter goes on", || (made() > before + CONTENDERS).then_some(()));
    }

    fn end(&mut self) {
        let _ = fs::write(self.cluster.path("over"), "");
        let _ = fs::remove_file(self.cluster.path("stalled"));
        for mut contender in self.contenders.drain(..) {
            let _ = contender.wait();
        }
    }

    fn command(&self, script: &str) -> std::process::Command {
        let mut command = shell(script, &self.cluster.path(""));
        command.env("JANGADA_ENDPOINTS", &self.endpoints);
        command
    }

    fn run(&self, script: &str) -> String {
        output_of(self.command(script))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.path(name)).unwrap_or_default()
    }
}

impl Drop for Contest {
    fn drop(&mut self) {
        self.end();
        if std::thread::panicking() {
            println!("== the contenders said\n{}", self.read("errors"));
        }
    }
}
