//! Formats the results of console commands and the events of a cluster as text. The terminal,
//! `jangada run` and the prompt in the browser all show what this module returns.

use jangada_engine::internal::has_student_servers;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Event, EventKind, LogLine, ServerStatus};
use jangada_files::{ByteSize, FileInfo, escape_control};
use jangada_lab::run::Table;
use jangada_raft::{Index, RoleKind};
use jangada_script::internal::pluralize;
use jangada_storage::DiskUsage;

use super::logs::{self, RowKind};
use super::paint::{Color, Paint};
use super::table::{self, Column};
use super::{members, status};

/// The width of a pipe, and of a terminal that does not report its own.
pub(super) const COLUMNS: usize = 120;

/// Formats a table. The status table is fitted into `width` columns if possible.
pub(crate) fn text(table: &Table, width: usize, paint: Paint) -> String {
    match table {
        Table::Status(cluster) => status::status(cluster, width, paint),
        Table::Members(cluster) => members::members(cluster, paint),
        Table::Files(all) => files(all, paint),
        Table::Logs(after, all) => match &all[..] {
            [(server, entries)] => log(server, entries, paint),
            all => logs(*after, all, paint),
        },
        Table::Events(all) => events(all, paint),
    }
}

/// Formats the end of a server's log. Entries that it does not know to be committed are yellow,
/// below a line that says so.
fn log(server: &ServerStatus, entries: &[LogLine], paint: Paint) -> String {
    let columns = [Column::right("index"), Column::right("term"), Column::left("entry")];
    let Some(first) = entries.first() else {
        return match server.lost_log() {
            Some(why) => format!("{} cannot start: {why}\n", server.id),
            None => format!("{}: the log is empty\n", server.id),
        };
    };
    let cells =
        |line: &LogLine| [line.index.to_string(), line.term.to_string(), line.command.clone()];
    let lines = table::lines(&columns, entries.iter().map(cells));

    // `base` is the index just before the log's first entry. Only a running server reports it.
    let base = server.raft.as_ref().map(|raft| raft.log_base);
    let mut text = log_heading(server, base);

    // Below the column titles, say whether earlier entries are left out.
    let mut lines = lines.iter();
    if let Some(titles) = lines.next() {
        text.push_str(&format!("{}\n", paint.paint(Color::Bold, titles)));
    }
    // The log holds the entries from `base + 1` on, and the table shows those from `first` on.
    match base.map(|base| first.index.previous() - base) {
        Some(0) => {}
        Some(hidden) => text.push_str(&format!("  ... {hidden} before these\n")),
        None if first.index > Index(1) => text.push_str("  ... what is before these is left out\n"),
        None => {}
    }

    // Mark the entries after the commit index. A server that is down has no role and no commit
    // index, so none of its entries is marked.
    let mut is_past_commit = false;
    for (line, entry) in lines.zip(entries) {
        let committed = server.role.is_none() || entry.index <= server.commit_index;
        if !committed && !is_past_commit {
            is_past_commit = true;
            text.push_str("  not known to be committed:\n");
        }
        let line = if is_past_commit { paint.paint(Color::Yellow, line) } else { line.clone() };
        text.push_str(&format!("{line}\n"));
    }
    text
}

/// Formats the line above a server's log: the range of the log, the commit index and the size on
/// disk. `base` is the index just before the log's first entry, if it is known.
fn log_heading(server: &ServerStatus, base: Option<Index>) -> String {
    let last = server.last_log.index;
    let mut text = match base {
        Some(base) => format!("{}: log {}..{last}", server.id, base.next()),
        None => format!("{}: log up to {last}", server.id),
    };
    match server.role {
        Some(_) => text.push_str(&format!(", committed up to {}", server.commit_index)),
        None => text.push_str("; it is down, and the commit index is not on its disk"),
    }

    let DiskUsage { log_bytes, snapshot, chunk_bytes } = server.sizes;
    if log_bytes > 0 {
        text.push_str(&format!("; {} on its disk", ByteSize(log_bytes)));
    }
    if snapshot.index > Index(0) {
        let chunks = ByteSize(chunk_bytes);
        text.push_str(&format!(", and a snapshot up to {} in {chunks} of chunks", snapshot.index));
    }
    text.push('\n');
    text
}

/// Formats several logs side by side. Entries that are not known to be committed are yellow, or
/// magenta where they conflict.
fn logs(after: Index, logs: &[(ServerStatus, Vec<LogLine>)], paint: Paint) -> String {
    let painted = |(kind, line): &(RowKind, String)| {
        let line = match kind {
            RowKind::Titles => paint.paint(Color::Bold, line),
            RowKind::Committed => line.clone(),
            RowKind::Uncommitted => paint.paint(Color::Yellow, line),
            RowKind::Conflict => paint.paint(Color::Magenta, line),
            RowKind::Note => paint.paint(Color::Grey, line),
        };
        line + "\n"
    };
    logs::table(after, logs).iter().map(painted).collect()
}

