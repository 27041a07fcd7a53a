//! This module is a reference model of the file store. In simulations, it predicts every response
//! to the clients of `run/workload/all_commands`, which exercise the whole API. It works on plain
//! maps and bytes, and shares no logic with the store.
//!
//! The model does not have to search for an order of the calls, because the log supplies one: the
//! model executes each request when a server first applies it. A write is linearizable if its
//! client gets the response of an entry that was applied during the call. A query is linearizable
//! if the model would have given the same response at some moment during the call.
//!
//! The names of these clients' files begin with [`PREFIX`]. Of all other files, the model knows
//! only how much space they take.
//!
//! The model also predicts refusals, and the exact changes on each page that a watcher receives. A
//! prediction is a `Verdict`: an answer, or the name of a refusal. Any difference from the store is
//! a violation. The one exception is the refusal of a query about the past, which cannot be
//! predicted because each server prunes its history independently.
//!
//! A retry must get the same answer as the first attempt. The store therefore saves each answer in
//! the client's session, under the request's *serial number*. A request may also have an
//! *idempotency key*, which identifies it independently of any session. The answer is then saved
//! under that key, too. The model imitates both.
//!
//! One refusal needs special handling: that of a command which needs a higher feature level.
//!
//! 1. The store refuses the command, but does not save this refusal.
//! 2. A delayed copy of the command could thus be executed after the level is raised, although the
//!    caller has been told that it was refused.
//! 3. To prevent that, the client may send a *stand-in*: a command that changes nothing, and has
//!    the same serial number and key. The store saves the refusal as the stand-in's answer, so any
//!    later copy of the original command gets that refusal, too.

mod buckets;
mod changes;
mod clocks;
mod multiparts;
mod queries;
mod seen;
mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use jangada_engine::{ClientError, ClientResponse};
use jangada_files::internal::{LoggedRequest, expiry_by_rules_of, expiry_of, request_of};
use jangada_files::{
    Answer, Command, FeatureLevel, FileStore, IdempotencyKey, KEY_WINDOW, Request, Timestamp,
};
use uuid::Uuid;

pub(crate) use self::buckets::DAY;
use self::changes::{Entry, level_of, uploads_of};
pub(crate) use self::clocks::{Clocks, FIRST_DATE};
use self::seen::{Seen, Verdict, require};
pub(crate) use self::state::{File, State, Upload};

/// The prefix of the names of all modelled files and access keys.
pub(crate) const PREFIX: &str = "model-";
/// The maximum number of past states that the model keeps. An answer that depends on an older state
/// is not checked.
const MAX_STATES: usize = 4096;
/// The name of the refusal of a command that needs a higher feature level. A session saves every
/// other refusal for retries, but saves this one only if the client sends a stand-in (see the
/// module's comment).
const NEEDS_LEVEL: &str = "NeedsLevel";

/// A counter for each kind of command or query, for coverage statistics.
pub(crate) type Counts = BTreeMap<&'static str, u64>;

pub(crate) struct Model {
    /// The index of the last command that any server has applied.
    applied: u64,
    /// The model's recent states, oldest first, each labelled with the entry that produced it. The
    /// last is the current state, so the queue is never empty.
    states: VecDeque<Rc<State>>,
    /// The number and the total size of the files that the model does not track.
    others: (u64, u64),
    sessions: BTreeMap<u64, Session>,
    /// The answers that are saved under idempotency keys, grouped by the `client` field of the key.
    keys: BTreeMap<u64, Keys>,
    /// The clocks of the servers; `None` if the model checks a store without any servers.
    pub(crate) clocks: Option<Clocks>,
    /// A description of the first difference between the model and the store. After that, nothing
    /// is checked.
    violation: Option<String>,
    /// How often each kind of command and query was run.
    pub(crate) run: Counts,
    /// How often each kind of command and query was run without being refused.
    pub(crate) done: Counts,
}

/// What a client has asked for.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Call {
    pub(crate) command: Command,
    pub(crate) data: Bytes,
    pub(crate) key: Option<IdempotencyKey>,
}

/// A session, in which a client makes one call at a time.
#[derive(Default)]
struct Session {
    /// The client has acknowledged the answers to all serial numbers below this one.
    acknowledged: u64,
    /// The answers that are not acknowledged yet, by serial number.
    answers: BTreeMap<u64, Verdict>,
    /// The calls that may still be executed: the current call, and earlier calls that the client
    /// has abandoned without learning their outcome.
    open: Vec<Call>,
    /// The calls that the log has applied since the current call began, each with its answer.
    applied: Vec<(Call, Verdict)>,
}

