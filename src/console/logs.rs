//! Formats the logs of several servers side by side, as in figure 7 of the Raft paper.
//!
//! The table has a row for each entry, and a column for each server. A cell shows the entry's term
//! if the server has that entry. If servers have different entries at one index, each of those
//! entries gets a row of its own.

use std::cmp::Reverse;
use std::iter::once;

use jangada_engine::internal::prelude::*;
use jangada_engine::{LogLine, ServerStatus};
use jangada_raft::Index;

use super::table::{self, Column};

/// A server, and the part of its log that is shown.
type Log = (ServerStatus, Vec<LogLine>);

/// The kind of a line in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RowKind {
    Titles,
    Committed,
    /// An entry that no server knows to be committed.
    Uncommitted,
    /// A different entry at the same index as the line above.
    Conflict,
    /// A line without an entry: a range of indexes that no log shows, or the legend.
    Note,
}

/// The mark of a conflicting entry. It is shown instead of the index.
const CONFLICT: &str = "!";
/// The mark of an uncommitted entry, which follows the term.
const UNCOMMITTED: &str = "?";
/// Shown instead of the term if the server has the entry only in its snapshot.
const SNAPSHOT: &str = "s";
/// Shown instead of the term if the server's log ends before the entry.
const MISSING: &str = "-";
/// Shown instead of the term if the server has lost its whole log.
const LOST: &str = "x";

/// Each mark, with its explanation in the legend.
const MARKS: [(&str, &str); 5] = [
    (CONFLICT, "conflict"),
    (UNCOMMITTED, "not known to be committed"),
    (SNAPSHOT, "only in a snapshot"),
    (MISSING, "missing"),
    (LOST, "lost with the disk"),
];

/// A row of the table: one entry, or a range of indexes at which no log shows an entry.
struct Row<'a> {
    kind: RowKind,
    /// The first index of the range. For an entry, `first` and `last` are both its index.
    first: Index,
    last: Index,
    /// A cell for each server.
    cells: Vec<String>,
    command: &'a str,
}

/// Formats the entries above the index `after` as a table, with a legend of its marks below.
/// Returns each line with its kind, by which the caller colours it.
pub(crate) fn table(after: Index, logs: &[Log]) -> Vec<(RowKind, String)> {
    let rows = rows(after, logs);
    if rows.is_empty() {
        return vec![(RowKind::Note, "no server has an entry".to_owned())];
    }

    let ids: Vec<_> = logs.iter().map(|(server, _)| server.id.to_string()).collect();
    let mut columns = vec![Column::right("index")];
    columns.extend(ids.iter().map(|id| Column::left(id)));
    columns.push(Column::left("entry"));
    let lines = table::lines(&columns, rows.iter().map(Row::all_cells));
    let kinds = once(RowKind::Titles).chain(rows.iter().map(|row| row.kind));
    let mut table: Vec<(RowKind, String)> = kinds.zip(lines).collect();

    // Below the titles, say how many entries are left out. Put the legend at the end.
    if after > Index(0) {
        table.insert(1, (RowKind::Note, format!("  ... {after} before these")));
    }
    let marks = marks(&rows);
    if !marks.is_empty() {
        table.push((RowKind::Note, marks));
    }
    table
}

/// Returns the legend of the marks in these rows.
fn marks(rows: &[Row<'_>]) -> String {
    let has = |row: &Row<'_>, mark: &str| {
        row.index_cell() == mark || row.cells.iter().any(|cell| cell.ends_with(mark))
    };
    let used = MARKS.iter().filter(|(mark, _)| rows.iter().any(|row| has(row, mark)));
    used.map(|(mark, meaning)| format!("{mark} {meaning}")).collect::<Vec<_>>().join(", ")
}

impl Row<'_> {
    /// Returns the text for the column `index`.
    fn index_cell(&self) -> String {
        match self.kind {
            RowKind::Conflict => CONFLICT.to_owned(),
            _ if self.first == self.last => self.first.to_string(),
            _ => format!("{}..{}", self.first, self.last),
        }
    }

    fn all_cells(&self) -> Vec<String> {
        let cells = once(self.index_cell()).chain(self.cells.iter().cloned());
        cells.chain(once(self.command.to_owned())).collect()
    }
}