fn files(files: &[FileInfo], paint: Paint) -> String {
    if files.is_empty() {
        return "no files; `load PATH` stores one\n".to_owned();
    }
    let columns = [
        Column::left("uuid"),
        Column::right("size"),
        Column::right("revision"),
        Column::left("name"),
    ];
    let cells = |file: &FileInfo| {
        let size = ByteSize(file.size).to_string();
        let revision = file.revision.to_string();
        [file.uuid.to_string(), size, revision, file.name.to_string()]
    };
    let mut lines = table::lines(&columns, files.iter().map(cells));
    if let Some(titles) = lines.first_mut() {
        *titles = paint.paint(Color::Bold, &titles);
    }
    let bytes = files.iter().map(|file| file.size).sum();
    format!("{}\n{}, {}\n", lines.join("\n"), pluralize(files.len(), "file"), ByteSize(bytes))
}

fn events(events: &[Event], paint: Paint) -> String {
    if events.is_empty() {
        return "nothing has happened yet\n".to_owned();
    }
    events.iter().map(|it| event(it, paint) + "\n").collect()
}

/// Formats one event, without a newline.
pub(crate) fn event(event: &Event, paint: Paint) -> String {
    let color = match &event.kind {
        EventKind::OrderIssued(_) | EventKind::OrderRefused(_) => Color::Cyan,
        EventKind::Ended { .. }
        | EventKind::Failed { .. }
        | EventKind::RolledBack { .. }
        | EventKind::Salvaged { .. }
        | EventKind::Diverged { .. }
        | EventKind::Violated(_) => Color::Red,
        EventKind::Became { role: RoleKind::Leader, .. } => Color::Green,
        EventKind::Became { role: RoleKind::Candidate | RoleKind::PreCandidate, .. }
        | EventKind::HandingOver { .. }
        | EventKind::HandoverAborted { .. }
        | EventKind::Repaired { .. }
        | EventKind::Replaced { .. } => Color::Yellow,
        _ => Color::Grey,
    };
    let mut text = event.to_string();
    // The line about a new leader ends with a reason, as in `: a majority voted for it`. Leave the
    // reason out if a student wrote the Raft implementation, which may claim leadership without a
    // majority.
    if matches!(event.kind, EventKind::Became { role: RoleKind::Leader, .. })
        && has_student_servers()
    {
        text.truncate(text.rfind(": ").unwrap_or(text.len()));
    }
    paint.paint(color, escape_control(&text))
}

/// Wraps long lines at spaces. In a line with table columns, the continuation is aligned with the
/// last column.
pub(crate) fn wrapped(text: &str, width: usize) -> String {
    text.lines().map(|line| wrapped_line(line, width) + "\n").collect()
}

