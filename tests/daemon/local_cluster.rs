//! These tests run a cluster on one machine with `jangada cluster`.

use std::net::TcpListener;
use std::process::Command;

use tempfile::TempDir;

use crate::process::{output_of, send_signal, shell, until};
use crate::script::free_ports;
use crate::signer::Key;
use crate::terminal::Terminal;

/// A folder in which commands are typed. `$DIR` is its cluster, which is ended with the test.
struct Desk {
    folder: TempDir,
    dir: &'static str,
    port: u16,
}

impl Desk {
    fn new(dir: &'static str) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), dir, port: free_ports() }
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = shell(script, self.folder.path());
        command.env("DIR", self.dir).env("PORT", self.port.to_string());
        command
    }

    fn run(&self, script: &str) -> String {
        output_of(self.shell(script))
    }

    fn cluster(&self, arguments: &str) -> String {
        self.run(&format!("jangada cluster {arguments} --dir \"$DIR\""))
    }

    fn refusal(&self, arguments: &str) -> String {
        self.run(&format!("! timeout 20 jangada cluster {arguments} --dir \"$DIR\" 2>&1"))
    }

    fn client(&self, script: &str) -> String {
        self.run(&format!("eval \"$(jangada cluster env --dir \"$DIR\")\"; {script}"))
    }

    fn open(&self, arguments: &str) -> Terminal {
        let line = format!("exec jangada cluster {arguments} --dir \"$DIR\" --port $PORT");
        Terminal::open(self.shell(&line), self.folder.path())
    }

    fn up(&self, arguments: &str) -> Terminal {
        let up = self.open(&format!("up {arguments}"));
        up.wait_for(" cluster status --dir ");
        up
    }

    fn pid(&self, server: u8) -> u32 {
        self.run(&format!("cat \"$DIR\"/{server}/pid")).trim().parse().unwrap()
    }
}

impl Drop for Desk {
    fn drop(&mut self) {
        let _ = self.shell("jangada cluster down --dir \"$DIR\"").output();
    }
}

#[test]
fn the_greeting_works_as_printed_and_files_outlast_a_move() {
    let mut desk = Desk::new("it's \"$(touch oops)\" `x` *");
    let mut up = desk.up("--servers 1");
    let greeting = up.text();
    let (_, next) = greeting.split_once("\nup; Ctrl+C ends it. In another terminal:\n").unwrap();
    let output = desk.run(next);
    assert!(output.contains("hello\nS1 pid ") && output.contains(" leader S1 "), "{output}");
    assert_eq!(desk.run("find . -name oops; find \"$DIR\" -perm /077"), "");
    assert_eq!(up.end("INT"), Some(0));
    assert_eq!(desk.cluster("status"), "S1 down\n");

    desk.run("mv \"$DIR\" moved");
    desk.dir = "moved";
    let mut up = desk.up("");
    assert_eq!(desk.client("jangada cat hello.txt"), "hello\n");
    desk.cluster("down");
    assert_eq!(up.exit_code(), Some(0));
}

#[test]
fn servers_outlast_a_killed_up_and_one_that_hangs_is_shown() {
    let desk = Desk::new("cluster");
    let mut first = desk.up("--servers 2 --insecure");
    let refusal = desk.refusal("up");
    assert!(refusal.contains(&format!("already up, in process {}", first.process.id())));
    first.end("KILL");
    let pid = desk.pid(1);
    let mut second = desk.up("");
    assert!(second.text().contains(&format!("S1 is already running (pid {pid})")));

    send_signal(pid, "STOP");
    let status = desk.cluster("status");
    assert!(status.starts_with(&format!("S1 pid {pid} does not answer: ")), "{status}");
    assert!(status.lines().nth(1).is_some_and(|line| line.contains(" term ")), "{status}");
    assert_eq!(desk.cluster("kill 1"), format!("S1 (pid {pid}) killed with -9\n"));
    desk.cluster("start 1");
    assert_eq!(second.end("TERM"), Some(0));
    assert_eq!(desk.cluster("status"), "S1 down\nS2 down\n");
}

#[test]
fn what_does_not_fit_is_refused_with_the_way_out() {
    let desk = Desk::new("cluster");
    let take_port = || TcpListener::bind(("127.0.0.1", desk.port + 2)).unwrap();
    let taken = take_port();
    assert!(desk.refusal("up --port $PORT").contains("choose another --port"));
    assert!(desk.refusal("node 6 --port $PORT").contains("name one of the servers 1 2 3 4 5"));
    assert!(desk.refusal("env").contains("there is no cluster in "));
    drop(taken);
    desk.up("--servers 2").end("TERM");
    for (flag, fact) in
        [("--servers 3", "has 2 servers"), ("--port 1234", "has S1 at"), ("--insecure", "has cert")]
    {
        assert!(desk.refusal(&format!("up {flag}")).contains(fact), "{flag}");
    }
    let _taken = take_port();
    let refusal = desk.refusal("up");
    assert!(
        refusal.contains("already in use") && refusal.contains("S2 did not start"),
        "{refusal}"
    );
    assert_eq!(desk.cluster("status"), "S1 down\nS2 down\n");
    desk.run("rm -r cluster/2/data");
    assert!(desk.refusal("start 2").contains("run `jangada join --id 2 --cluster "));
    desk.run("rm -r cluster/*/data");
    assert!(desk.refusal("up").contains("has its data"));
}

