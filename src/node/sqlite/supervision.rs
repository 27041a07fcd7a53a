//! Enforces jangada's rules and limits on an application's SQL, through SQLite's callbacks. The
//! authorizer asks whether an action of a statement is allowed, and the progress handler asks
//! whether the statement may continue. A [`Supervision`] answers both, by the [`Rules`] and within
//! a [`Budget`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use jangada_net::internal::lock;
use rusqlite::Connection;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use tokio::time::Instant;

use super::SqlError;
use super::compatibility::MayFail;
use super::rules::Rules;

/// SQLite calls the progress handler after this many instructions of its virtual machine.
const INSTRUCTIONS_PER_TICK: u64 = 1000;

/// The limits beyond which SQL fails. The default has none.
#[derive(Clone, Copy, Default)]
pub(super) struct Budget {
    pub(super) instructions: Option<u64>,
    pub(super) deadline: Option<Instant>,
    /// A size limit for a string or blob, in bytes, to use instead of the normal, higher limit. A
    /// single instruction cannot be interrupted, so this bounds the time that it can take.
    pub(super) value_bytes: Option<usize>,
}

/// What SQLite's callbacks know about the running SQL.
pub(super) struct Supervision {
    pub(super) budget: Budget,
    pub(super) rules: Rules,
    /// The tables that a query must not read, because their contents are unknown until a new
    /// cluster has run its migrations. A read fails with [this error](SqlError::not_created).
    pub(super) unknown_tables: BTreeSet<String>,
    /// Why the SQL fails, if it has broken a rule.
    pub(super) rejection: Option<SqlError>,
}

/// The state shared with the callbacks. It is `Some` while the application's SQL runs, and `None`
/// while jangada's own SQL runs, which has no rules or limits.
pub(super) type Supervisor = Arc<Mutex<Option<Supervision>>>;

/// Registers the callbacks of a connection, and returns the state that they share.
pub(super) fn install(db: &mut Connection) -> rusqlite::Result<Supervisor> {
    let supervisor = Supervisor::default();

    let shared = supervisor.clone();
    db.authorizer(Some(move |context: AuthContext<'_>| {
        lock(&shared).as_mut().map_or(Authorization::Allow, |it| it.authorize(context.action))
    }))
    .checked()?;

    let shared = supervisor.clone();
    // SQLite interrupts the statement if the progress handler returns true.
    let is_exhausted = move || lock(&shared).as_mut().is_some_and(Supervision::spend_tick);
    db.progress_handler(INSTRUCTIONS_PER_TICK as i32, Some(is_exhausted)).checked()?;

    let shared = supervisor.clone();
    db.update_hook(Some(move |_, _: &str, _: &str, rowid: i64| {
        // Reject a row with the largest possible rowid. Once a table has such a row, SQLite chooses
        // new rowids at random, so they would differ between nodes.
        if let Some(supervision) = &mut *lock(&shared)
            && rowid == i64::MAX
        {
            let why = format!("the rowid {rowid} is reserved: use a smaller one");
            supervision.rejection = Some(SqlError::rejected(why));
        }
    }))
    .checked()?;
    Ok(supervisor)
}

impl Supervision {
    /// Decides on one action, and records the reason if it is denied.
    fn authorize(&mut self, action: AuthAction<'_>) -> Authorization {
        if let AuthAction::Read { table_name, .. } = action
            && self.unknown_tables.iter().any(|it| it.eq_ignore_ascii_case(table_name))
        {
            self.rejection = Some(SqlError::not_created());
        }
        let decision = self.rules.authorize(action);

        // Deny the action if the rules reject it, or if any rejection is already recorded.
        match decision {
            Ok(decision) if self.rejection.is_none() => return decision,
            Ok(_) => {}
            Err(why) => self.rejection = Some(SqlError::rejected(why)),
        }
        Authorization::Deny
    }

    /// Charges the instructions of one *tick*, a call of the progress handler, to the budget.
    /// Returns whether the budget is exhausted.
    fn spend_tick(&mut self) -> bool {
        let Budget { instructions, deadline, .. } = &mut self.budget;
        // An integrity check reports progress by pages, whose number differs between nodes. Its
        // ticks therefore must not count.
        if !self.rules.statement.is_checking_pages {
            *instructions = instructions.map(|it| it.saturating_sub(INSTRUCTIONS_PER_TICK));
        }
        *instructions == Some(0) || deadline.is_some_and(|it| Instant::now() >= it)
    }
}
