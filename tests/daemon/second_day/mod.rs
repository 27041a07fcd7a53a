//! These tests do an operator's chores with the commands of the manual, on a cluster that
//! `jangada cluster create` has prepared. Network namespaces stand in for its machines.

mod authors;
mod bad_day;
mod chores;
mod doctor;
mod recovery;
mod tokens;

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use crate::machines::{Machine, network};
use crate::process::{output_of, shell, skip, until};
use crate::terminal::Terminal;

const ENV: &str = r#"eval "$(jangada cluster env --dir prod)"; export NO_PROXY='*' no_proxy='*'"#;

/// The operator has the folder `prod`, and server N runs from its copy `disk/N`.
struct Site {
    servers: BTreeMap<usize, Terminal>,
    desk: Machine,
    machines: [Machine; 6],
    folder: TempDir,
}

impl Site {
    /// Creates a cluster with these arguments, and starts nothing. Returns `None` if the test is
    /// skipped.
    fn create(arguments: &str) -> Option<Self> {
        if skip::without("ip") {
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        let Some((desk, machines)) = network(folder.path()) else {
            skip::because("only root can create network namespaces");
            return None;
        };
        output_of(shell(
            &format!("mkdir disk; jangada cluster create {arguments} --dir prod 2>created"),
            folder.path(),
        ));
        Some(Self { servers: BTreeMap::new(), desk, machines, folder })
    }

    /// Starts three servers with S3 and audit logs.
    fn of_three() -> Option<Self> {
        let mut site = Self::create("10.0.0.1,10.0.0.2,10.0.0.3 --s3 --host all.example")?;
        site.run(r#"echo 'audit-log = "audit"' | tee -a prod/?/?.toml"#);
        for id in 1..=3 {
            site.start(id, id, "");
        }
        site.expect_findings(&[]);
        Some(site)
    }

    /// Starts or restarts a server on a machine. The first time, this copies its folder there.
    fn start(&mut self, id: usize, machine: usize, flags: &str) {
        self.start_program("jangada", id, machine, flags);
    }

    fn start_program(&mut self, program: &str, id: usize, machine: usize, flags: &str) {
        self.servers.remove(&id);
        let script = format!(
            "cd disk; test -d {id} || cp -r ../prod/{id} .; exec {program} serve --config \
             {id}/{id}.toml {flags}"
        );
        let server = Terminal::open(
            self.machines[machine - 1].shell(&script, self.folder.path()),
            self.folder.path(),
        );
        server.wait_for(&format!("S{id} serves"));
        self.servers.insert(id, server);
    }

    fn run(&self, script: &str) -> String {
        output_of(self.desk.shell(&format!("{ENV}; exec 2>&1\n{script}"), self.folder.path()))
    }

    fn spawn(&self, script: &str) -> Terminal {
        Terminal::open(
            self.desk.shell(&format!("{ENV}\n{script}"), self.folder.path()),
            self.folder.path(),
        )
    }

    #[track_caller]
    fn expect(&self, script: &str, part: &str) {
        let said = self.run(script);
        assert!(said.contains(part), "{script}: {said}");
    }

    #[track_caller]
    fn expect_refusal(&self, command: &str, part: &str) {
        self.expect(&format!("! {command}"), part);
    }

    /// Waits until the doctor reports exactly these codes. The test machine's own disk may be slow.
    fn expect_findings(&self, expected: &[&str]) {
        let mut last = String::new();
        until(&format!("the doctor finds {expected:?}"), || {
            let said = self.run("jangada doctor -o json && echo well || true");
            if said != last {
                println!("{said}");
                last.clone_from(&said);
            }
            let report: Value = serde_json::from_str(said.lines().next()?).ok()?;
            let mut codes: Vec<_> = report["findings"]
                .as_array()?
                .iter()
                .filter_map(|it| it["code"].as_str())
                .collect();
            assert_eq!(said.ends_with("well\n"), codes.is_empty());
            codes.retain(|code| *code != "disk_slow");
            codes.sort_unstable();
            (codes == expected).then_some(())
        });
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.folder.path().join(path)).unwrap_or_default()
    }
}