/// The idempotency keys of one client.
#[derive(Default)]
struct Keys {
    /// The highest serial number that the client has used in a key. The store remembers only the
    /// `KEY_WINDOW` numbers up to this one.
    highest: u64,
    /// The fingerprint (a hash of the request) and the answer for each key, by its serial number.
    /// The store forgets old keys, but the model keeps them all: a client may look a key up just
    /// before the store forgets it, and report the answer afterwards.
    answers: BTreeMap<u64, (u64, Verdict)>,
}

impl Keys {
    /// Returns the store's response to a request with this key: the saved answer, or a refusal if
    /// the key is too old or was used for a different request. Returns `None` if the key is new, so
    /// that the request must be executed.
    fn answer(&self, key: IdempotencyKey) -> Option<Verdict> {
        if key.serial + KEY_WINDOW <= self.highest {
            return Some(Err("KeyForgotten".to_owned()));
        }
        self.kept(key)
    }

    /// Like `answer`, but ignores that the store forgets old keys.
    fn kept(&self, key: IdempotencyKey) -> Option<Verdict> {
        let (fingerprint, answer) = self.answers.get(&key.serial)?;
        if *fingerprint != key.fingerprint {
            return Some(Err("KeyReused".to_owned()));
        }
        Some(answer.clone())
    }
}

impl Model {
    pub(crate) fn new() -> Self {
        Self {
            applied: 0,
            states: VecDeque::from([Rc::default()]),
            others: (0, 0),
            sessions: BTreeMap::new(),
            keys: BTreeMap::new(),
            clocks: None,
            violation: None,
            run: Counts::new(),
            done: Counts::new(),
        }
    }

    pub(crate) fn violation(&self) -> Option<&str> {
        self.violation.as_deref()
    }

    /// Returns the index that a linearizable query has to include if it begins now.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the state from `ago` changes ago; 0 is the current state. If that state is no longer
    /// kept, returns the oldest one.
    pub(crate) fn state(&self, ago: usize) -> Rc<State> {
        Rc::clone(&self.states[(self.states.len() - 1).saturating_sub(ago)])
    }

    /// Returns the highest serial number that this client has used in an idempotency key, or 0.
    pub(crate) fn highest_key(&self, client: u64) -> u64 {
        self.keys.get(&client).map_or(0, |keys| keys.highest)
    }

    /// Adds to the coverage statistics: `run` operations of this kind, of which `done` succeeded.
    pub(crate) fn count(&mut self, kind: &'static str, run: u64, done: u64) {
        *self.run.entry(kind).or_default() += run;
        *self.done.entry(kind).or_default() += done;
    }

    /// Notes that the client of a session begins a call.
    pub(crate) fn begin(&mut self, session: u64, call: Call) {
        let session = self.sessions.entry(session).or_default();
        session.applied.clear();
        session.open.push(call);
    }

    /// Checks the result that the client of session `id` got for its call.
    pub(crate) fn end(
        &mut self,
        id: u64,
        call: &Call,
        result: &Result<ClientResponse, ClientError>,
    ) {
        let session = self.sessions.entry(id).or_default();

        // Without a response from the store, there is only one thing to check: if the client claims
        // that the call was not done, the log must not have applied it.
        let Some(received) = Seen::of_result(result) else {
            if let Err(ClientError::NotDone(reason)) = result {
                // The claim is true in two cases. Either the call is still open, so the log has not
                // applied it. Or the log has only refused it for its feature level: a client
                // reports "not done" instead of that refusal if its stand-in got no answer.
                let refused = (call.clone(), Err(NEEDS_LEVEL.to_owned()));
                match session.open.iter().position(|open| open == call) {
                    Some(position) => drop(session.open.remove(position)),
                    None if session.applied == [refused] => {}
                    None => self.fail(format!("{call:?} is \"not done: {reason}\", but it was")),
                }
            }
            return;
        };

        // Normally, the answer is that of an entry that was applied during the call.
        if session.applied.iter().any(|(applied, answer)| applied == call && *answer == received) {
            if received == Err(NEEDS_LEVEL.to_owned()) {
                // Close the refused call. It is then a violation if the log applies the call later,
                // after the feature level is raised.
                drop(session.open.pop_if(|open| open == call));
            } else {
                // This request has acknowledged the session's earlier, abandoned requests, so the
                // store will no longer execute them.
                session.open.clear();
            }
            return;
        }

        // Otherwise, the client must have looked the answer up by its idempotency key.
        let applied = std::mem::take(&mut session.applied);
        if !call.key.is_some_and(|key| self.could_lookup_return(key, &received)) {
            self.fail(format!(
                "{call:?} is answered {received:?}; meanwhile the log had {applied:?}"
            ));
        }
    }

    /// Returns whether a lookup of this idempotency key can have returned `received`, either before
    /// or after the store forgot the key.
    fn could_lookup_return(&self, key: IdempotencyKey, received: &Verdict) -> bool {
        let Some(keys) = self.keys.get(&key.client) else { return false };
        [keys.answer(key), keys.kept(key)].iter().flatten().any(|answer| answer == received)
    }

