//! These simulated clients use every command and query of the file store. A [model](crate::model)
//! checks their responses. It is a simple second implementation of the store, which executes the
//! same commands in the order of the log, and so predicts each response.
//!
//! The clients consult the model to choose names, revisions and ETags. Those are correct when the
//! request is sent, but often outdated by the time that it is applied.
//!
//! A client works in *turns*, each of which generates and sends one random change or query. A call
//! has one or more *kinds*: labels such as `"copy"` or `"if revision"`, under which it is counted.

mod buckets;
mod changes;
mod queries;

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{ClientError, ClientResponse, Consistency, Servers};
use jangada_files::{Capacity, Command, IdempotencyKey, Query};

use super::WorkloadClient;
use crate::model::{Call, Clocks, Counts, File, Model, State};
use crate::run::{Cluster, Failure, Runner};

const BUCKETS: [&str; 2] = ["model-a", "model-b"];
/// The file names that the clients use. The second bucket has only two, so that it is sometimes
/// empty.
const NAMES: [&str; 9] = [
    "model-a/",
    "model-a/d",
    "model-a/d/",
    "model-a/d/x",
    "model-a/d/y",
    "model-a/e/x",
    "model-a/x",
    "model-b/",
    "model-b/x",
];
const ACCESS_KEYS: [&str; 2] = ["model-k", "model-l"];

/// One simulated client.
pub(super) struct AllCommands {
    client: WorkloadClient,
    model: Rc<RefCell<Model>>,
    /// The model's state at the start of the current turn.
    state: Rc<State>,
    /// The kinds of the call that is being generated.
    kinds: Vec<&'static str>,
    /// How often `text` has been called. The count makes each of its texts unique.
    texts_generated: u64,
    /// The log index up to which the client has fetched the store's feed of changes.
    watched: u64,
}

impl<C: Cluster> Runner<C> {
    /// Returns the model of the file store. The first call creates the model, and subscribes it to
    /// the cluster's events and committed commands.
    pub(super) fn model(&self) -> Result<Rc<RefCell<Model>>, Failure> {
        let recorder = self.sandbox()?.events();
        let servers = self.sandbox()?.resolve(&Servers::All)?;
        let calls = &mut *self.calls.borrow_mut();
        let model = calls.model.get_or_insert_with(|| {
            let model = Rc::new(RefCell::new(Model::new()));

            // The model checks that a wrong clock does not make files expire early. So let it track
            // the servers' clocks: first from the past events, then from each new one.
            let mut clocks = Clocks::new(recorder.clock(), servers);
            for event in &recorder.latest(usize::MAX) {
                clocks.follow(&event.kind);
            }
            model.borrow_mut().clocks = Some(clocks);
            let shared_model = Rc::clone(&model);
            recorder.watch(move |event| {
                if let Some(clocks) = &mut shared_model.borrow_mut().clocks {
                    clocks.follow(&event.kind);
                }
            });

            // Apply each committed command to the model.
            let shared_model = Rc::clone(&model);
            recorder.watch_commands(move |index, payload, answer, store| {
                shared_model.borrow_mut().follow(index.0, payload, answer, store);
            });
            model
        });
        Ok(Rc::clone(model))
    }

    /// Returns two counts for each kind of command and query: how often it was run, and how often
    /// it was not refused.
    pub(crate) fn tally_commands(&self) -> (Counts, Counts) {
        let Some(model) = self.calls.borrow().model.clone() else {
            return (Counts::new(), Counts::new());
        };
        let model = model.borrow();
        (model.run.clone(), model.done.clone())
    }
}

impl AllCommands {
    pub(super) fn new(client: WorkloadClient, model: Rc<RefCell<Model>>) -> Self {
        Self {
            client,
            model,
            state: Rc::default(),
            kinds: Vec::new(),
            texts_generated: 0,
            watched: 0,
        }
    }

    /// Takes turns until the client's time is up. Some turns are abandoned after a short timeout.
    pub(super) async fn run(mut self) {
        while self.client.pause().await {
            let timeout = self.client.random_timeout();
            let _ = tokio::time::timeout(timeout, self.turn()).await;
        }

        // Some changes lower the store's limits on sizes and files. Do not leave them lowered.
        // `state(0)` is the model's state 0 changes ago, which is the current one.
        self.state = self.model.borrow().state(0);
        if self.has_lowered_limits() {
            self.kinds.clear();
            let command = self.restore_limits();
            self.change(command, Bytes::new(), None).await;
        }
    }

    async fn turn(&mut self) {
        // Open the session before reading the model's state. Opening it appends an entry to the
        // log, which guarantees that the model has seen at least one entry.
        let Ok(session) = self.client.caller.client.session().await else { return };
        self.state = self.model.borrow().state(0);
        self.kinds.clear();

        // A client may *stage* content, which means sending it ahead of the command that uses it.
        // If an earlier turn has left staged content unused, this turn discards it. Otherwise,
        // three turns in five make a change, and the others send a query.
        let left_over = self.state.staged.keys().find(|(owner, _)| *owner == session).copied();
        if let Some((_, upload)) = left_over {
            self.kinds.push("discard");
            self.change(Command::Discard { upload }, Bytes::new(), None).await;
        } else if self.below(5) < 3 {
            self.make_a_change().await;
        } else {
            self.ask().await;
        }
    }

