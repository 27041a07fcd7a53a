//! While an application's SQL runs, SQLite calls back to ask whether it may prepare an action and
//! whether it may continue. A [`Supervision`] answers, by the [`Rules`] and within a [`Budget`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use jangada_net::internal::lock;
use rusqlite::Connection;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use tokio::time::Instant;

use super::SqlError;
use super::compatibility::MayFail;
use super::rules::Rules;

/// SQLite reports its progress after this many of its instructions.
const INSTRUCTIONS_PER_TICK: u64 = 1000;

/// The limits beyond which SQL fails. The default has none.
#[derive(Clone, Copy, Default)]
pub(super) struct Budget {
    pub(super) instructions: Option<u64>,
    pub(super) deadline: Option<Instant>,
    /// A lower limit for the bytes of a value, on which the time of one instruction depends.
    pub(super) value_bytes: Option<usize>,
}

/// What SQLite's callbacks know about the running SQL.
pub(super) struct Supervision {
    pub(super) budget: Budget,
    pub(super) rules: Rules,
    /// The tables that cannot be read, because the database [does not exist](SqlError::not_created).
    pub(super) unknown_tables: BTreeSet<String>,
    /// Why the SQL fails, if it has broken a rule.
    pub(super) rejection: Option<SqlError>,
}

/// Has a supervision while the application's SQL runs, and none while jangada's own does.
pub(super) type Supervisor = Arc<Mutex<Option<Supervision>>>;

/// Registers the callbacks of a connection.
pub(super) fn install(db: &mut Connection) -> rusqlite::Result<Supervisor> {
    let supervisor = Supervisor::default();

    let shared = supervisor.clone();
    db.authorizer(Some(move |context: AuthContext<'_>| {
        lock(&shared).as_mut().map_or(Authorization::Allow, |it| it.authorize(context.action))
    }))
    .checked()?;

    let shared = supervisor.clone();
    let is_spent = move || lock(&shared).as_mut().is_some_and(Supervision::spend_tick);
    db.progress_handler(INSTRUCTIONS_PER_TICK as i32, Some(is_spent)).checked()?;

    let shared = supervisor.clone();
    db.update_hook(Some(move |_, _: &str, _: &str, rowid: i64| {
        // After this rowid, SQLite would choose the next ones at random.
        if let (i64::MAX, Some(it)) = (rowid, &mut *lock(&shared)) {
            let why = format!("the rowid {rowid} is reserved: use a smaller one");
            it.rejection = Some(SqlError::rejected(why));
        }
    }))
    .checked()?;
    Ok(supervisor)
}

impl Supervision {
    fn authorize(&mut self, action: AuthAction<'_>) -> Authorization {
        if let AuthAction::Read { table_name, .. } = action
            && self.unknown_tables.iter().any(|it| it.eq_ignore_ascii_case(table_name))
        {
            self.rejection = Some(SqlError::not_created());
        }
        let decision = self.rules.authorize(action);
        // A check of the pages spends no budget, so it needs a trial.
        if self.rules.statement.is_checking_pages && self.budget.value_bytes.is_some() {
            self.rejection = Some(SqlError::needs_trial());
        }

        match decision {
            Ok(decision) if self.rejection.is_none() => return decision,
            Ok(_) => {}
            Err(why) => self.rejection = Some(SqlError::rejected(why)),
        }
        Authorization::Deny
    }

    /// Returns whether nothing is left of the budget.
    fn spend_tick(&mut self) -> bool {
        let Budget { instructions, deadline, .. } = &mut self.budget;
        // A check reports its progress for pages, whose number differs between nodes.
        if !self.rules.statement.is_checking_pages {
            *instructions = instructions.map(|it| it.saturating_sub(INSTRUCTIONS_PER_TICK));
        }
        *instructions == Some(0) || deadline.is_some_and(|it| Instant::now() >= it)
    }
}
