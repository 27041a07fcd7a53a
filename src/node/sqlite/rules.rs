//! The rules of SQLite's authorizer callback. While SQLite prepares a statement, it reports each
//! *action* of the statement, such as reading a column. The rules reject the actions that would
//! change or reveal the state of one node's connection or file, because the nodes would then
//! diverge.
//!
//! There are two sets of rules, called *editions*. Edition 1 must behave like release 0.1.2.
//! Edition 2 has rules of its own for some actions, and uses those of edition 1 for the rest. A
//! *write* is a statement of a transaction or a migration, which every node executes. A *query*
//! runs on one node only, so it may read more.
//!
//! The rules also record the *footprint* of each statement: what it has done with the schema. After
//! the statement has run, the `schema_check` module uses the footprint to decide what to check.
//!
//! A *search table* is a virtual table of FTS5, SQLite's full-text search. It has a *hidden column*
//! with the table's own name, as in `WHERE docs MATCH 'x'`, whose value differs between nodes.

use rusqlite::hooks::{AuthAction, Authorization};

use super::catalog::OWN_TABLE;
use super::text_rules;

/// The pragmas that only describe the schema or check the data. `ALTER TABLE` uses `quick_check`.
const ALLOWED_PRAGMAS: [&str; 9] = [
    "foreign_key_check",
    "foreign_key_list",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "quick_check",
    "table_info",
    "table_xinfo",
];
/// The tables that describe one node's connection or file.
pub(super) const LOCAL_TABLES: [&str; 4] = [OWN_TABLE, "dbstat", "sqlite_dbpage", "sqlite_stmt"];
/// The two names of the table in which SQLite stores the schema.
pub(super) const SCHEMA_TABLES: [&str; 2] = ["sqlite_master", "sqlite_schema"];
/// The modules of virtual tables that keep all their state in ordinary tables.
pub(super) const MODULES: [&str; 2] = ["fts5", "fts5vocab"];
/// The error message for a temporary table, index, view or trigger.
pub(super) const TEMPORARY: &str =
    "temporary objects are not replicated: use an ordinary table, or `WITH`";

/// The rules by which entries are applied. `docs/sqlite.md` says how a cluster changes its edition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edition {
    First,
    Second,
}

/// The kind of SQL that is running.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Transaction,
    Migration,
    Query,
}

/// What SQL does with the schema. The variants are ordered, and each includes the previous ones: a
/// statement that changes the schema also reads it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Data,
    ReadsSchema,
    ChangesSchema,
}

/// What one statement may do and has done, as the rules of edition 2 track it.
#[derive(Default)]
pub(super) struct Footprint {
    /// Whether the statement may read the [hidden column](text_rules::hidden_column) of an FTS5
    /// table.
    pub(super) may_search: bool,
    /// Whether the statement may run `quick_check` or `integrity_check` in a transaction. The
    /// session sets this if the statement begins with `PRAGMA` or `ALTER`.
    pub(super) may_check_pages: bool,
    /// Whether the statement has begun a `quick_check` or an `integrity_check`.
    pub(super) is_checking_pages: bool,
    pub(super) changes_schema: bool,
    /// Whether the statement creates, alters or drops an FTS5 table.
    pub(super) changes_search_tables: bool,
    /// The tables to check after the statement has run: the tables that it creates or alters, gives
    /// an index or a trigger, or describes with `PRAGMA table_info` or `table_xinfo`.
    pub(super) tables: Vec<String>,
}

/// Allows or rejects the actions of one transaction, migration or query.
pub(super) struct Rules {
    pub(super) edition: Edition,
    pub(super) purpose: Purpose,
    /// The highest access among the actions so far.
    pub(super) access: Access,
    /// The names of the FTS5 tables before the current statement.
    pub(super) search_tables: Vec<String>,
    /// The footprint of the current statement.
    pub(super) statement: Footprint,
    /// Whether the previous action has updated `sqlite_schema.rootpage`, as only SQLite itself can.
    is_moving_root_page: bool,
}

impl Rules {
    pub(super) fn new(edition: Edition, purpose: Purpose, search_tables: Vec<String>) -> Self {
        Self {
            edition,
            purpose,
            access: Access::Data,
            search_tables,
            statement: Footprint::default(),
            is_moving_root_page: false,
        }
    }