fn wrapped_line(line: &str, width: usize) -> String {
    // Two spaces separate table columns, so the last column begins after the last such pair. If it
    // begins in the right half of the screen, too little room is left, so indent by 4 instead.
    let column = line.rfind("  ").map_or(0, |at| at + 2);
    let indent = if column <= width / 2 { column } else { 4 };

    let mut text = String::new();
    let mut rest = line;
    let mut room = width;
    while rest.chars().count() > room {
        // Break at the last space that fits and is not part of the indentation. If there is none,
        // leave the wrapping to the terminal.
        let leading_blanks = rest.len() - rest.trim_start().len();
        let fitting = rest.char_indices().take(room + 1);
        let Some((at, _)) = fitting.filter(|(at, c)| *c == ' ' && *at > leading_blanks).last()
        else {
            break;
        };
        text.push_str(rest[..at].trim_end());
        text.push_str(&format!("\n{:indent$}", ""));
        rest = rest[at..].trim_start();
        room = width.saturating_sub(indent).max(1);
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use jangada_engine::Condition;
    use jangada_files::{ContentHash, FileName};
    use jangada_raft::{Position, ServerId, Term, Time};

    fn server() -> ServerStatus {
        let server = ServerStatus::example(2, RoleKind::Leader);
        let last_log = Position::new(Term(2), Index(10));
        ServerStatus { last_log, commit_index: Index(9), ..server }
    }

    fn entries(first: u64) -> Vec<LogLine> {
        let line = |index| LogLine {
            index: Index(index),
            term: Term(2),
            command: format!("append notes.txt +{index} B"),
        };
        (first..=10).map(line).collect()
    }

    #[test]
    fn log_marks_uncommitted_entries() {
        let text = log(&server(), &entries(8), Paint::PLAIN);
        let expected = "\
S2: log 1..10, committed up to 9
index  term  entry
  ... 7 before these
    8     2  append notes.txt +8 B
    9     2  append notes.txt +9 B
  not known to be committed:
   10     2  append notes.txt +10 B
";
        assert_eq!(text, expected);
    }

    #[test]
    fn shows_entries_left_after_compaction() {
        let mut server = server();
        if let Some(raft) = &mut server.raft {
            raft.log_base = Index(5);
        }
        let text = log(&server, &entries(8), Paint::PLAIN);
        assert!(text.starts_with("S2: log 6..10, committed up to 9\n"), "{text}");
        assert!(text.contains("  ... 2 before these\n"), "{text}");
        let text = log(&server, &entries(6), Paint::PLAIN);
        assert!(!text.contains("before these"), "{text}");
    }

    #[test]
    fn log_shows_disk_usage() {
        let mut server = server();
        let snapshot = Position::new(Term(2), Index(7));
        server.sizes = DiskUsage { log_bytes: 2048, snapshot, chunk_bytes: 3 << 20 };
        let text = log(&server, &entries(8), Paint::PLAIN);
        let disk = "; 2 KiB on its disk, and a snapshot up to 7 in 3 MiB of chunks\n";
        assert!(text.contains(disk), "{text}");
    }

    #[test]
    fn log_of_crashed_server_has_no_commit_index() {
        let down = server().down(Condition::Crashed);
        let text = log(&down, &entries(1), Paint::PLAIN);
        assert!(text.starts_with("S2: log up to 10; it is down"), "{text}");
        assert!(!text.contains("not known"), "{text}");
        let text = log(&down, &[], Paint::PLAIN);
        assert_eq!(text, "S2: the log is empty\n");
    }

    #[test]
    fn logs_color_uncommitted_and_conflicting_entries() {
        let of = |term, commit_index| {
            let last_log = Position::new(term, Index(1));
            let line = LogLine { index: Index(1), term, command: "no-op".to_owned() };
            (ServerStatus { last_log, commit_index, ..server() }, vec![line])
        };
        let old = of(Term(1), Index(0));
        let new = of(Term(2), Index(1));
        let expected = "\
\x1b[1mindex  S2  S2  entry\x1b[0m
    1      2   no-op
\x1b[35m    !  1?      no-op\x1b[0m
\x1b[90m! conflict, ? not known to be committed\x1b[0m
";
        assert_eq!(logs(Index(0), &[old.clone(), new], Paint::COLORED), expected);
        let alone = logs(Index(0), &[old], Paint::COLORED);
        assert!(alone.contains("\x1b[33m    1  1?  no-op\x1b[0m\n"), "{alone}");
    }

    #[test]
    fn renders_file_table() {
        let info = |name: &str, size| FileInfo {
            uuid: Uuid::from_u128(7),
            name: FileName::new(name).unwrap(),
            size,
            hash: ContentHash([0; 32]),
            revision: 3,
            index: 4,
        };
        let text = files(&[info("a b.txt", 5), info("large", 3 << 20)], Paint::PLAIN);
        let expected = "\
uuid                                   size  revision  name
00000000-0000-0000-0000-000000000007    5 B         3  a b.txt
00000000-0000-0000-0000-000000000007  3 MiB         3  large
2 files, 3.0 MiB
";
        assert_eq!(text, expected);
        assert!(files(&[], Paint::PLAIN).starts_with("no files"));
    }

    #[test]
    fn wrapped_lines_align_with_last_column() {
        let text = "  crash SERVERS  Ends servers at once: what is not synced is lost\nshort\n";
        let expected = "  crash SERVERS  Ends servers at
                 once: what is not
                 synced is lost
short
";
        assert_eq!(wrapped(text, 34), expected);
        assert_eq!(wrapped(text, 80), text);
        for (hard, width) in
            [("✓✓✓✓ ✓✓✓✓", 5), ("unbreakable", 3), ("      x", 2), ("", 0), ("a b", 0)]
        {
            let broken = wrapped(hard, width);
            let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
            assert_eq!(words(&broken), words(hard));
        }
        assert_eq!(wrapped("✓✓✓✓ ✓✓✓✓", 5), "✓✓✓✓\n✓✓✓✓\n");
    }

    #[test]
    fn events_are_colored_by_kind() {
        let server = ServerId(1);
        let crashed = Event {
            at: Time::from_nanos(1_234_567_890),
            kind: EventKind::Ended { server, orderly: false },
        };
        assert_eq!(
            events(std::slice::from_ref(&crashed), Paint::PLAIN),
            "   1.234 s  S1 crashed\n"
        );
        let colored = "\x1b[31m   1.234 s  S1 crashed\x1b[0m";
        assert_eq!(event(&crashed, Paint::COLORED), colored);
        assert_eq!(events(&[], Paint::PLAIN), "nothing has happened yet\n");
    }
}
