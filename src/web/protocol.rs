//! The laboratory page talks to its back end, an [`Engine`], in JSON. This module defines the
//! requests and the responses. `page/protocol.d.ts` documents each field.
//!
//! Most responses carry a *frame*, which is everything that the page draws for one moment. The page
//! narrates a run in *happenings*, which are single sentences. A *talk* is a scenario whose
//! comments the page presents as slides. The *tape* is the timeline at the bottom of the page.
//! Durations are given in milliseconds.

use std::time::Duration;

use jangada_console::internal::{LineKind, Transcript};
use jangada_engine::internal::has_student_servers;
use jangada_raft::{Index, ServerId, Term, Time};
use serde::{Deserialize, Serialize, Serializer};

use crate::figures::{Rule, rules};

/// A back end of the page: a sandbox, a real cluster or a recording.
pub(crate) trait Engine {
    /// Answers a request. An error is a message that the page shows to its user.
    fn answer(&mut self, request: Request) -> Result<Answer, String>;

    /// Answers a request in JSON.
    fn answer_json(&mut self, request: &[u8]) -> String {
        let request = serde_json::from_slice(request)
            .map_err(|error| format!("the page sent an invalid request: {error}; reload the page"));
        request.and_then(|request| self.answer(request)).unwrap_or_else(Answer::error).json()
    }
}

/// A point in time. In JSON, it is the number of milliseconds since the start of the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Deserialize)]
#[serde(from = "f64")]
pub(crate) struct Moment(pub(crate) Time);

impl From<f64> for Moment {
    /// Rounds to microseconds, the resolution of traces. A value out of range is clamped.
    fn from(milliseconds: f64) -> Self {
        Self(Time::from_nanos(((milliseconds * 1e3).round() as u64).saturating_mul(1000)))
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(milliseconds(self.0.since(Time::default())))
    }
}

pub(crate) fn milliseconds(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

/// A request from the page.
#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(crate) enum Request {
    /// Asks what the engine is and what it offers. This is the page's first request.
    Hello,
    /// Begins a new run.
    Open(Open),
    /// Executes a console line. Time passes until the line is done, unless `wait` is `false`.
    /// `columns` is the width for tables.
    Run { line: String, wait: Option<bool>, columns: Option<usize> },
    /// Jumps to a moment in the past or the future.
    Goto { at: Moment },
    /// Like `Goto`, but the response includes the output and the happenings on the way.
    Play { to: Moment },
    /// Moves to the next arrival of a message or notable happening, or with `back` to the previous
    /// one.
    Step {
        by: Stride,
        #[serde(default)]
        back: bool,
    },
    /// Moves to a slide of a talk, also called a *stop*. `stop` is the slide's index. The move goes
    /// to the end of the slide if `end` is set, and otherwise to its beginning.
    Stop {
        stop: usize,
        #[serde(default)]
        end: bool,
    },
    /// Adds a teacher's lesson.
    AddLesson(LessonFile),
    /// Restores a student's prediction or solution for the current lesson from their saved `work`.
    Recall { work: String },
    /// Asks for the present frame and the tape.
    Frame,
    /// Asks a `why` question.
    Why { question: String },
    /// Asks for the whole run as a scenario.
    Script,
    /// Asks for the files that one server has applied.
    Files { server: ServerId },
    /// Asks for the completions of the last word of `line`.
    Complete { line: String },
    /// Asks for the help on a topic, or for the overview.
    Help { topic: Option<String> },
}

/// A request to begin a new run, from a scenario's text, an example, a lesson or a seed.
#[derive(Debug, Deserialize)]
pub(crate) struct Open {
    pub(crate) text: Option<String>,
    pub(crate) example: Option<String>,
    pub(crate) lesson: Option<String>,
    pub(crate) seed: Option<u64>,
    pub(crate) at: Option<Moment>,
}

/// A lesson that a teacher has added to the built-in course.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LessonFile {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// A lesson in the page's menu. For a teacher's lesson, `file` is the text of its file, and `exam`
/// is that text without the solution. Both are `None` for a built-in lesson.
#[derive(Serialize)]
pub(crate) struct ListedLesson {
    #[serde(flatten)]
    pub(crate) lesson: jangada_lab::internal::lesson::Lesson,
    pub(crate) file: Option<String>,
    pub(crate) exam: Option<String>,
}

