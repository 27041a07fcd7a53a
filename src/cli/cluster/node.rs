//! `jangada cluster node N` runs one server in the current terminal, and says whenever its role
//! changes. With a terminal for each server, a class can watch elections happen.

use std::path::Path;
use std::time::Duration;

use jangada::daemon::Server;
use jangada::raft::{RoleKind, ServerId, Term};
use jangada_daemon::internal::ServerExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::folder::{Folder, Shape, position};
use super::{Result, say};

/// How often to check whether the server has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many role changes may queue up while the terminal is blocked. Further ones are dropped.
const MAX_QUEUED_CHANGES: usize = 1024;

/// Bootstraps the cluster unless another terminal has done so, and runs one of its servers.
pub(super) fn run(dir: &Path, shape: Shape, program: &Path, number: &str) -> Result {
    // Reject an invalid server number before a cluster is bootstrapped for it.
    if !Folder::exists(dir) {
        let ids: Vec<_> = shape.numbers().map(|number| ServerId(number.into())).collect();
        position(number, &ids)?;
    }
    let folder = Folder::open_or_bootstrap(dir, shape, program)?;
    let config = folder.config(folder.server(number)?)?;

    // Role changes reach the loop below through a channel, so printing never blocks the server.
    let mut narrator = Narrator { id: config.settings.id, last: None };
    let (change_sender, mut changes) = mpsc::channel(MAX_QUEUED_CHANGES);
    let on_role = move |role, term, leader| _ = change_sender.try_send((role, term, leader));

    jangada::client::run(async {
        let catch = |kind| signal(kind).map_err(|error| format!("cannot handle signals: {error}"));
        let server = Server::start_observed(config, on_role).map_err(|error| error.to_string())?;
        let mut interrupt = catch(SignalKind::interrupt())?;
        let mut terminate = catch(SignalKind::terminate())?;
        say(format_args!("{} listens at http://{}", narrator.id, server.http_address()));

        // Narrate role changes until a signal arrives or the server ends.
        loop {
            tokio::select! {
                Some((role, term, leader)) = changes.recv() => {
                    if let Some(line) = narrator.line(role, term, leader) {
                        say(line);
                    }
                }
                // Ctrl+C simulates a crash: leadership is not transferred, and nothing is flushed.
                // 130 is the conventional exit code after SIGINT.
                _ = interrupt.recv() => std::process::exit(130),
                _ = terminate.recv() => break,
                () = tokio::time::sleep(POLL_INTERVAL) => {
                    let has_ended = server.handle().observe().await.is_none();
                    if has_ended {
                        break;
                    }
                }
            }
        }
        server.stop().map_err(|error| error.to_string())
    })
}

/// Turns a server's role changes into lines of text, and suppresses repeated lines.
struct Narrator {
    id: ServerId,
    /// The last line, and the role that it reported.
    last: Option<(RoleKind, String)>,
}

impl Narrator {
    /// Returns the line to print for a role change, or `None` if there is nothing new to say.
    fn line(&mut self, role: RoleKind, term: Term, leader: Option<ServerId>) -> Option<String> {
        let was_leader = matches!(self.last, Some((RoleKind::Leader, _)));
        let what = match (role, leader) {
            (RoleKind::Leader, _) => format!("leads in term {}", term.0),
            // A pre-candidate has not raised its term yet. Without a majority, it asks for votes
            // twice a second, always for the same term, so this line would repeat unless it is
            // suppressed.
            (RoleKind::PreCandidate, _) => format!("campaigns for term {}", term.0 + 1),
            (RoleKind::Candidate, _) => format!("campaigns for term {}", term.0),
            (RoleKind::Follower, Some(leader)) => format!("follows {leader} in term {}", term.0),
            (RoleKind::Follower, None) if was_leader => "no longer leads".to_owned(),
            (RoleKind::Follower, None) => return None,
        };

        let line = format!("{} {what}", self.id);
        let previous = self.last.replace((role, line.clone()));
        let is_repeated = previous.is_some_and(|(_, previous_line)| previous_line == line);
        if is_repeated { None } else { Some(line) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_without_a_majority_is_told_once() {
        use RoleKind::{Candidate, Follower, Leader, PreCandidate};
        let mut narrator = Narrator { id: ServerId(1), last: None };
        let roles = [(PreCandidate, 0), (Follower, 0), (PreCandidate, 0), (Candidate, 1)];
        let roles = roles.into_iter().chain([(Leader, 1), (Follower, 1)]);
        let lines: Vec<_> =
            roles.filter_map(|(role, term)| narrator.line(role, Term(term), None)).collect();
        assert_eq!(lines, ["S1 campaigns for term 1", "S1 leads in term 1", "S1 no longer leads"]);
    }
}
