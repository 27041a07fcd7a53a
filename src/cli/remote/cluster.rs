//! The commands that administer a running cluster: `member` changes the membership, `transfer`
//! moves the leadership, and `snapshot` makes the servers take snapshots.

use clap::Args;
use jangada::client::{ChangeMembers, Client, Error, Member, Membership, NewMember};
use jangada_client::internal::record_exposure;
use serde_json::json;

use super::failure::{Failure, code_of};
use super::{ClientCommand, Screen, options, print_error};
use crate::cli::bootstrap::server_number;

#[derive(Args)]
pub(crate) struct List {}

/// A condition of a change of members.
#[derive(Args)]
struct Expected {
    /// Make the change only if the latest membership configuration has this log index, as shown by
    /// `member list`
    #[arg(long = "if", value_name = "INDEX")]
    expected: Option<u64>,
}

#[derive(Args)]
pub(crate) struct Add {
    /// The server's ID
    #[arg(value_name = "N", value_parser = server_number)]
    id: u64,
    /// Add it as a learner, which receives the log and never votes
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    condition: Expected,
}

#[derive(Args)]
pub(crate) struct Remove {
    /// The server's ID
    #[arg(value_name = "N", value_parser = server_number)]
    id: u64,
    #[command(flatten)]
    condition: Expected,
}

#[derive(Args)]
pub(crate) struct Set {
    /// The IDs of the voters
    #[arg(required = true, value_name = "N,...")]
    #[arg(value_parser = |text: &str| options::List::parse(text, server_number))]
    voters: Vec<options::List<u64>>,
    #[command(flatten)]
    condition: Expected,
}

#[derive(Args)]
pub(crate) struct Transfer {
    /// The new leader [default: the best candidate]
    #[arg(value_name = "N", value_parser = server_number)]
    to: Option<u64>,
}

#[derive(Args)]
pub(crate) struct Snapshot {}

impl ClientCommand for List {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let status = client.status().await?;
        if screen.is_json() {
            let index = status.configuration_index;
            screen.print_json(&json!({ "configuration": index, "members": status.members }))?;
            return Ok(());
        }

        let titles = ["SERVER", "MEMBERSHIP", "HAS", "ALIVE", "ROUND TRIP", "HTTP", "PEER"];
        let rows =
            status.members.iter().map(|member| row(member, status.id, status.last_log_index));
        screen.print_table(&titles, rows.collect())?;

        let source = status.id;
        let index = status.configuration_index;
        screen.say(if status.leader == Some(source) {
            format!("this is the configuration of log index {index}")
        } else {
            format!(
                "this list comes from S{source}, which is not the leader: a configuration later \
                 than index {index} may exist"
            )
        });
        Ok(())
    }
}

/// Returns the table row of a member, as reported by the server `source`, whose last log index is
/// `last_log_index`.
fn row(member: &Member, source: u64, last_log_index: u64) -> Vec<String> {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let membership = match member.membership {
        Membership::Voter => "voter",
        Membership::Joining => "joining",
        Membership::Leaving => "leaving",
        Membership::Learner => "learner",
    };

    // `match_index`, the column HAS, is the last log index that the member is known to have. The
    // reporting server tracks no such progress for itself, so its own row shows the end of its log.
    let is_source = member.id == source;
    let progress = member.progress.as_ref();
    let match_index =
        if is_source { Some(last_log_index) } else { progress.map(|it| it.match_index) };
    let alive = if is_source { Some(true) } else { progress.map(|it| it.alive) };
    let round_trip = if member.connected { member.round_trip_micros } else { None };

    vec![
        format!("S{}", member.id),
        membership.to_owned(),
        or_dash(match_index.map(|index| index.to_string())),
        or_dash(alive.map(|alive| if alive { "yes" } else { "no" }.to_owned())),
        or_dash(round_trip.map(|micros| format!("{:.1} ms", micros as f64 / 1000.0))),
        or_dash(member.http.clone()),
        or_dash(member.peer.clone()),
    ]
}