/// How far a step goes: to the next arrival of a message, or to the next notable happening.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stride {
    Message,
    Event,
}

/// The response to a request.
#[derive(Default, Serialize)]
pub(crate) struct Answer {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    pub(crate) output: Vec<Output>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) frame: Option<Frame>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tape: Option<Tape>,
    pub(crate) happenings: Vec<Happening>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) why: Option<Why>,
    #[serde(flatten)]
    pub(crate) asked: Option<Asked>,
}

/// The data that a request has asked for, in a response that has no frame.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Asked {
    Hello(Hello),
    Script(Script),
    Files(Files),
    Completion { start: usize, candidates: Vec<String> },
    Help(String),
}

impl Answer {
    pub(crate) fn error(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }

    pub(crate) fn help(topic: Option<&str>) -> Result<Self, String> {
        Ok(Asked::Help(Self::help_text(topic)?).into())
    }

    /// Returns the console's help on `topic`, or its overview if there is no topic.
    pub(crate) fn help_text(topic: Option<&str>) -> Result<String, String> {
        match topic {
            Some(topic) => jangada_script::internal::help_for(topic),
            None => Ok(jangada_script::internal::help()),
        }
    }

    pub(crate) fn json(&self) -> String {
        serde_json::to_string(self).expect("invariant: an answer has only strings as keys")
    }
}

impl From<Asked> for Answer {
    fn from(asked: Asked) -> Self {
        Self { asked: Some(asked), ..Self::default() }
    }
}

/// Text that the console would have printed.
#[derive(Serialize)]
pub(crate) struct Output {
    kind: &'static str,
    text: String,
}

impl Output {
    /// Removes and returns the text that `transcript` has collected.
    pub(crate) fn take(transcript: &Transcript) -> Vec<Self> {
        let name_of = |kind| match kind {
            LineKind::Result => "result",
            LineKind::Notice => "notice",
            LineKind::Step => "step",
            LineKind::Error => "error",
        };
        transcript
            .take()
            .into_iter()
            .map(|(kind, text)| Self { kind: name_of(kind), text })
            .collect()
    }
}

/// The response to the page's first request: what the engine is, and what it offers.
#[derive(Serialize)]
pub(crate) struct Hello {
    pub(crate) engine: &'static str,
    pub(crate) version: &'static str,
    /// What was given to `jangada web`: a file, a URL or directories.
    pub(crate) subject: Option<String>,
    pub(crate) examples: Vec<Example>,
    pub(crate) talks: Vec<Example>,
    pub(crate) lessons: Vec<ListedLesson>,
    pub(crate) rules: &'static [Rule],
    pub(crate) limits: Limits,
    /// Whether the servers run a student's program.
    pub(crate) exercise: bool,
}

impl Hello {
    pub(crate) fn new(engine: &'static str, subject: Option<String>) -> Self {
        let exercise = has_student_servers();
        Self {
            engine,
            version: env!("CARGO_PKG_VERSION"),
            subject,
            examples: Vec::new(),
            talks: Vec::new(),
            lessons: Vec::new(),
            rules: rules(exercise),
            limits: Limits::DEFAULT,
            exercise,
        }
    }
}

/// A scenario or a talk in the page's menu.
#[derive(Serialize)]
pub(crate) struct Example {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
}

/// The resource limits of a run on the page.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Limits {
    /// The maximum size of the scenario, in bytes.
    pub(crate) script_bytes: usize,
    /// The maximum length of the run in virtual time, in milliseconds.
    pub(crate) time: u64,
    /// The maximum number of lines in the trace. This limits the memory of a run, and the time that
    /// rewinding takes.
    #[serde(skip)]
    pub(crate) lines: u64,
    /// The wall-clock time that one request may take.
    #[serde(skip)]
    pub(crate) timeout: Duration,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        script_bytes: 256 << 10,
        time: 10 * 60 * 1000,
        lines: 500_000,
        timeout: Duration::from_secs(30),
    };

    /// Returns the latest virtual time that a run may reach.
    pub(crate) fn end(&self) -> Time {
        Time::default() + Duration::from_millis(self.time)
    }
}

