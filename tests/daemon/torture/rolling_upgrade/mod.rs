//! A cluster of a released program is upgraded under load, as docs/upgrading.md says, but with
//! kill -9 for every stop, and with a step back. Here it is the first release, and in `from_level_3.rs`
//! the later ones.
//!
//! Servers compare the hashes of their states all the time, and one that differs exits.

mod from_level_3;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use jangada_raft::internal::NEWEST_LEVEL;

use super::clients::Clients;
use super::verdict;
use crate::levels::{
    assert_clients_cannot_raise, assert_stays, await_readiness_to_rise, endpoints, founders,
    has_locks, has_times, released,
};
use crate::manual::upgrade_steps;
use crate::process::{Cluster, output_of, shell, until};

const NEW: Option<&Path> = None;
/// The number of calls that must be answered after each step.
const ANSWERS: u64 = 50;

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_cluster_is_upgraded_without_a_stop() {
    let old = Some(released());
    let mut cluster = founders(&[1, 2, 3], &["--snapshot-entries", "200", "--snapshot-keep", "20"]);
    for id in 1..=3 {
        cluster.serve(id, &[]);
    }
    cluster.leader();
    let clients = Clients::start(&cluster, None, 1);
    let mut run = Run { cluster, clients };
    run.use_old_clients(released(), "before");

    run.restart_from_snapshot(1, NEW, 2);
    run.cluster.transfer_leadership(2, 2);
    assert_clients_cannot_raise(&run.cluster);
    run.use_new_clients_with_an_old_leader(1);
    assert_stays(&run.cluster, "S2 understands only level 1, S3 understands only level 1");
    run.restart(2, NEW);
    run.restart_from_snapshot(3, old, 1);
    assert!(!has_locks(&run.cluster));
    assert_clients_cannot_raise(&run.cluster);
    run.use_old_clients(released(), "between");
    run.clients.next_round();

    // The leader goes back, with the log, snapshots and recordings that the new program wrote.
    run.restart(1, old);
    run.restart(3, NEW);
    assert_stays(&run.cluster, "S1 understands only level 1");
    run.restart(1, NEW);
    await_readiness_to_rise(&run.cluster);
    let [_, show, raise] = upgrade_steps();
    assert_eq!(run.shell(show).matches(&format!(" {NEWEST_LEVEL}  yes")).count(), 3);
    assert!(!has_times(&run.cluster));
    run.shell(raise);
    run.restart(run.cluster.leader(), NEW);
    assert!(has_locks(&run.cluster) && has_times(&run.cluster));
    run.restart_from_snapshot(2, NEW, 3);
    run.use_old_clients(released(), "after");
    run.finish();
}

struct Run {
    cluster: Cluster,
    clients: Clients,
}

impl Run {
    /// Checks the last history, and that all servers have everything that was acknowledged.
    fn finish(self) {
        let Self { mut cluster, clients } = self;
        clients.next_round();
        let ledgers = clients.stop();
        cluster.assert_all_run();
        for id in 1..=3 {
            assert!(!cluster.log(id).contains("cannot record"), "the black box of S{id}");
        }
        println!("{}\n{}", ledgers.tally, verdict::verify(&mut cluster, &ledgers));
    }

    fn restart(&mut self, id: u64, program: Option<&Path>) {
        self.kill(id);
        self.start(id, program);
    }

    /// Keeps a server down until it needs a snapshot, which it gets from `sender`.
    fn restart_from_snapshot(&mut self, id: u64, program: Option<&Path>, sender: u64) {
        self.kill(id);
        self.cluster.transfer_leadership(sender, sender);
        let index = |cluster: &Cluster, id, name: &str| cluster.status(id)?[name].as_u64();
        let last = index(&self.cluster, sender, "last_log_index").expect("it runs");
        for other in self.cluster.running() {
            until("the others no longer have its entries", || {
                self.cluster.post_text(other, "/v1/cluster/snapshot", "");
                index(&self.cluster, other, "log_base_index").filter(|base| *base > last + 100)
            });
        }
        let installed =
            |cluster: &Cluster| cluster.log(id).matches(" installed a snapshot ").count();
        let before = installed(&self.cluster);
        self.start(id, program);
        until("it installs a snapshot", || (installed(&self.cluster) > before).then_some(()));
    }

    fn kill(&mut self, id: u64) {
        // One that has ended by itself would pass for killed.
        self.cluster.assert_all_run();
        self.cluster.kill(id);
        self.clients.wait_for_progress(ANSWERS);
    }

    fn start(&mut self, id: u64, program: Option<&Path>) {
        self.cluster.install(id, program);
        self.cluster.serve(id, &[]);
        let [wait, ..] = upgrade_steps();
        self.shell(&wait.replace("127.0.0.1:3001", &self.cluster.http(id)));
        self.clients.wait_for_progress(ANSWERS);
    }

    fn shell(&self, line: &str) -> String {
        let mut command = shell(line, &self.cluster.path(""));
        command.env("JANGADA_ENDPOINTS", endpoints(&self.cluster));
        output_of(command)
    }

    /// Asks a new server for what the leader understands, and for a lock, which it does not.
    fn use_new_clients_with_an_old_leader(&self, id: u64) {
        let url = format!("http://{}", self.cluster.http(id));
        self.shell(&format!("jangada stat before --endpoints {url}; jangada ls --endpoints {url}"));
        let refusal = self.shell(&format!("curl -sS -X PUT '{url}/v1/locks/a?ttl=10s'"));
        assert!(refusal.contains("needs_upgrade"), "{refusal}");
    }

    /// Writes a file with the old HTTP client, and appends to it with the old console, which is a
    /// native client. Each reads what the other wrote.
    fn use_old_clients(&self, program: &Path, name: &str) {
        let old = program.display();
        self.shell(&format!("printf {name} | '{old}' put - {name}; '{old}' member list"));
        let mut console = Command::new(program);
        console.args(["console", "--connect", &format!("http://{}", self.cluster.http(1))]);
        let mut console = console.stdin(Stdio::piped()).spawn().expect("it starts");
        let lines = format!("expect content {name} {name}\nappend {name} wards\n");
        console.stdin.take().expect("piped").write_all(lines.as_bytes()).expect("it reads");
        assert!(console.wait().expect("it ends").success());
        assert_eq!(self.shell(&format!("'{old}' cat {name}")), format!("{name}wards"));
    }
}