impl Expected {
    /// Requests a membership change, with `--if` as its precondition. `what` describes it to the
    /// user.
    async fn change(
        &self,
        client: &Client,
        screen: &Screen,
        change: ChangeMembers,
        what: String,
    ) -> Result<(), Failure> {
        let change = ChangeMembers { expected: self.expected, ..change };
        client.change_members(&change).await?;
        let mut message = format!("started: {what}; `jangada member list` shows the progress");
        if change.add.is_some() || change.voters.is_some() {
            message += ". A new server must be running and caught up before it can vote";
        }
        screen.show(&change, message)?;
        Ok(())
    }
}

impl ClientCommand for Add {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let id = self.id;
        let learner = self.learner;
        let change = ChangeMembers { add: Some(NewMember { id, learner }), ..Default::default() };
        let what = if learner { "becomes a learner" } else { "becomes a voter" };
        self.condition.change(client, screen, change, format!("S{id} {what}")).await
    }
}

impl ClientCommand for Remove {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let change = ChangeMembers { remove: Some(self.id), ..Default::default() };
        self.condition.change(client, screen, change, format!("S{} is removed", self.id)).await?;
        warn_of_exposure(client, self.id).await;
        Ok(())
    }
}

impl ClientCommand for Set {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let voters = options::List::join(&self.voters);
        let change = ChangeMembers { voters: Some(voters.clone()), ..Default::default() };

        // Note the current members, in order to warn afterwards about the voters that were dropped.
        let old_members = match client.status().await {
            // A token may have permission to change the membership, but not to read the status.
            Err(error) if error.code() == "forbidden" => Vec::new(),
            status => status?.members,
        };

        let names: Vec<_> = voters.iter().map(|id| format!("S{id}")).collect();
        let what = format!("the voters become {}", names.join(", "));
        self.condition.change(client, screen, change, what).await?;

        for member in old_members {
            if member.membership == Membership::Voter && !voters.contains(&member.id) {
                warn_of_exposure(client, member.id).await;
            }
        }
        Ok(())
    }
}

/// Warns that the disk of the `removed` server still holds the cluster's secrets, and records that
/// for `jangada doctor`. The secrets in question are those of S3 and of the archive, so this does
/// nothing if the cluster uses neither.
async fn warn_of_exposure(client: &Client, removed: u64) {
    if let Some(finding) = record_exposure(client, removed).await {
        print_error(&format!("jangada: warning: {}; {}", finding.problem, finding.remedy));
    }
}

impl ClientCommand for Transfer {
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        client.transfer(self.to).await?;
        let to = self.to.map_or_else(|| "another server".to_owned(), |to| format!("S{to}"));
        let message = format!("started: the leadership is transferred to {to}");
        screen.show(&json!({ "to": self.to }), message)?;
        Ok(())
    }
}

impl ClientCommand for Snapshot {
    /// Makes all reachable servers take a snapshot.
    async fn run(&self, client: &Client, screen: &Screen) -> Result<(), Failure> {
        let mut first_error_code = None;
        let mut taken = 0;
        for (endpoint, result) in client.snapshots().await {
            match result {
                Ok(()) => {
                    taken += 1;
                    let summary = json!({ "endpoint": endpoint.to_string() });
                    screen.show(&summary, format!("{endpoint} takes a snapshot"))?;
                }
                // The default endpoints are only guesses, so some of them need not exist.
                Err(Error::Unavailable(_)) if screen.uses_default_endpoints() => {}
                Err(error) => {
                    print_error(&format!("jangada: {endpoint}: {error}"));
                    first_error_code.get_or_insert(code_of(&error));
                }
            }
        }

        match first_error_code {
            Some(code) => Err(Failure::AlreadyReported(code)),
            None if taken == 0 => Err(Error::Unavailable(
                "no server responds at http://127.0.0.1:3001 to 3005, the default endpoints: \
                 start a cluster with `jangada cluster up`, or set --endpoints or \
                 JANGADA_ENDPOINTS"
                    .to_owned(),
            )
            .into()),
            None => Ok(()),
        }
    }
}