/// Everything that the page draws for one moment.
#[derive(Default, Serialize)]
pub(crate) struct Frame {
    pub(crate) now: Moment,
    /// The end of the tape.
    pub(crate) end: Moment,
    /// The number of lines in the trace so far, and their hash. Equal runs have equal fingerprints.
    pub(crate) fingerprint: Option<String>,
    /// How many of the tape's `orders`, which are the lines of the scenario, have begun.
    pub(crate) begun: usize,
    /// Whether the last order that has begun is still running.
    pub(crate) busy: bool,
    pub(crate) servers: Vec<Server>,
    pub(crate) leader: Option<ServerId>,
    pub(crate) members: Members,
    pub(crate) links: Vec<Link>,
    /// The orders in force that apply to future messages, such as `drop every entries`.
    pub(crate) interceptions: Vec<String>,
    pub(crate) messages: Vec<Message>,
    pub(crate) calls: Vec<Call>,
    pub(crate) locks: Vec<Lock>,
    /// The latest happening.
    pub(crate) latest: Option<Happening>,
    /// The latest notable happening.
    pub(crate) headline: Option<Happening>,
    /// An indicator for each safety property.
    pub(crate) lamps: Vec<Lamp>,
    pub(crate) questions: Vec<Question>,
    pub(crate) lesson: Option<Attempt>,
    pub(crate) printed: Vec<Printed>,
}

/// The cluster's configuration. During joint consensus, `old` has the outgoing voters.
#[derive(Default, Serialize)]
pub(crate) struct Members {
    pub(crate) voters: Vec<ServerId>,
    pub(crate) old: Option<Vec<ServerId>>,
    pub(crate) learners: Vec<ServerId>,
}

/// One server in a frame.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Server {
    pub(crate) id: ServerId,
    pub(crate) condition: &'static str,
    pub(crate) role: Option<&'static str>,
    /// Whether the server believes that it leads, while another server leads a later term.
    pub(crate) stale: bool,
    pub(crate) membership: &'static str,
    pub(crate) term: Term,
    pub(crate) voted_for: Option<ServerId>,
    pub(crate) follows: Option<ServerId>,
    pub(crate) votes: Option<Votes>,
    pub(crate) timer: Option<Timer>,
    pub(crate) speed: &'static str,
    pub(crate) latency: f64,
    /// The faults that affect the server, such as a full disk.
    pub(crate) notes: Vec<String>,
    pub(crate) log: Log,
    pub(crate) peers: Vec<Peer>,
}

/// The replies that a candidate has received, including its own vote.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Votes {
    pub(crate) granted: Vec<ServerId>,
    pub(crate) refused: Vec<ServerId>,
}

/// A server's election or heartbeat timer.
#[derive(Serialize)]
pub(crate) struct Timer {
    pub(crate) kind: &'static str,
    pub(crate) due: Moment,
    /// The longest time that the timer can run, which the page draws as a full ring.
    pub(crate) longest: f64,
}

/// A leader's view of a follower.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Peer {
    pub(crate) id: ServerId,
    pub(crate) next_index: Index,
    pub(crate) match_index: Index,
    pub(crate) alive: bool,
    /// Whether the leader is sending this follower a snapshot.
    pub(crate) snapshot: bool,
}

/// A server's log.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Log {
    /// The entries up to this index have been compacted.
    pub(crate) base: Index,
    /// The last index that the snapshot covers.
    pub(crate) snapshot: Index,
    /// The entries after this index are only in memory.
    pub(crate) durable: Index,
    pub(crate) commit: Index,
    pub(crate) applied: Index,
    pub(crate) last: Index,
    pub(crate) last_term: Term,
    pub(crate) entries: Vec<Entry>,
    pub(crate) overwritten: Vec<Overwritten>,
}

#[derive(Serialize)]
pub(crate) struct Entry {
    pub(crate) index: Index,
    pub(crate) term: Term,
    pub(crate) kind: &'static str,
    pub(crate) text: String,
}

/// An entry that a server has lost from its log, and when.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Overwritten {
    pub(crate) index: Index,
    pub(crate) term: Term,
    pub(crate) at: Moment,
}

/// The network conditions from one server to another.
#[derive(Serialize)]
pub(crate) struct Link {
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) cut: bool,
    pub(crate) latency: f64,
    pub(crate) jitter: f64,
    pub(crate) loss: f64,
    pub(crate) duplicate: f64,
    pub(crate) reorder: f64,
}

