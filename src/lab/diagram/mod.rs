//! This module draws a sequence diagram of a run from its trace, as an SVG image.
//!
//! Servers are columns, and time runs downwards. Related messages with the same timestamp share one
//! label, such as all messages of a broadcast, or all replies to it. Within a timestamp, rows are
//! in the order of cause and effect. The time between timestamps is not to scale: pauses, redundant
//! heartbeats and repeatedly failing pre-votes are folded into a single row with their duration and
//! count.
//!
//! Drawing has four stages, each in a module of its own:
//!
//! 1. `trace` parses the lines of the trace.
//! 2. `timeline` groups the events by timestamp, and folds the redundant ones.
//! 3. `layout` computes the position of every element.
//! 4. `svg` writes the image.

mod layout;
mod svg;
mod timeline;
mod trace;

use std::io::{self, BufRead};
use std::time::Duration;

pub(crate) use trace::TraceLines;

use jangada_raft::ServerId;

/// The part of a trace to draw.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct View {
    /// The text above the diagram.
    pub title: String,
    /// Omits everything before this time of the run.
    pub from: Duration,
    /// Omits everything after this time.
    pub to: Option<Duration>,
    /// Draws only these servers and the messages between them; all of them if empty.
    pub servers: Vec<ServerId>,
}

/// A finished sequence diagram.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Diagram {
    /// The diagram as an SVG image with an opaque background.
    pub svg: String,
    /// The time at which the diagram was cut off for being too long. `None` if it shows the whole
    /// view.
    pub cut: Option<Duration>,
}