/// Returns the rows of the table for the indexes above `after`.
fn rows(after: Index, logs: &[Log]) -> Vec<Row<'_>> {
    // An entry is committed if it lies in the committed part of any server's log.
    let commit_indexes = commit_indexes(logs);
    let is_committed = |entry: &LogLine| {
        logs.iter()
            .zip(&commit_indexes)
            .any(|((_, lines), commit_index)| entry.index <= *commit_index && lines.contains(entry))
    };

    let last = logs.iter().map(|(server, _)| server.last_log.index).max().unwrap_or_default();
    let mut rows: Vec<Row<'_>> = Vec::new();
    for index in (after.0 + 1..=last.0).map(Index) {
        // Collect the distinct entries at this index: committed ones first, then by falling term.
        let at_index =
            logs.iter().filter_map(|(_, lines)| lines.iter().find(|it| it.index == index));
        let mut entries: Vec<_> = at_index.map(|entry| (is_committed(entry), entry)).collect();
        entries.sort_by_key(|(committed, entry)| Reverse((*committed, entry.term)));
        entries.dedup();

        // If no server shows an entry here, as when all have compacted it into a snapshot, the row
        // has only marks. Consecutive indexes with the same marks share one row.
        if entries.is_empty() {
            let cells: Vec<_> = logs.iter().map(|log| placeholder(log, index).to_owned()).collect();
            match rows.last_mut() {
                Some(row) if row.kind == RowKind::Note && row.cells == cells => row.last = index,
                _ => rows.push(Row {
                    kind: RowKind::Note,
                    first: index,
                    last: index,
                    cells,
                    command: "",
                }),
            }
        }

        // Add a row for each entry. The first row shows the index, and any further rows are marked
        // as conflicts.
        for (rank, (committed, entry)) in entries.into_iter().enumerate() {
            let kind = match (rank, committed) {
                (0, true) => RowKind::Committed,
                (0, false) => RowKind::Uncommitted,
                _ => RowKind::Conflict,
            };
            let mark = if committed { "" } else { UNCOMMITTED };
            let cell = |log: &Log| {
                let (_, lines) = log;
                if lines.contains(entry) {
                    format!("{}{mark}", entry.term)
                } else if kind == RowKind::Conflict {
                    String::new()
                } else {
                    placeholder(log, index).to_owned()
                }
            };
            let cells = logs.iter().map(cell).collect();
            rows.push(Row { kind, first: index, last: index, cells, command: &entry.command });
        }
    }
    rows
}

/// Returns, for each log, the index up to which it is known to be committed.
///
/// This can exceed the server's own commit index. If any server knows that an entry is committed,
/// then every log that contains the entry is committed up to it, by the Log Matching Property
/// (section 5.3 of the Raft paper). For example, suppose that S1 has the commit index 7, and S2
/// only
/// 4. If S2's log contains S1's entry 7, the result for S2 is 7.
fn commit_indexes(logs: &[Log]) -> Vec<Index> {
    let is_known_committed = |entry: &LogLine| {
        let knows =
            |(server, lines): &Log| entry.index <= server.commit_index && lines.contains(entry);
        logs.iter().any(knows)
    };
    let commit_index = |(_, lines): &Log| {
        let last_committed = lines.iter().rfind(|entry| is_known_committed(entry));
        last_committed.map_or(Index(0), |entry| entry.index)
    };
    logs.iter().map(commit_index).collect()
}