/// A message between servers that is in flight, or has just arrived or been lost.
#[derive(Serialize)]
pub(crate) struct Message {
    pub(crate) number: u64,
    pub(crate) from: ServerId,
    pub(crate) to: ServerId,
    pub(crate) kind: &'static str,
    pub(crate) reply: bool,
    /// For a reply, whether it reports success.
    pub(crate) ok: Option<bool>,
    pub(crate) term: Term,
    pub(crate) entries: u64,
    pub(crate) text: String,
    pub(crate) fields: Vec<(&'static str, String)>,
    pub(crate) state: &'static str,
    pub(crate) sent: Moment,
    /// When the message will arrive, has arrived or was lost, if that is known.
    pub(crate) due: Option<Moment>,
    /// For a lost message, why it was lost.
    pub(crate) why: Option<String>,
}

/// A client's file command, and its outcome.
#[derive(Serialize)]
pub(crate) struct Call {
    pub(crate) id: u64,
    pub(crate) line: String,
    pub(crate) server: Option<ServerId>,
    pub(crate) began: Moment,
    pub(crate) ended: Option<Moment>,
    pub(crate) outcome: &'static str,
    pub(crate) text: String,
}

/// A lock, and the clients that have asked for it.
#[derive(Serialize)]
pub(crate) struct Lock {
    pub(crate) name: String,
    /// The holder's fencing token according to the servers, or `None` if the lock is free.
    pub(crate) token: Option<u64>,
    pub(crate) claims: Vec<Claim>,
}

/// A client that has asked for a lock, and what that client believes.
#[derive(Serialize)]
pub(crate) struct Claim {
    pub(crate) holder: String,
    /// `waits`, `holds` or `lost`. The belief of a stalled client may be wrong.
    pub(crate) belief: &'static str,
    pub(crate) stalled: bool,
    pub(crate) token: Option<u64>,
    pub(crate) ttl: f64,
    /// The earliest moment at which the lock with this `token` can expire.
    pub(crate) expiry: Moment,
}

/// One sentence of the narration. Routine events, such as heartbeats, are not `notable`.
#[derive(Clone, Serialize)]
pub(crate) struct Happening {
    pub(crate) at: Moment,
    pub(crate) server: Option<ServerId>,
    pub(crate) text: String,
    pub(crate) notable: bool,
    /// The ID of the Raft rule that the server has followed.
    pub(crate) rule: Option<&'static str>,
    pub(crate) transition: Option<Transition>,
}

/// A change of role, which the page shows as an arrow in the state diagram.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Transition {
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
}

/// The indicator of one safety property.
#[derive(Serialize)]
pub(crate) struct Lamp {
    pub(crate) id: &'static str,
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
    pub(crate) violation: Option<Dated>,
}

/// A text with the moment that it refers to.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct Dated {
    pub(crate) at: Moment,
    pub(crate) text: String,
}

/// A line of debug output from a student's program.
#[derive(Serialize)]
pub(crate) struct Printed {
    pub(crate) at: Moment,
    pub(crate) server: ServerId,
    pub(crate) text: String,
}

/// A `why` question that the page can offer.
#[derive(Serialize)]
pub(crate) struct Question {
    pub(crate) line: String,
    pub(crate) about: &'static str,
    pub(crate) server: Option<ServerId>,
    pub(crate) index: Option<Index>,
}

/// The timeline at the bottom of the page.
#[derive(Clone, PartialEq, Default, Serialize)]
pub(crate) struct Tape {
    pub(crate) title: Option<String>,
    pub(crate) terms: Vec<TermSpan>,
    pub(crate) orders: Vec<Order>,
    pub(crate) marks: Vec<Mark>,
    pub(crate) captions: Vec<Caption>,
}

/// A term on the tape. It lasts until the next term begins.
#[derive(Clone, Copy, PartialEq, Serialize)]
pub(crate) struct TermSpan {
    pub(crate) term: Term,
    pub(crate) from: Moment,
    pub(crate) leader: Option<ServerId>,
    pub(crate) elected: Option<Moment>,
}

/// A line of the scenario on the tape. `acts` is false for lines such as `wait` and `expect`, which
/// do not act on the cluster. `at` is `None` if the run never reaches the line.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct Order {
    pub(crate) at: Option<Moment>,
    pub(crate) line: String,
    pub(crate) acts: bool,
    pub(crate) typed: bool,
}

/// An event on the tape: a server goes down or comes up, a lock expires, or a property is violated.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct Mark {
    pub(crate) at: Moment,
    pub(crate) kind: &'static str,
    pub(crate) server: Option<ServerId>,
    pub(crate) text: String,
}