/// Draws a trace written by `jangada run --trace`. Draws at most 200,000 lines, and cuts the image
/// at a height of about 15,000 pixels.
///
/// # Errors
/// If the input is not a trace, or the view contains nothing to draw.
pub fn draw(trace: impl BufRead, view: &View) -> io::Result<Diagram> {
    let timeline = timeline::Timeline::read(trace, view)?;
    let scene = layout::lay_out(&timeline, view);
    Ok(Diagram { svg: svg::write(&scene), cut: scene.cut })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Every kind of line. They share a timestamp, so that they may appear in any order.
    const LINES: &[&str] = &[
        "S1 started",
        "S2 started",
        "S3 started",
        "S1 is pre-candidate (term 0): heard no leader for an election timeout",
        "S1 -> S2 #1 RequestPreVote term=1 last=0@0",
        "S2 <- S1 #1",
        "S1 -> S3 #2 RequestPreVote term=1 last=0@0",
        "S1 -x S3 #2 the link is cut",
        "S2 -> S1 #3 RequestPreVoteReply term=1 granted",
        "S1 <- S2 #3",
        "S1 is leader (term 1): a majority voted for it",
        "S1 -> S2 #4 AppendEntries term=1 prev=0@0 entries=1..1 commit=0 round=1",
        "S2 <- S1 #4",
        "S2 <- S1 #4",
        "S2 follows S1 (term 1): heard from the leader",
        "S2 -> S1 #5 AppendEntriesReply term=1 matched=1 round=1",
        "S1 <- S2 #5",
        "S1 commit_index 1",
        "S1 applied 1: create <a> & \"b\" 'c' \u{1}",
        "S3 -> S1 #6 ReadIndex term=1 read=5",
        "S3 paused",
        "S3 resumed",
        "S2 crashed",
        "S3 failed: damage at byte 12",
        "S2 truncated 12 bytes",
        "order: partition 1,2 | 3",
        "order refused: S2 is down",
        "log_matching is violated: told in a text that has a good many words and is broken",
        "anything",
    ];

    fn drawn(trace: &str, view: &View) -> String {
        draw(trace.as_bytes(), view).unwrap_or_else(|error| panic!("{error}")).svg
    }

    /// Checks that all tags are closed in the right order, and that every `&` begins an entity.
    fn assert_well_formed(svg: &str) {
        let mut open = Vec::new();
        for tag in svg.split('<').skip(1) {
            let (tag, text) = tag.split_once('>').expect("a tag ends");
            assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
            let entities = ["amp;", "lt;", "gt;", "quot;"];
            let ends = |part: &str| entities.iter().any(|entity| part.starts_with(entity));
            assert!(text.split('&').skip(1).all(ends), "{text}");
            let name = tag.split([' ', '/']).find(|part| !part.is_empty());
            match (tag.starts_with('/'), tag.ends_with('/')) {
                (true, _) => assert_eq!(open.pop(), name),
                (_, true) => {}
                _ => open.push(name.expect("a tag has a name")),
            }
        }
        assert!(open.is_empty(), "{open:?}");
    }

    fn at_one_moment(lines: impl IntoIterator<Item = &'static str>) -> String {
        lines.into_iter().map(|line| format!("1.500000 {line}\n")).collect()
    }

    #[test]
    fn every_kind_of_line_is_drawn() {
        let view = View { title: "a <b> & \u{202e}c".into(), ..View::default() };
        let svg = drawn(&at_one_moment(LINES.iter().copied()), &view);
        assert_well_formed(&svg);
        for expected in [
            "a &lt;b&gt; &amp; \u{fffd}c",
            "leader, term 1",
            "pre-candidate",
            "RequestPreVote, term 1",
            "(lost: the link is cut)",
            "AppendEntries 1, commit 0",
            "1 create &lt;a&gt; &amp; &quot;b&quot; &#",
            "S1: a majority voted for it",
            "fill:#2563c9\">term 1<",
            "S1: commit_index 1",
            "crashed",
            "paused",
            "resumed",
            "S3: damage at byte 12",
            "S2 truncated 12 bytes",
            "partition 1,2 | 3",
            "order refused: S2 is down",
            "log_matching is violated: told",
            "ReadIndex",
            ">1.500<",
        ] {
            let expected = expected.trim_end_matches("&#");
            assert!(svg.contains(expected), "{expected} in {svg}");
        }
    }

    #[test]
    fn text_of_users_is_no_alarm() {
        let alarms = |line| {
            let svg = drawn(&at_one_moment(["S1 started", line]), &View::default());
            svg.matches("<text class=\"alarm").count()
        };
        for line in [
            "scenario 4 append a.txt \"rule 7 is violated: see the log\"",
            "scenario file state_hash is violated: a.jangada",
            "S1 applied 2: create state_hash is violated: a",
            "S1 truncated what is violated: a",
        ] {
            assert_eq!(alarms(line), 0, "{line}");
        }
        assert_eq!(alarms("state_hash is violated: a"), 1);
    }

    #[test]
    fn idle_heartbeats_are_folded() {
        let mut trace = String::from("0.000000 S1 is leader (term 1): a majority voted for it\n");
        for round in 1..=20 {
            let at = format!("{}.{:06}", round / 20, round % 20 * 50_000);
            let commit = u64::from(round > 10);
            trace.push_str(&format!(
                "{at} S1 -> S2 #{round} AppendEntries term=1 prev=1@1 commit={commit} \
                 round={round}\n{at} S2 <- S1 #{round}\n"
            ));
        }
        let svg = drawn(&trace, &View::default());
        assert_eq!(svg.matches("heartbeat ×9<").count(), 2, "{svg}");
        assert_eq!(svg.matches("AppendEntries, commit").count(), 2, "the first of each kind");
    }

    #[test]
    fn repeated_failed_pre_votes_are_folded() {
        let mut trace = String::new();
        for attempt in 1..=5 {
            trace.push_str(&format!(
                "{attempt}.000000 S1 is pre-candidate (term 3): heard no leader for an election \
                 timeout\n\
                 {attempt}.000000 S1 -> S2 #{attempt} RequestPreVote term=4 last=1@1\n\
                 {attempt}.000000 S1 -x S2 #{attempt} the server is down\n"
            ));
        }
        let svg = drawn(&trace, &View::default());
        // The first one, and the last one, whose outcome is still open.
        assert_eq!(svg.matches(">pre-candidate<").count(), 2);
        assert_eq!(svg.matches(">pre-vote ×3, no majority<").count(), 1);
    }

    #[test]
    fn retried_command_is_drawn_in_full() {
        let trace = "0.000000 S1 applied 6: append logbook.txt +29 B, already answered\n";
        let svg = drawn(trace, &View::default());
        assert!(svg.contains(">6 append logbook.txt +29 B,<"), "{svg}");
        assert!(svg.contains("already answered<"), "{svg}");
    }

    #[test]
    fn a_broadcast_and_its_answers_have_two_labels() {
        let mut trace = String::new();
        for to in 2..=5 {
            trace.push_str(&format!("1.000000 S1 -> S{to} #{to} RequestVote term=1 last=0@0\n"));
            trace.push_str(&format!("1.000000 S{to} <- S1 #{to}\n"));
        }
        for from in 2..=5 {
            let number = from + 10;
            trace.push_str(&format!(
                "1.000000 S{from} is follower (term 1): S1 has a higher term\n"
            ));
            trace.push_str(&format!(
                "1.000000 S{from} -> S1 #{number} RequestVoteReply term=1 granted\n"
            ));
            trace.push_str(&format!("1.000000 S1 <- S{from} #{number}\n"));
        }
        let svg = drawn(&trace, &View::default());
        assert_eq!(svg.matches(">RequestVote, term 1<").count(), 1);
        assert_eq!(svg.matches(">vote granted<").count(), 1);
        assert_eq!(svg.matches(" → ").count(), 8, "each message has its arrow");
    }

    #[test]
    fn a_view_shows_a_part() {
        let trace = "0.000000 S1 started\n0.000000 S2 started\n\
                     1.000000 S1 is leader (term 7): a majority voted for it\n\
                     2.000000 order: crash 1\n3.000000 S1 crashed\n";
        let part = |from: u64, to: Option<u64>, servers: &[u64]| {
            let servers = servers.iter().copied().map(ServerId).collect();
            let from = Duration::from_secs(from);
            let to = to.map(Duration::from_secs);
            draw(trace.as_bytes(), &View { from, to, servers, title: String::new() })
        };
        let svg = part(2, Some(2), &[]).unwrap().svg;
        assert!(svg.contains(">crash 1<") && !svg.contains(">crashed<"), "{svg}");
        // The leader's lifeline begins at the top edge.
        assert!(svg.contains("rx=\"2\" fill=\"#92620a\""), "{svg}");
        assert!(!part(0, None, &[2]).unwrap().svg.contains("leader, term 7"));
        let message = |view: io::Result<Diagram>| view.unwrap_err().to_string();
        assert!(message(part(9, None, &[])).ends_with("the trace ends at 3.000 s"));
        assert!(message(part(0, None, &[3])).contains("there is no S3"));
        let empty = draw(&b""[..], &View::default());
        assert!(message(empty).ends_with("the trace is empty"));
    }

    #[test]
    fn long_diagrams_are_cut() {
        let line = |at: u64| format!("{}.{:06} order: crash {at}\n", at / 100, at % 100 * 10_000);
        let trace: String = (0..3000).map(line).collect();
        let diagram = draw(trace.as_bytes(), &View::default()).unwrap();
        let cut = diagram.cut.expect("it is too long");
        assert!(cut > Duration::from_secs(1) && cut < Duration::from_secs(29), "{cut:?}");
        assert!(diagram.svg.contains("cut here, at "));
        let from = View { from: Duration::from_secs(28), ..View::default() };
        assert_eq!(draw(trace.as_bytes(), &from).unwrap().cut, None);
        // All of them with the same timestamp.
        let trace = at_one_moment(LINES.iter().copied().cycle().take(100_000));
        let diagram = draw(trace.as_bytes(), &View::default()).unwrap();
        assert!(diagram.cut.is_some() && diagram.svg.len() < 2_000_000, "{}", diagram.svg.len());
    }

    proptest! {
        #[test]
        fn no_order_of_lines_makes_it_panic(
            lines in proptest::collection::vec(proptest::sample::select(LINES), 1..60),
            servers in proptest::collection::vec(1..4u64, 0..2),
        ) {
            let servers = servers.into_iter().map(ServerId).collect();
            let view = View { servers, ..View::default() };
            if let Ok(diagram) = draw(at_one_moment(lines).as_bytes(), &view) {
                assert_well_formed(&diagram.svg);
            }
        }

        #[test]
        fn no_text_makes_it_panic(
            text in "([0-9]\\.[0-9]{6} [S1-3 a-z#<>x-]{0,20}\n){0,5}\\PC{0,20}",
        ) {
            let _ = draw(text.as_bytes(), &View::default());
        }
    }
}
