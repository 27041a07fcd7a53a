//! Tests that the lines of a trace are parsed as they were printed.

use std::fmt::Debug;
use std::sync::Arc;

use jangada_raft::internal::prelude::*;
use jangada_raft::{
    ChunkId, Configuration, HandoverReason, Index, Message, Position, RoleChangeReason, RoleKind,
    ServerId, Term,
};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::Union;

use super::field::{Field, role_change_reasons};
use super::*;

const MESSAGES: &[&str] = &[
    "RequestVote term=2 last=7@1",
    "RequestVote term=2 last=7@1 forced",
    "RequestVote term=2 last=7@1 handed over in round=9",
    "RequestPreVote term=2 last=0@0",
    "RequestVoteReply term=2 granted",
    "RequestVoteReply term=2 granted early",
    "RequestPreVoteReply term=2 refused: stale term",
    "RequestPreVoteReply term=2 refused: S3 leads",
    "RequestVoteReply term=2 refused: voted for S3",
    "RequestVoteReply term=2 refused: candidate's log is behind",
    "RequestVoteReply term=2 refused: a leader may still rely on it",
    "RequestVoteReply term=2 refused: recovering: its earlier votes are unknown",
    "AppendEntries term=2 prev=7@1 commit=5 round=9",
    "AppendEntries term=2 prev=7@1 entries=8..11 commit=5 round=9",
    "AppendEntriesReply term=2 matched=11 round=9",
    "AppendEntriesReply term=2 rejected=7 hint=4@1 round=9 recovering",
    "ReadIndex term=2 read=3",
    "ReadIndex term=2 read=3 lease",
    "ReadIndexReply term=2 read=3 index=11",
    "ReadIndexReply term=2 read=3 refused",
    "InstallSnapshot term=2 last=7@1 round=9",
    "InstallSnapshot term=2 last=7@1 list=4 round=9",
    "InstallSnapshotReply term=2 last=7@1 has=5/5 round=9",
    "InstallSnapshotReply term=2 last=7@1 wants chunk=0a1b2c3d has=1/5 round=9 recovering",
    "TimeoutNow term=2 last=7@1 round=9",
    "Rejoin term=2 life=6",
    "RejoinReply term=2 life=6 entry=12@2",
];

const CONFIGURATIONS: &[&str] =
    &["", "voters S1", "voters S1 S2 S3 from S1 S2 learners S7 to S1 priority S2 9 priority S3 0"];

/// Texts of users that look like something else.
const LOOKALIKES: &[&str] = &[
    "S1 crashed",
    "0.000000 S1 crashed",
    "log_matching is violated: see the log",
    "rule 7 is violated: see the log",
    "is violated: no",
    "order refused: no",
    "S2 <- S1 #1",
    "",
];

/// The values of a field that a line shows in full.
pub(super) trait Sample: Sized {
    fn sample() -> BoxedStrategy<Self>;
}

macro_rules! samples {
    ($($type:ty: $strategy:expr,)*) => {
        $(impl Sample for $type {
            fn sample() -> BoxedStrategy<Self> {
                $strategy.boxed()
            }
        })*
    };
}

samples! {
    u64: any::<u64>(),
    Index: any::<u64>().prop_map(Index),
    Term: any::<u64>().prop_map(Term),
    ServerId: (1..100u64).prop_map(ServerId),
    Position: (Term::sample(), Index::sample()).prop_map(|(term, at)| Position::new(term, at)),
    String: prop_oneof![r"[^\n\r\x00]{0,20}", select(LOOKALIKES).prop_map(str::to_owned)],
    ChunkId: "[0-9a-f]{8}".prop_map(|digits| ChunkId::parse(&digits).unwrap()),
    RoleKind: one_of(&["follower", "pre-candidate", "candidate", "leader"]),
    HandoverReason: one_of(&["on request", "no voter any more", "its disk has stalled"]),
    RoleChangeReason: ServerId::sample()
        .prop_flat_map(|server| select(role_change_reasons(server).collect::<Vec<_>>())),
    Message: one_of(MESSAGES),
    Arc<Configuration>: one_of(CONFIGURATIONS),
}

fn one_of<T: Field + Debug>(texts: &'static [&str]) -> impl Strategy<Value = T> {
    select(texts).prop_map(|text| T::parse(text).expect(text))
}

fn events() -> impl Strategy<Value = TraceEvent> {
    (any::<u64>(), Union::new(TraceKind::samples())).prop_map(|(at, mut kind)| {
        match &mut kind {
            TraceKind::Violated { property, .. } => *property = "log_matching".to_owned(),
            TraceKind::Note { text } => text.insert_str(0, "a note: "),
            _ => {}
        }
        TraceEvent::new(Time::from_nanos(at), kind)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn an_event_is_parsed_from_its_line(event in events()) {
        prop_assert_eq!(event.to_string().parse(), Ok(event));
    }

    #[test]
    fn an_event_is_parsed_from_its_json(event in events()) {
        let json = serde_json::to_string(&event).unwrap();
        prop_assert_eq!(serde_json::from_str::<TraceEvent>(&json).unwrap(), event);
    }

    #[test]
    fn a_corrupted_line_is_printed_as_it_was(
        event in events(),
        place: prop::sample::Index,
        corruption in "[ 0-9S@.=+é]{0,2}",
    ) {
        let mut text: Vec<String> = event.kind.to_string().chars().map(String::from).collect();
        *place.get_mut(&mut text) = corruption;
        let line = format!("1.000000 {}", text.concat());
        prop_assert_eq!(line.parse::<TraceEvent>().unwrap().to_string(), line);
    }
}

#[test]
fn every_form_of_message_and_configuration_is_parsed() {
    for text in MESSAGES {
        assert_eq!(Message::parse(text).expect(text).to_string(), *text);
    }
    for text in CONFIGURATIONS {
        assert_eq!(Configuration::parse(text).expect(text).to_string(), *text);
    }
}

#[test]
fn json_is_one_object_with_the_kind() {
    let event: TraceEvent = "0.253000 S2 <- S1 #7".parse().unwrap();
    let json = r#"{"at":253000000,"kind":"delivered","to":2,"from":1,"number":7}"#;
    assert_eq!(serde_json::to_string(&event).unwrap(), json);
}

#[test]
fn text_of_users_stays_text() {
    let applied = |command: &str| {
        let server = ServerId(1);
        let index = Index(2);
        let command = command.to_owned();
        TraceEvent::new(Time::default(), TraceKind::Applied { server, index, command })
    };
    for text in LOOKALIKES {
        let line = applied(&format!("x\0\r\n{text}")).to_string();
        assert_eq!(line.parse(), Ok(applied(&format!("x\\0\\r\\n{text}"))));
        let quote = TraceKind::parse(&format!("scenario {text}"));
        assert_eq!(quote, TraceKind::Scenario { text: (*text).to_owned() });
        let unknown = format!("S1 hummed {text}");
        assert_eq!(TraceKind::parse(&unknown), TraceKind::Note { text: unknown });
    }
}

#[test]
fn a_line_begins_with_its_time() {
    for bad in ["", "S1 started", "1.5 S1 started", "1.000000", "1.000000 a\n2.000000 b"] {
        let error = bad.parse::<TraceEvent>().expect_err(bad).to_string();
        assert!(error.starts_with(&format!("{bad:?} is not a line of a trace")), "{error}");
    }
}