    /// Decides on an action. Returns `Allow` if SQLite must carry it out, or `Ignore` if SQLite
    /// must silently skip it.
    ///
    /// # Errors
    /// Returns a message for the user if the action is rejected. It says why, and what to do
    /// instead.
    pub(super) fn authorize(&mut self, action: AuthAction<'_>) -> Result<Authorization, String> {
        if self.edition == Edition::Second {
            self.add_to_footprint(action);
            if let Some(decision) = self.in_second_edition(action) {
                return decision;
            }
        }

        let access = in_any_edition(action)?;
        self.access = self.access.max(access);
        self.statement.changes_schema |= access == Access::ChangesSchema;
        Ok(Authorization::Allow)
    }

    /// Adds an action to the footprint of its statement.
    fn add_to_footprint(&mut self, action: AuthAction<'_>) {
        use AuthAction::*;
        let table = match action {
            CreateTable { table_name }
            | CreateIndex { table_name, .. }
            | CreateTrigger { table_name, .. } => table_name,
            AlterTable { table_name, .. } => {
                self.statement.changes_search_tables |= self.is_search_table(table_name);
                table_name
            }
            Pragma { pragma_name, pragma_value: Some(table) }
                if has(&["table_info", "table_xinfo"], pragma_name) =>
            {
                table
            }
            _ => return,
        };
        self.statement.tables.push(table.to_owned());
    }

    fn is_search_table(&self, name: &str) -> bool {
        self.search_tables.iter().any(|it| it.eq_ignore_ascii_case(name))
    }

    /// Decides on the actions for which edition 2 has a rule of its own. Returns `None` if the
    /// rules of [`in_any_edition`] apply.
    fn in_second_edition(
        &mut self,
        action: AuthAction<'_>,
    ) -> Option<Result<Authorization, String>> {
        use AuthAction::*;
        let is_root_page = |table, column| has(&SCHEMA_TABLES, table) && column == "rootpage";
        let is_query = self.purpose == Purpose::Query;
        let was_moving_root_page = std::mem::take(&mut self.is_moving_root_page);

        // An arm that rejects the action evaluates to the error message. All other arms return:
        // `Some` with a decision, or `None` to leave the decision to `in_any_edition`.
        let why = match action {
            // `rootpage` is a page number, so it differs between nodes, and a write must not read
            // it. But when SQLite itself moves a root page, it updates this column and then reads
            // it. Remember the update, in order to allow that one read.
            Update { table_name, column_name } if is_root_page(table_name, column_name) => {
                self.is_moving_root_page = true;
                return None;
            }
            Read { table_name, column_name }
                if is_root_page(table_name, column_name) && !is_query && !was_moving_root_page =>
            {
                "`sqlite_schema.rootpage` differs between nodes: select the other columns by name, \
                 or read it in a query"
                    .to_owned()
            }
            // In edition 2, the rest of the schema table is the same on all nodes.
            Read { table_name, .. } if has(&SCHEMA_TABLES, table_name) => {
                return Some(Ok(Authorization::Allow));
            }
            // A column with the same name as its search table is the hidden column.
            Read { table_name, column_name }
                if !self.statement.may_search
                    && table_name.eq_ignore_ascii_case(column_name)
                    && self.is_search_table(table_name) =>
            {
                text_rules::hidden_column(table_name)
            }
            Function { function_name }
                if is_query && has(&["changes", "last_insert_rowid"], function_name) =>
            {
                format!(
                    "`{function_name}()` describes a transaction, and a query has none: use the \
                     field `{function_name}` of the transaction's result, or `RETURNING`"
                )
            }
            // FTS5 runs this pragma to detect writes by other connections, so it cannot be
            // rejected. Ignoring it is safe, because no other connection can write.
            Pragma { pragma_name: "data_version", .. } => return Some(Ok(Authorization::Ignore)),
            // A migration checks its foreign keys at its end, regardless of these pragmas.
            Pragma { pragma_name, .. }
                if self.purpose == Purpose::Migration
                    && has(&["foreign_keys", "defer_foreign_keys"], pragma_name) =>
            {
                return Some(Ok(Authorization::Ignore));
            }
            Pragma { pragma_name, .. } if has(&["defer_foreign_keys"], pragma_name) => {
                "`PRAGMA defer_foreign_keys` is not replicated: declare the foreign key as \
                 `DEFERRABLE INITIALLY DEFERRED`"
                    .to_owned()
            }
            Pragma { pragma_name, .. } if has(&["table_list"], pragma_name) => {
                "`PRAGMA table_list` is not replicated: read `sqlite_schema`".to_owned()
            }
            // A transaction may check the file with a `PRAGMA` statement, or as part of
            // `ALTER TABLE`. Any other statement has used the pragma as a table-valued function,
            // as in `SELECT * FROM pragma_quick_check`, which is rejected.
            Pragma { pragma_name, .. }
                if self.purpose == Purpose::Transaction
                    && has(&["integrity_check", "quick_check"], pragma_name) =>
            {
                if self.statement.may_check_pages {
                    self.statement.is_checking_pages = true;
                    return None;
                }
                format!("`pragma_{pragma_name}` is not replicated: use it in a query")
            }
            CreateVtable { module_name, .. } | DropVtable { module_name, .. }
                if has(&MODULES, module_name) =>
            {
                self.access = Access::ChangesSchema;
                self.statement.changes_schema = true;
                self.statement.changes_search_tables = true;
                return Some(Ok(Authorization::Allow));
            }
            CreateVtable { module_name, .. } => {
                format!("virtual tables of `{module_name}` are not replicated: only FTS5 is")
            }
            Attach { .. } | Detach { .. } | Analyze { .. } => {
                "`ATTACH` and `ANALYZE` are not replicated, and cannot be used".to_owned()
            }
            _ => return None,
        };
        Some(Err(why))
    }
}