    /// Executes a command that a server has applied, and compares the server's answer and the usage
    /// of its store with the model's. Only the first server to apply an entry is checked; the
    /// invariant monitor ensures that the others agree with it.
    pub(crate) fn follow(&mut self, index: u64, payload: &Bytes, answer: &[u8], store: &FileStore) {
        if index <= self.applied || self.violation.is_some() {
            return;
        }
        self.applied = index;

        // The model predicts the answers to three kinds of entry: a request of a modelled client,
        // the expiry of abandoned multipart uploads (`expiry_of`), and the expiry of files and
        // uploads by the rules of their buckets (`expiry_by_rules_of`).
        let logged = request_of(payload);
        self.check_time(logged.as_ref().and_then(|logged| logged.time), store.level());
        let modelled_request =
            logged.filter(|logged| self.sessions.contains_key(&logged.request.session));
        let expected = match modelled_request {
            Some(logged) => self.request(logged, store.level()),
            None => match (expiry_of(payload), expiry_by_rules_of(payload)) {
                (Some(now), _) => self.expire(now),
                (_, Some((now, due))) => self.expire_by_rules(now, &due),
                _ => return self.follow_others(store),
            },
        };

        // Compare the prediction with what the store did.
        let found = Seen::of_reply(&Answer::decode(answer));
        let usage = store.usage();
        let describe_entry = || match request_of(payload) {
            Some(logged) => format!("entry {index}, {:?},", logged.request.command),
            None => format!("the expiry in entry {index}"),
        };
        let (files, bytes) = self.state(0).usage(self.others);
        if found != expected {
            self.fail(format!(
                "{} is answered {found:?}; the model says {expected:?}",
                describe_entry()
            ));
        } else if (usage.files, usage.bytes) != (files, bytes) {
            let says = format!("the model says {files} files and {bytes} bytes");
            self.fail(format!("{} leaves {usage:?}; {says}", describe_entry()));
        }
    }

    /// Handles an entry that the model does not predict, such as a command of another client.
    /// Copies the store's limits, and attributes any usage beyond the model's own to `others`.
    fn follow_others(&mut self, store: &FileStore) {
        let state = self.state(0);
        let usage = store.usage();
        let (files, bytes) = state.usage((0, 0));
        self.others = (usage.files.saturating_sub(files), usage.bytes.saturating_sub(bytes));
        if state.capacity != usage.capacity {
            self.push(State { capacity: usage.capacity, ..self.next_state() });
        }
    }

    /// Executes a request from the log, and returns the predicted answer. A retry is not executed
    /// again, but gets the answer that its session has saved.
    fn request(&mut self, logged: LoggedRequest, level: FeatureLevel) -> Verdict {
        let LoggedRequest { request, key, time, data } = logged;
        let Request { session: id, serial, acknowledged, command } = request;
        let call = Call { command, data, key };

        // A command above the feature level has no effect, not even on the session.
        let session = self.sessions.entry(id).or_default();
        if level < level_of(&call.command) {
            session.applied.push((call, Err(NEEDS_LEVEL.to_owned())));
            return Err(NEEDS_LEVEL.to_owned());
        }

        // Drop the answers that the client has acknowledged, and answer a retry from the rest.
        session.acknowledged = session.acknowledged.max(acknowledged);
        session.answers = session.answers.split_off(&session.acknowledged);
        require(serial >= session.acknowledged, "AlreadyAcknowledged")?;
        if let Some(answer) = session.answers.get(&serial) {
            return answer.clone();
        }

        // A stand-in is encoded as an append to a file that cannot exist, whose name begins with
        // `//`.
        if matches!(&call.command, Command::Append { file } if file.starts_with("//")) {
            return self.stand_in(id, serial, key);
        }

        // The request is new, so it must belong to an open call.
        match session.open.iter().position(|open| *open == call) {
            Some(position) => drop(session.open.remove(position)),
            None => self.fail(format!("the log has {call:?}, which no client waits for")),
        }

        let entry = Entry { session: id, time, others: self.others, data: &call.data };
        let answer = self.execute(entry, &call);
        let session = self.sessions.entry(id).or_default();
        session.answers.insert(serial, answer.clone());
        session.applied.push((call, answer.clone()));
        answer
    }

    /// Executes a stand-in: records a refusal for the feature level in the session and under the
    /// key, unless the key already has an answer. The modelled clients send stand-ins for no other
    /// refusal.
    fn stand_in(&mut self, id: u64, serial: u64, key: Option<IdempotencyKey>) -> Verdict {
        let saved_answer = key.and_then(|key| self.look_up(key));
        let answer = saved_answer.unwrap_or_else(|| {
            let refused = Err(NEEDS_LEVEL.to_owned());
            if let Some(key) = key {
                self.remember(key, refused.clone());
            }
            refused
        });

        // The client reports this answer as the result of the original call, so record it for every
        // open call with the same key.
        let session = self.sessions.entry(id).or_default();
        session.answers.insert(serial, answer.clone());
        let original_calls = session.open.iter().filter(|open| open.key == key);
        session.applied.extend(original_calls.map(|call| (call.clone(), answer.clone())));
        answer
    }