    /// Sends a change, and checks its result against the model. Returns whether it succeeded.
    async fn change(&mut self, command: Command, data: Bytes, key: Option<IdempotencyKey>) -> bool {
        // The client sometimes contacts only one random server, which may not be the leader.
        let mut client = self.client.random_caller().client;
        let Ok(session) = client.session().await else { return false };
        if let Some(key) = key {
            client = client.with_key(key);
        }

        let call = Call { command, data, key };
        self.model.borrow_mut().begin(session, call.clone());
        self.count_run();
        let result = client.change(call.command.clone(), &call.data).await;
        self.model.borrow_mut().end(session, &call, &result);
        self.count_done(result.is_ok());
        result.is_ok()
    }

    /// Sends a query, and checks its answer against the model.
    async fn query(&mut self, query: Query) -> Result<ClientResponse, ClientError> {
        let mut consistency = if self.one_in(4) { Consistency::Stale } else { self.client.reading };
        // `Usage` reports the store's limits, and must not be a stale read. A stale read could
        // reach a server that has applied no entry yet. The model does not know which limits a
        // store has before its first entry, so it could not check that answer.
        if query == Query::Usage {
            consistency = Consistency::default();
        }

        // Unless the read is stale, its answer must include all that has been applied so far.
        let min_index = match consistency {
            Consistency::Stale => None,
            _ => Some(self.model.borrow().applied()),
        };

        let client = self.client.random_caller().client.with(consistency);
        self.count_run();
        let result = client.query(query.clone()).await;
        self.model.borrow_mut().check_query(&query, min_index, &result);
        self.count_done(result.is_ok());
        result
    }

    /// Counts the current call as started, under each of its kinds.
    fn count_run(&self) {
        for kind in &self.kinds {
            self.model.borrow_mut().count(kind, 1, 0);
        }
    }

    /// Counts the current call as done if it has succeeded, under each of its kinds.
    fn count_done(&self, succeeded: bool) {
        for kind in &self.kinds {
            self.model.borrow_mut().count(kind, 0, u64::from(succeeded));
        }
    }

    /// Adds a kind to the call that is being generated, and returns `call` unchanged.
    fn kind<T>(&mut self, kind: &'static str, call: T) -> T {
        self.kinds.push(kind);
        call
    }

    /// Returns whether a client has lowered the store's limits. The thresholds, 16 MiB and 1000
    /// files, are above any limit that a client sets, and far below the defaults of every feature
    /// level.
    fn has_lowered_limits(&self) -> bool {
        let Capacity { file_bytes, store_bytes, files, .. } = self.state.capacity;
        file_bytes.min(store_bytes) < 1 << 24 || files < 1000
    }

    /// Returns the command that resets the store's limits to their defaults.
    fn restore_limits(&mut self) -> Command {
        let Capacity { file_bytes, store_bytes, files, .. } = Capacity::default();
        let [file_bytes, store_bytes, files] = [file_bytes, store_bytes, files].map(Some);
        self.kind("set limits", Command::SetCapacity { file_bytes, store_bytes, files })
    }

    fn any_name(&mut self) -> String {
        (*self.choose(&NAMES)).to_owned()
    }

    /// Picks a file name, usually the name of an existing file. Also returns the model's record of
    /// that file, or `None` if it does not exist.
    fn some_file(&mut self) -> (String, Option<Rc<File>>) {
        let state = Rc::clone(&self.state);
        let pick = self.below(1000) as usize;
        let existing = state.files.keys().nth(pick % state.files.len().max(1));
        let name = match existing {
            Some(name) if !self.one_in(8) => name.clone(),
            _ => self.any_name(),
        };
        let file = state.files.get(&name).cloned();
        (name, file)
    }

    /// Picks a file that usually exists, and returns its name with or without a leading `/`. A
    /// command accepts both forms.
    fn reference(&mut self) -> String {
        let (name, _) = self.some_file();
        if self.one_in(2) { format!("/{name}") } else { name }
    }

    fn bucket(&mut self) -> String {
        (*self.choose(&BUCKETS)).to_owned()
    }

    fn access_key(&mut self) -> String {
        (*self.choose(&ACCESS_KEYS)).to_owned()
    }

    /// Returns a text that nobody has used before.
    fn text(&mut self) -> String {
        self.texts_generated += 1;
        format!("{}.{}", self.client.caller.number, self.texts_generated)
    }

    /// Returns a random number in `0..limit`.
    fn below(&mut self, limit: u64) -> u64 {
        self.client.random_below(limit)
    }

    /// Returns `true` with a probability of 1 in `count`.
    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn choose<'a, T>(&mut self, among: &'a [T]) -> &'a T {
        &among[self.below(among.len() as u64) as usize]
    }

    /// Returns a generated value or `None`, with equal probability.
    fn maybe<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.one_in(2).then(|| draw(self))
    }
}