#[test]
fn five_terminals_show_elections_crashes_and_a_lost_majority() {
    assert!(include_str!("../../docs/teaching.md").contains("\njangada cluster node 1 "));
    let desk = Desk::new("cluster");
    let node = |number: usize| desk.open(&format!("node {number}"));
    let mut nodes: Vec<_> = (1..=5).map(node).collect();
    let last = |node: &Terminal| node.text().lines().last().unwrap_or_default().to_owned();
    let leader = |nodes: &[Terminal], running: &[usize]| {
        until("one leads, and the others follow", || {
            let leader = *running.iter().find(|it| last(&nodes[**it - 1]).contains(" leads in"))?;
            let follows =
                |it: &usize| last(&nodes[*it - 1]).contains(&format!("follows S{leader}"));
            running.iter().all(|it| *it == leader || follows(it)).then_some(leader)
        })
    };
    let mut running = vec![1, 2, 3, 4, 5];
    leader(&nodes, &running);
    let screens: String = nodes.iter().map(Terminal::text).collect();
    assert_eq!(screens.matches("bootstrapped cluster").count(), 1, "{screens}");
    assert!(screens.contains(&format!("S3 listens at http://127.0.0.1:{}\n", desk.port + 3)));
    // A late starter votes only after it has recovered.
    desk.client("for at in ${JANGADA_ENDPOINTS//,/ }; do curl -fs --retry 20 --retry-delay 1 $at/readyz; done");

    let first = leader(&nodes, &running);
    assert_eq!(nodes[first - 1].end("INT"), Some(130));
    assert!(last(&nodes[first - 1]).contains(" leads in"), "it has not handed over");
    running.retain(|it| *it != first);
    let second = leader(&nodes, &running);
    assert!(nodes[second - 1].text().contains(" campaigns for term "));
    desk.client("echo missed | jangada put - notes.txt");

    for _ in 0..2 {
        let follower = running.iter().position(|it| *it != second).unwrap();
        nodes[running.remove(follower) - 1].end("INT");
    }
    until("both campaign", || {
        running.iter().all(|it| last(&nodes[*it - 1]).contains("campaigns")).then_some(())
    });

    nodes[first - 1] = node(first);
    running.push(first);
    leader(&nodes, &running);
    let own = format!("http://127.0.0.1:{}", usize::from(desk.port) + first);
    let read = format!("jangada cat notes.txt --consistency stale --endpoints {own} || true");
    until("it has caught up", || (desk.run(&read) == "missed\n").then_some(()));
    desk.cluster("down");
    assert_eq!(nodes[first - 1].exit_code(), Some(0));
}

#[test]
fn s3_is_added_to_a_cluster_and_stays_with_its_key_when_the_folder_moves() {
    let mut desk = Desk::new("before");
    let mut up = desk.up("--servers 1");
    assert!(!desk.cluster("env").contains("AWS"));
    up.end("TERM");
    desk.up("--s3").end("TERM");
    let variables = desk.cluster("env");
    let names: Vec<_> = variables.lines().filter_map(|it| it.split([' ', '=']).nth(1)).collect();
    let of_aws = ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"];
    assert_eq!(names, [&["JANGADA_ENDPOINTS"], &of_aws[..], &["JANGADA_S3_ENDPOINTS"]].concat());

    desk.run("mv before after");
    desk.dir = "after";
    let _up = desk.up("");
    assert_eq!(desk.cluster("env"), variables);
    let key = Key::parse(&desk.run("cat after/s3-key.json"));
    let address = desk.client("printf %s \"${AWS_ENDPOINT_URL#http://}\"");
    assert_eq!(key.ask(&address, "PUT", "/notes", "").status, 200);
}

#[test]
fn the_printed_address_is_the_one_that_a_variable_has_set() {
    let desk = Desk::new("cluster");
    let address = format!("127.0.0.1:{}", desk.port + 2);
    let mut command =
        desk.shell("exec jangada cluster up --servers 1 --s3 --dir $DIR --port $PORT");
    command.env("JANGADA_S3", &address);
    let up = Terminal::open(command, desk.folder.path());
    up.wait_for(" cluster status --dir ");
    assert_eq!(desk.client("printf %s $AWS_ENDPOINT_URL"), format!("http://{address}"));

    let bucket = desk.client("jangada bucket create site --cors https://app.test -o json");
    assert!(bucket.contains(r#""Location""#), "a page cannot read where its form went: {bucket}");
}