    /// Executes a call, unless its idempotency key is known. The call runs on a copy of the state,
    /// so a refusal changes nothing.
    fn execute(&mut self, entry: Entry<'_>, call: &Call) -> Verdict {
        let mut next = self.next_state();
        if let Some(answer) = call.key.and_then(|key| self.look_up(key)) {
            // A retry returns the saved answer, but still consumes its staged uploads.
            for upload in uploads_of(&call.command) {
                next.staged.remove(&(entry.session, upload));
            }
            self.push(next);
            return answer;
        }

        let answer = next.execute(entry, &call.command);
        if answer.is_ok() {
            self.push(next);
        }

        // A refusal for a missing upload is not remembered, so that the client can stage the upload
        // again and retry with the same key. In a batch, the name of the refusal has a prefix.
        let lacks_upload = answer.as_ref().is_err_and(|refusal| {
            refusal.ends_with("NoSuchUpload") || refusal.ends_with("UploadIncomplete")
        });
        if !lacks_upload && let Some(key) = call.key {
            self.remember(key, answer.clone());
        }
        answer
    }

    /// Saves an answer under an idempotency key.
    fn remember(&mut self, key: IdempotencyKey, answer: Verdict) {
        let answers = &mut self.keys.entry(key.client).or_default().answers;
        answers.insert(key.serial, (key.fingerprint, answer));
    }

    /// Notes that the key is in use, and returns its saved answer or refusal, if any.
    fn look_up(&mut self, key: IdempotencyKey) -> Option<Verdict> {
        let keys = self.keys.entry(key.client).or_default();
        keys.highest = keys.highest.max(key.serial);
        keys.answer(key)
    }

    /// Executes an entry that expires abandoned multipart uploads.
    fn expire(&mut self, now: Timestamp) -> Verdict {
        let mut next = self.next_state();
        let files = next.expire_uploads(now);
        self.push(next);
        self.count("expire multiparts", 1, u64::from(files > 0));
        Ok(Seen::Plain(Answer::Expired { files }))
    }

    /// Checks the timestamp of the entry that is being applied. If any bucket has expiry rules, the
    /// timestamp must not come from a single clock that is behind, because files would then expire
    /// early.
    fn check_time(&mut self, time: Option<Timestamp>, level: FeatureLevel) {
        let Some(clocks) = &mut self.clocks else { return };
        // Below this level, servers do not tell each other their dates, so a leader cannot notice
        // that its clock is wrong. Once the cluster has been at such a level, this check is off.
        clocks.were_untold |= level < FeatureLevel::BUCKET_SETTINGS;

        let is_from_slow_clock = time.is_some_and(|time| clocks.is_outvoted(time));
        if is_from_slow_clock
            && self.state(0).buckets.values().any(|settings| !settings.expiry.is_empty())
        {
            self.fail(format!(
                "entry {} has the time of the one clock that is behind",
                self.applied
            ));
        }
    }

    /// Executes an entry that applies the buckets' expiry rules to the files and uploads in `due`.
    /// Also checks that the clocks of a majority can have reached the date `now`.
    fn expire_by_rules(&mut self, now: Timestamp, due: &[Uuid]) -> Verdict {
        if self.clocks.as_ref().is_some_and(|clocks| !clocks.majority_has_reached(now)) {
            let index = self.applied;
            let seconds = now.seconds() - FIRST_DATE;
            self.fail(format!(
                "entry {index} expires files as of {seconds} s after the start, a date that the \
                 clocks of a majority have not reached"
            ));
        }

        let mut next = self.next_state();
        let files = next.expire_by_rules(now, due);
        self.push(next);
        self.count("expire by rules", 1, u64::from(files > 0));
        Ok(Seen::Plain(Answer::Expired { files }))
    }

    /// Returns a copy of the state, for the entry that is being applied.
    fn next_state(&self) -> State {
        State { index: self.applied, changes: Vec::new(), ..State::clone(&self.state(0)) }
    }

    fn push(&mut self, state: State) {
        if self.states.len() == MAX_STATES {
            self.states.pop_front();
        }
        self.states.push_back(Rc::new(state));
    }

    /// Records a violation, unless there is an earlier one.
    fn fail(&mut self, mut text: String) {
        /// The text is truncated to this length, because it may quote long file contents.
        const MAX_TEXT_BYTES: usize = 4000;
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        self.violation.get_or_insert(text);
    }
}
