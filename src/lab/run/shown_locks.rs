//! This module executes the statement `locks` and the expectations about locks. They distinguish
//! who holds a lock in the cluster from what each holder believes.

use jangada_engine::Holder;
use jangada_script::internal::{Claim, MaybeQuoted, Time, pluralize};

use super::Failure;
use super::caller::Caller;
use super::holders::{Standing, names};

/// The most characters that are shown of a holder's name, which may be any content of a file.
const MAX_NAME: usize = 60;

impl Caller {
    /// Lists the locks that are held, and then the beliefs of this runner's other claims.
    pub(super) async fn show_locks(&self) -> Result<String, Failure> {
        let held = self.client.holders("").await?;
        let mut standings = self.holders.borrow().all();
        let mut lines = Vec::new();
        for holder in &held {
            let token = holder.token.index();
            let ttl = Time(holder.ttl);
            let mut line = format!("{}: token {token}, ttl {ttl}", held_by(holder));
            let is_own = |it: &Standing| it.token == Some(holder.token) && it.loss.is_none();
            if let Some(place) = standings.iter().position(is_own) {
                let own = standings.remove(place);
                let left = own.expiry.since(self.clock.now()).as_secs_f64();
                line +=
                    &format!(", {left:.1} s left{}", if own.stalled { ", stalled" } else { "" });
            }
            lines.push(line);
        }
        if lines.is_empty() {
            lines.push("no lock is held".to_owned());
        }
        lines.extend(standings.iter().map(belief));
        self.screen.print(&lines.join("\n"));
        Ok(pluralize(held.len(), "lock"))
    }

    /// Checks who holds a lock according to the cluster. The inner error names the actual holder.
    pub(super) async fn check_holder(
        &self,
        lock: &str,
        expected: Option<&str>,
    ) -> Result<Result<(), String>, Failure> {
        let holder = self.client.holder(lock).await?;
        if holder.as_ref().map(|it| &it.value[..]) == expected.map(str::as_bytes) {
            return Ok(Ok(()));
        }
        Ok(Err(holder.as_ref().map_or_else(|| format!("nobody holds `{lock}`"), held_by)))
    }

    /// Checks that a holder knows that it has lost its lock.
    pub(super) fn check_lost(&self, claim: &Claim) -> Result<Result<(), String>, Failure> {
        let standing = self.holders.borrow().get(claim)?;
        Ok(if standing.loss.is_some() { Ok(()) } else { Err(belief(&standing)) })
    }
}

fn held_by(holder: &Holder) -> String {
    let name: String = String::from_utf8_lossy(&holder.value).chars().take(MAX_NAME).collect();
    format!("`{}` is held by {}", holder.name, MaybeQuoted(&name))
}

/// Describes what a holder believes about its lock, which may be out of date.
fn belief(standing: &Standing) -> String {
    let (holder, lock) = names(&standing.claim);
    let belief = match (standing.waits, standing.loss) {
        (true, None) => format!("waits for `{lock}`"),
        (true, Some(_)) => format!("has lost `{lock}`, and waits for it again"),
        (false, Some(loss)) => format!("has lost `{lock}`: {loss}"),
        (false, None) if standing.token.is_some() => format!("believes that it holds `{lock}`"),
        (false, None) => format!("no longer waits for `{lock}`"),
    };
    format!("{holder} {}{belief}", if standing.stalled { "is stalled, and " } else { "" })
}
