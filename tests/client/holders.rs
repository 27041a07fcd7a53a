//! This module starts programs that hold locks, so that tests can disturb them.

use std::fs::{self, File};
use std::process::{Child, ExitStatus};

use tempfile::TempDir;

use crate::helpers::{CommandOutput, run_anywhere};
use crate::process::{Cluster, send_signal, shell, until};

/// A command in the background, in a folder of its own. It is killed when this is dropped.
pub(crate) struct Holder {
    child: Child,
    folder: TempDir,
}

/// A command that starts a child in its process group and a daemon in another session, which both
/// ignore SIGTERM, and a step in a process group of its own. It prints the ids of all four.
pub(crate) const FAMILY: &str = r#"sh -c 'trap "" TERM; sleep 600 & child=$!
    daemon=$(setsid sh -c "sleep 600 >/dev/null & echo \$!")
    timeout 600 sleep 600 & echo $$ $child $daemon $!; wait'"#;

impl Holder {
    /// Starts `jangada` with these arguments, as a shell reads them.
    pub(crate) fn start(endpoints: &str, arguments: &str) -> Self {
        Self::start_by("exec", endpoints, arguments)
    }

    /// Starts `jangada` behind `prefix`, which is the beginning of a shell script and ends in an
    /// `exec`.
    pub(crate) fn start_by(prefix: &str, endpoints: &str, arguments: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = |name| File::create(folder.path().join(name)).unwrap();
        // Whoever runs the tests may ignore some signals, which would stay ignored.
        let script = format!("{prefix} env --default-signal jangada {arguments}");
        let mut command = shell(&script, folder.path());
        command.env("JANGADA_ENDPOINTS", endpoints).stdout(file("out")).stderr(file("error"));
        Self { child: command.spawn().unwrap(), folder }
    }

    /// The whole lines that it has printed so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        let out = self.read("out");
        out.split_inclusive('\n')
            .filter_map(|it| it.strip_suffix('\n'))
            .map(str::to_owned)
            .collect()
    }

    /// Waits for a line of its output.
    pub(crate) fn line(&self, number: usize) -> String {
        until("it prints a line", || self.lines().into_iter().nth(number))
    }

    /// Waits until its error output has this text.
    pub(crate) fn until_it_says(&self, text: &str) {
        until(text, || self.read("error").contains(text).then_some(()));
    }

    pub(crate) fn signal(&self, name: &str) {
        send_signal(self.child.id(), name);
    }

    /// Waits for its end. Returns its status and its error output.
    pub(crate) fn end(&mut self) -> (ExitStatus, String) {
        (until("it ends", || self.child.try_wait().unwrap()), self.read("error"))
    }

    pub(crate) fn assert_exits(&mut self, code: i32, message: &str) {
        let (status, error) = self.end();
        assert!(status.code() == Some(code) && error.contains(message), "{status}: {error}");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
        if std::thread::panicking() {
            println!("== a holder said\n{}{}", self.read("out"), self.read("error"));
        }
    }
}

/// Takes the lock `a` as soon as it can be had, and checks that none of these processes runs then.
pub(crate) fn assert_succeeded_by_another(endpoints: &str, processes: &str) {
    let look = format!("for id in {processes}; do grep -hs ^State /proc/$id/status; done; true");
    let next =
        run_anywhere(endpoints, &["lock", "a", "--wait", "30s", "--", "sh", "-c", &look], b"");
    assert!(
        next.good().text().lines().all(|state| state.contains("zombie")),
        "one of {processes} runs"
    );
}

/// Runs `jangada` with arguments that have no blanks.
pub(crate) fn jangada(endpoints: &str, arguments: &str) -> CommandOutput {
    run_anywhere(endpoints, &arguments.split(' ').collect::<Vec<_>>(), b"input")
}

/// The number of requests for a route that a server has answered with this class of status.
pub(crate) fn answered(cluster: &Cluster, id: u64, route: &str, status: &str) -> u64 {
    let name = format!(r#"jangada_http_requests_total{{route="{route}",status="{status}"}}"#);
    cluster.metric(id, &name).unwrap_or(0)
}

/// Waits until a server has so many requests in flight, besides the one that asks.
pub(crate) fn until_waiting(cluster: &Cluster, count: u64) {
    let in_flight = || cluster.metric(1, "jangada_http_requests_in_flight");
    until("so many wait", || (in_flight()? == count + 1).then_some(()));
}
