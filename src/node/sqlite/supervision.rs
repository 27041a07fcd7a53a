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
    /// A lowered limit on the size of a value, in bytes. It bounds the time that one instruction
    /// can take.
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

/// The state shared with the callbacks. It is `Some` while the application's SQL runs, and `None`
/// while jangada's own does.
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
        // After the largest rowid, SQLite would choose the next ones at random.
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
        // An integrity check of the pages is exempt from the instruction limit. So reject it in an
        // untried transaction, which is recognized by its lowered limit on values.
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

    /// Charges one tick of instructions to the budget. Returns whether the budget is exhausted.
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