/// One slide of a talk: a comment in the scenario, and the time that the lines below it take.
#[derive(Clone, PartialEq, Default, Serialize)]
pub(crate) struct Caption {
    pub(crate) text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The panel of the page that the slide shows, if it names one.
    pub(crate) panel: Option<&'static str>,
    /// The `expect` lines with which the slide ends.
    pub(crate) expects: Vec<String>,
    pub(crate) from: Moment,
    pub(crate) to: Moment,
}

/// The answer to a `why` question.
#[derive(Default, Serialize)]
pub(crate) struct Why {
    /// The whole answer, as the console prints it.
    pub(crate) text: String,
    /// The first sentence of the answer, which states what has happened.
    pub(crate) statement: String,
    pub(crate) causes: Vec<Cause>,
    /// The events that have led to it, oldest first.
    pub(crate) chain: Vec<Dated>,
    /// The same run without the orders in `causes`.
    pub(crate) without: Option<Script>,
}

impl From<jangada_why::Answer> for Why {
    fn from(answer: jangada_why::Answer) -> Self {
        let to_cause = |cause: &jangada_why::Cause| Cause {
            order: cause.step,
            at: Moment(cause.at),
            line: cause.text.clone(),
        };
        let to_dated =
            |link: &jangada_why::ChainLink| Dated { at: Moment(link.at), text: link.text.clone() };
        Self {
            text: answer.to_string().trim_end().to_owned(),
            causes: answer.verdict.causes().iter().map(to_cause).collect(),
            chain: answer.chain.iter().map(to_dated).collect(),
            statement: answer.statement,
            without: None,
        }
    }
}

/// An order that has caused what a `why` question asks about.
#[derive(Serialize)]
pub(crate) struct Cause {
    /// An index into the tape's `orders`.
    pub(crate) order: usize,
    pub(crate) at: Moment,
    pub(crate) line: String,
}

/// A run as a scenario, and a moment in it. Opening `text` at the moment `at` gives the same frame
/// again.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Script {
    /// At a slide of a talk, `text` ends at that slide, and this field has the whole scenario.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) talk: Option<String>,
    pub(crate) text: String,
    pub(crate) at: Moment,
}

/// The files that one server has applied.
#[derive(Serialize)]
pub(crate) struct Files {
    pub(crate) server: ServerId,
    pub(crate) applied: Index,
    pub(crate) files: Vec<File>,
    /// Whether the server has more files than are listed.
    pub(crate) more: bool,
}

impl Files {
    /// The maximum number of files that are listed.
    pub(crate) const MAX_FILES: usize = 100;
    /// How many bytes from the beginning of each file are shown.
    pub(crate) const MAX_TEXT: u64 = 4 << 10;
}

#[derive(Serialize)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) revision: u64,
    pub(crate) text: Option<String>,
}

impl File {
    /// Converts the first `bytes` of a file to text. Returns `None` if they are not UTF-8, or
    /// contain a NUL. A character that is cut off at the end is dropped.
    pub(crate) fn text(bytes: &[u8]) -> Option<String> {
        let text = match str::from_utf8(bytes) {
            Err(error) if error.error_len().is_none() => {
                str::from_utf8(&bytes[..error.valid_up_to()])
            }
            text => text,
        };
        text.ok().filter(|text| !text.contains('\0')).map(str::to_owned)
    }
}

/// A student's attempt at a lesson.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Attempt {
    pub(crate) name: String,
    pub(crate) hints_shown: usize,
    /// The letter of the choice that the student predicted first.
    pub(crate) prediction: Option<char>,
    /// The result that counts for the student. If the lesson asks for a prediction, it is the
    /// result of the first prediction. Otherwise it is the result of the last check that has
    /// passed, or of the last check if none has passed.
    pub(crate) verdict: Option<Verdict>,
    /// The result of the last check or prediction, if that is not the result that counts.
    pub(crate) later: Option<Verdict>,
}

/// The result of checking an attempt.
#[derive(Serialize)]
pub(crate) struct Verdict {
    pub(crate) passed: bool,
    pub(crate) at: Moment,
    pub(crate) goals: Vec<Goal>,
}

/// A goal of a lesson. `unmet` says why it does not hold.
#[derive(Serialize)]
pub(crate) struct Goal {
    pub(crate) line: String,
    pub(crate) unmet: Option<String>,
}
