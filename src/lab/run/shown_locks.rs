//! This module executes the statement `locks` and the expectations about locks.
//!
//! There are two views of a lock, which may disagree. A `Holder` is the cluster's record of who
//! holds the lock. A `Standing` is what one of this runner's named clients believes about its
//! *claim*, which is its request for that lock. For example, a stalled client still believes that
//! it holds a lock that has expired.

use jangada_engine::Holder;
use jangada_script::internal::{Claim, MaybeQuoted, Time, pluralize};

use super::Failure;
use super::caller::Caller;
use super::holders::{Standing, names};

/// A holder's name is truncated to this many characters. The name is the content of the lock's
/// file, so it may be arbitrary data.
const MAX_NAME: usize = 60;

impl Caller {
    /// Prints the locks that are held according to the cluster, and then this runner's claims that
    /// hold none of those locks. Returns the number of held locks as text.
    pub(super) async fn show_locks(&self) -> Result<String, Failure> {
        // The empty prefix matches every lock.
        let held = self.client.holders("").await?;
        let mut standings = self.holders.borrow().all();
        let mut lines = Vec::new();
        for holder in &held {
            let token = holder.token.index();
            let ttl = Time(holder.ttl);
            let mut line = format!("{}: token {token}, ttl {ttl}", held_by(holder));

            // If one of this runner's clients holds the lock, add the time that it has left. Remove
            // its claim from `standings`, so that the claim is not listed again below.
            let is_own = |standing: &Standing| {
                standing.token == Some(holder.token) && standing.loss.is_none()
            };
            if let Some(position) = standings.iter().position(is_own) {
                let own = standings.remove(position);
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

    /// Checks that, according to the cluster, `expected` holds the lock, or that nobody does if
    /// `expected` is `None`. The inner error names the actual holder. The outer error means that
    /// the query failed.
    pub(super) async fn check_holder(
        &self,
        lock: &str,
        expected: Option<&str>,
    ) -> Result<Result<(), String>, Failure> {
        let holder = self.client.holder(lock).await?;
        let actual_name = holder.as_ref().map(|holder| &holder.value[..]);
        if actual_name == expected.map(str::as_bytes) {
            return Ok(Ok(()));
        }
        let found = match &holder {
            Some(holder) => held_by(holder),
            None => format!("nobody holds `{lock}`"),
        };
        Ok(Err(found))
    }

    /// Checks that a holder knows that it has lost its lock. The inner error says what the holder
    /// believes instead. The outer error means that there is no such claim.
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