/// Returns whether `names` contains `name`, ignoring ASCII case.
fn has(names: &[&str], name: &str) -> bool {
    names.iter().any(|it| it.eq_ignore_ascii_case(name))
}

/// Applies the rules that both editions share. Returns what the action does with the schema, or an
/// error message if the action is rejected.
fn in_any_edition(action: AuthAction<'_>) -> Result<Access, String> {
    use AuthAction::*;
    let why = match action {
        Read { table_name, .. }
        | Insert { table_name }
        | Update { table_name, .. }
        | Delete { table_name }
        | AlterTable { table_name, .. }
        | CreateIndex { table_name, .. }
        | CreateTrigger { table_name, .. }
        | DropTable { table_name }
            if has(&LOCAL_TABLES, table_name) =>
        {
            &format!("the table `{table_name}` differs between nodes, and cannot be used")
        }
        // A read of the schema table's rowid does not count as reading the schema. SQLite itself
        // does that read when a connection first uses a function like `json_each`.
        Read { table_name, column_name }
            if has(&SCHEMA_TABLES, table_name) && column_name != "ROWID" =>
        {
            return Ok(Access::ReadsSchema);
        }
        Read { .. }
        | Insert { .. }
        | Update { .. }
        | Delete { .. }
        | Function { .. }
        | Select
        | Recursive
        | Reindex { .. } => return Ok(Access::Data),
        AlterTable { .. }
        | CreateIndex { .. }
        | CreateTable { .. }
        | CreateTrigger { .. }
        | CreateView { .. }
        | DropIndex { .. }
        | DropTable { .. }
        | DropTrigger { .. }
        | DropView { .. } => return Ok(Access::ChangesSchema),
        Pragma { pragma_name, .. } if has(&ALLOWED_PRAGMAS, pragma_name) => {
            return Ok(Access::Data);
        }
        // `user_version` holds the number of migrations that have run. It may be read, but not set.
        Pragma { pragma_name, pragma_value: None } if has(&["user_version"], pragma_name) => {
            return Ok(Access::Data);
        }
        Pragma { pragma_name, .. } if has(&["foreign_keys"], pragma_name) => {
            "`PRAGMA foreign_keys` is not replicated: remove it. Foreign keys are always on"
        }
        Pragma { pragma_name, .. } => {
            &format!("`PRAGMA {pragma_name}` is not replicated, and may differ between nodes")
        }
        Transaction { .. } | Savepoint { .. } => {
            "every call and every migration is a transaction already: remove `BEGIN`, `COMMIT`, \
             `ROLLBACK` and `SAVEPOINT`, and use `Database::transaction` for several statements"
        }
        CreateTempIndex { .. }
        | CreateTempTable { .. }
        | CreateTempTrigger { .. }
        | CreateTempView { .. } => TEMPORARY,
        _ => "`ATTACH`, `ANALYZE` and virtual tables are not replicated, and cannot be used",
    };
    Err(why.to_owned())
}