/// Returns the cell for a server that does not have the row's entry. The cell is a mark that says
/// why, or empty if the server has a different entry at this index.
fn placeholder((server, lines): &Log, index: Index) -> &'static str {
    // Infer where the log begins from its lines, because the status of a server that is down does
    // not include that index.
    let first = lines.first().map_or(server.last_log.index.next(), |line| line.index);
    if server.lost_log().is_some() {
        LOST
    } else if lines.iter().any(|line| line.index == index) {
        ""
    } else if index < first {
        SNAPSHOT
    } else {
        MISSING
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::{Position, RoleKind, Term};
    use jangada_storage::StorageError;

    /// A log with entries of these terms from `first` on.
    fn log(id: u64, first: u64, terms: &[u64], committed: u64) -> Log {
        let line = |(index, term): (u64, &u64)| LogLine {
            index: Index(index),
            term: Term(*term),
            command: format!("of term {term}"),
        };
        let last = Index(first + terms.len() as u64 - 1);
        let server = ServerStatus {
            last_log: Position::new(Term(9), last),
            commit_index: Index(committed),
            ..ServerStatus::example(id, RoleKind::Follower)
        };
        (server, (first..).zip(terms).map(line).collect())
    }

    fn text(after: u64, logs: &[Log]) -> String {
        table(Index(after), logs).into_iter().map(|(_, line)| line + "\n").collect()
    }

    /// The logs are those of the figure: the leader of term 8, and then the followers (a) to (f).
    #[test]
    fn renders_figure_7() {
        let logs = [
            log(1, 1, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6], 9),
            log(2, 1, &[1, 1, 1, 4, 4, 5, 5, 6, 6], 0),
            log(3, 1, &[1, 1, 1, 4], 0),
            log(4, 1, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6], 0),
            log(5, 1, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7], 0),
            log(6, 1, &[1, 1, 1, 4, 4, 4, 4], 0),
            log(7, 1, &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3], 0),
        ];
        let expected = "\
index  S1  S2  S3  S4  S5  S6  S7  entry
    1  1   1   1   1   1   1   1   of term 1
    2  1   1   1   1   1   1   1   of term 1
    3  1   1   1   1   1   1   1   of term 1
    4  4   4   4   4   4   4       of term 4
    !                          2?  of term 2
    5  4   4   -   4   4   4       of term 4
    !                          2?  of term 2
    6  5   5   -   5   5           of term 5
    !                      4?      of term 4
    !                          2?  of term 2
    7  5   5   -   5   5           of term 5
    !                      4?      of term 4
    !                          3?  of term 3
    8  6   6   -   6   6   -       of term 6
    !                          3?  of term 3
    9  6   6   -   6   6   -       of term 6
    !                          3?  of term 3
   10  6?  -   -   6?  6?  -       of term 6
    !                          3?  of term 3
   11  -   -   -       7?  -       of term 7
    !              6?              of term 6
    !                          3?  of term 3
   12  -   -   -   -   7?  -   -   of term 7
! conflict, ? not known to be committed, - missing
";
        assert_eq!(text(0, &logs), expected);
    }

    /// The third server has only a snapshot up to 10.
    #[test]
    fn merges_rows_without_entries() {
        let logs = [log(1, 9, &[1, 1], 10), log(2, 1, &[1, 1, 1], 0), log(3, 11, &[], 10)];
        let expected = "\
index  S1  S2  S3  entry
  ... 2 before these
    3  s   1?  s   of term 1
 4..8  s   -   s
    9  1   -   s   of term 1
   10  1   -   s   of term 1
? not known to be committed, s only in a snapshot, - missing
";
        assert_eq!(text(2, &logs), expected);
        assert_eq!(text(0, &[log(1, 1, &[], 0), log(2, 1, &[], 0)]), "no server has an entry\n");
    }

    /// Nobody knows what was on a corrupted disk.
    #[test]
    fn lost_entries_are_not_missing_ones() {
        let mut lost = log(2, 1, &[], 0);
        lost.0.failure = Some(StorageError::NotFormatted);
        let expected = "\
index  S1  S2  entry
    1  1   x   of term 1
x lost with the disk
";
        assert_eq!(text(0, &[log(1, 1, &[1], 1), lost]), expected);
    }

    /// A server that is down does not report what is committed, and the others have it in a
    /// snapshot.
    #[test]
    fn entries_before_a_committed_one_are_committed() {
        let logs = [log(1, 3, &[1, 2], 4), log(2, 1, &[1, 1, 1], 0)];
        let expected = "\
index  S1  S2  entry
    1  s   1   of term 1
    2  s   1   of term 1
    3  1   1   of term 1
    4  2   -   of term 2
s only in a snapshot, - missing
";
        assert_eq!(text(0, &logs), expected);
    }

    /// The order of the two depends neither on the order of the servers nor on the terms (figure
    /// 8).
    #[test]
    fn committed_entry_precedes_conflicting_one() {
        let kinds = |logs: &[Log]| -> Vec<RowKind> {
            table(Index(0), logs).into_iter().map(|(kind, _)| kind).collect()
        };
        let kept = log(1, 1, &[2], 1);
        let lost = log(2, 1, &[3], 0);
        let expected = [RowKind::Titles, RowKind::Committed, RowKind::Conflict, RowKind::Note];
        assert_eq!(kinds(&[kept.clone(), lost.clone()]), expected);
        assert_eq!(kinds(&[lost.clone(), kept]), expected);
        assert_eq!(kinds(&[lost]), [RowKind::Titles, RowKind::Uncommitted, RowKind::Note]);
    }
}
