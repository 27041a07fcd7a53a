//! The backup step of the simulation of embedded nodes. The nodes replicate a *ledger*, an
//! append-only list of numbers. The simulated operator saves the ledger, either as a backup or as a
//! restore point in the archive, and then restores it.
//!
//! The reply to each append has an *entry number*, which identifies the log entry of that append.
//! A *founder* is an initial member. `eventually` retries an operation, and reports a violation of
//! the named property if the operation keeps failing.

use bytes::Bytes;
use jangada_client::internal::api::{ARCHIVE, PointProgress};

use super::Service;
use super::ledger::AnyLedger;
use crate::cluster::waiting::eventually;
use crate::random::Rng;
use crate::violation::{Check, Violation, ensure};

const RESTORE: &str = "/v1/machine/restore?replace=true";

impl<M: AnyLedger> Service<'_, M> {
    /// Takes a backup, changes the ledger, and restores the backup over it. In half of the runs,
    /// the backup is first restored into a new cluster. `saved` is the ledger as read before the
    /// backup.
    pub(super) async fn save_and_restore(&self, saved: &[u64], rng: &mut Rng) -> Check {
        let source = self.running_founder(rng);
        let target = self.running_founder(rng);
        let is_archived = rng.chance(0.5);
        let save = async || {
            if is_archived {
                self.archived(source.id().0).await
            } else {
                self.ask(source.id().0, "GET", "/v1/machine/backup", Bytes::new()).await
            }
        };
        let backup = eventually("tool_ends", save).await?;

        // Append a value after the backup. The restore must remove it.
        // `rng.seed()` is a random `u64`, so the value is not in the ledger yet.
        let later_value = rng.seed();
        let appended = target.client().propose(later_value).await;
        let (_, entry_number) = appended.map_err(command_failed)?;

        if rng.chance(0.5) {
            self.restore_elsewhere(&backup, entry_number, rng).await?;
        }
        eventually("tool_ends", async || {
            self.ask(target.id().0, "POST", RESTORE, backup.clone()).await
        })
        .await?;
        if rng.chance(0.5) {
            self.restart(self.founders(), rng).await?;
        }

        let found = self.read_everywhere().await?;
        // The restored ledger may be longer than `saved`: a command of unknown outcome may have
        // been applied after `saved` was read, but before the backup.
        let is_restored = found.starts_with(saved) && !found.contains(&later_value);
        ensure!(is_restored, "backup_is_one_moment", "{saved:?} was restored as {found:?}");
        Ok(())
    }

    /// Restores a backup into a new cluster, and checks that no entry number is reused: the next
    /// entry there must get a number above `last_number`, the latest one of the original cluster.
    async fn restore_elsewhere(&self, backup: &Bytes, last_number: u64, rng: &mut Rng) -> Check {
        let other = Box::pin(Self::start(self.cluster, rng)).await?;
        let restore = async || other.ask(1, "POST", RESTORE, backup.clone()).await;
        eventually("tool_ends", restore).await?;
        let appended = other.running_founder(rng).client().propose(rng.seed()).await;
        let (_, number) = appended.map_err(command_failed)?;
        let is_new = number > last_number;
        ensure!(is_new, "numbers_are_unique", "entry {number} follows entry {last_number}");
        other.stop().await
    }

    /// Asks node `id` to write a restore point, and returns the latest restore point as a backup.
    async fn archived(&self, id: u64) -> Result<Bytes, String> {
        let answer = self.ask(id, "POST", ARCHIVE, Bytes::new()).await?;
        // The response has a `ticket` only while the restore point is still being written.
        let is_written = serde_json::from_slice::<PointProgress>(&answer)
            .is_ok_and(|progress| progress.ticket.is_none() && progress.status.error.is_none());
        if !is_written {
            return Err(format!("there is no point: {answer:?}"));
        }

        let points = crate::archive::points_in(self.programs[0].bucket.clone())
            .await
            .map_err(|violation| violation.text)?;
        let Some(last) = points.iter().next_back() else {
            // A state machine that has never applied a command gets no restore point, because it
            // may be waiting for a restore. Use an ordinary backup of such a state machine.
            let backup = self.ask(id, "GET", "/v1/machine/backup", Bytes::new()).await?;
            let is_unused = String::from_utf8_lossy(&backup).contains(r#""unused":true"#);
            return if is_unused { Ok(backup) } else { Err("the archive is empty".to_owned()) };
        };

        let mut backup = Vec::new();
        let mut write = |bytes: &[u8]| {
            backup.extend(bytes);
            Ok(())
        };
        last.write_backup(&mut write).await.map_err(|it| it.to_string())?;
        Ok(backup.into())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn command_failed(error: jangada_node::Error) -> Violation {
    Violation::new("heals", format!("a command fails: {error}"))
}

#[cfg(test)]
mod tests {
    use super::super::ledger::Ledger;
    use super::super::tests::simulate;
    use super::*;

    #[test]
    fn a_machine_gets_its_first_point_with_its_first_command() {
        simulate(1, async |cluster, rng| {
            let service = Service::<Ledger>::start(cluster, rng).await?;
            for expected in [0, 1] {
                eventually("tool_ends", async || service.archived(1).await).await?;
                let points = crate::archive::points_in(service.programs[0].bucket.clone()).await?;
                assert_eq!(points.iter().count(), expected);
                service.running_founder(rng).client().propose(7).await.unwrap();
            }
            Ok(())
        });
    }
}
