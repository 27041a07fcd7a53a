//! These simulated clients use every command and query of the file store, on files for which a
//! [model](crate::model) predicts each response.
//!
//! They look at the model to choose names, revisions and ETags that are right when they ask, and
//! are often wrong by the time that the command is applied.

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
/// The names of the files. The second bucket has few, so that it is sometimes empty.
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

pub(super) struct AllCommands {
    client: WorkloadClient,
    model: Rc<RefCell<Model>>,
    /// The state when its turn began.
    state: Rc<State>,
    /// What the call that it is putting together counts as.
    kinds: Vec<&'static str>,
    /// How many texts it has made up.
    texts: u64,
    /// The index up to which it has watched the changes.
    watched: u64,
}

impl<C: Cluster> Runner<C> {
    /// Returns the model, which follows the log from its first use on.
    pub(super) fn model(&self) -> Result<Rc<RefCell<Model>>, Failure> {
        let recorder = self.sandbox()?.events();
        let servers = self.sandbox()?.resolve(&Servers::All)?;
        let calls = &mut *self.calls.borrow_mut();
        let model = calls.model.get_or_insert_with(|| {
            let model = Rc::new(RefCell::new(Model::new()));
            let mut clocks = Clocks::new(recorder.clock(), servers);
            for event in &recorder.latest(usize::MAX) {
                clocks.follow(&event.kind);
            }
            model.borrow_mut().clocks = Some(clocks);
            let follower = Rc::clone(&model);
            recorder.watch(move |event| {
                if let Some(clocks) = &mut follower.borrow_mut().clocks {
                    clocks.follow(&event.kind);
                }
            });
            let follower = Rc::clone(&model);
            recorder.watch_commands(move |index, payload, answer, store| {
                follower.borrow_mut().follow(index.0, payload, answer, store);
            });
            model
        });
        Ok(Rc::clone(model))
    }

    /// Returns how often each kind of command and query was run, and how often it was not refused.
    pub(crate) fn tally_commands(&self) -> (Counts, Counts) {
        let model = self.calls.borrow().model.clone();
        model.map(|it| (it.borrow().run.clone(), it.borrow().done.clone())).unwrap_or_default()
    }
}

impl AllCommands {
    pub(super) fn new(client: WorkloadClient, model: Rc<RefCell<Model>>) -> Self {
        Self { client, model, state: Rc::default(), kinds: Vec::new(), texts: 0, watched: 0 }
    }

    pub(super) async fn run(mut self) {
        while self.client.pause().await {
            let limit = self.client.random_timeout();
            let _ = tokio::time::timeout(limit, self.turn()).await;
        }
        self.state = self.model.borrow().state(0);
        if self.has_lowered_limits() {
            self.kinds.clear();
            let command = self.restore_limits();
            self.change(command, Bytes::new(), None).await;
        }
    }

    async fn turn(&mut self) {
        // The model has seen an entry once the session is open.
        let Ok(session) = self.client.caller.client.session().await else { return };
        self.state = self.model.borrow().state(0);
        self.kinds.clear();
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

    /// Makes a change. Returns whether it was carried out.
    async fn change(&mut self, command: Command, data: Bytes, key: Option<IdempotencyKey>) -> bool {
        let mut client = self.client.random_caller().client;
        let Ok(session) = client.session().await else { return false };
        if let Some(key) = key {
            client = client.with_key(key);
        }
        let call = Call { command, data, key };
        self.model.borrow_mut().begin(session, call.clone());
        self.count(1, 0);
        let told = client.change(call.command.clone(), &call.data).await;
        self.model.borrow_mut().end(session, &call, &told);
        self.count(0, u64::from(told.is_ok()));
        told.is_ok()
    }

    async fn query(&mut self, query: Query) -> Result<ClientResponse, ClientError> {
        let consistency = if self.one_in(4) { Consistency::Stale } else { self.client.reading };
        // A server that has applied nothing yet has limits that the model has never seen.
        let consistency = if query == Query::Usage { Consistency::default() } else { consistency };
        let includes = (consistency != Consistency::Stale).then(|| self.model.borrow().applied());
        let client = self.client.random_caller().client.with(consistency);
        self.count(1, 0);
        let told = client.query(query.clone()).await;
        self.model.borrow_mut().check_query(&query, includes, &told);
        self.count(0, u64::from(told.is_ok()));
        told
    }

    fn count(&self, run: u64, done: u64) {
        for kind in &self.kinds {
            self.model.borrow_mut().count(kind, run, done);
        }
    }

    /// Counts a call as this kind, too.
    fn kind<T>(&mut self, kind: &'static str, call: T) -> T {
        self.kinds.push(kind);
        call
    }

    /// Whether a client has lowered the store's limits. The defaults of every feature level are far
    /// above the numbers here.
    fn has_lowered_limits(&self) -> bool {
        let Capacity { file_bytes, store_bytes, files, .. } = self.state.capacity;
        file_bytes.min(store_bytes) < 1 << 24 || files < 1000
    }

    fn restore_limits(&mut self) -> Command {
        let Capacity { file_bytes, store_bytes, files, .. } = Capacity::default();
        let [file_bytes, store_bytes, files] = [file_bytes, store_bytes, files].map(Some);
        self.kind("set limits", Command::SetCapacity { file_bytes, store_bytes, files })
    }

    fn any_name(&mut self) -> String {
        (*self.choose(&NAMES)).to_owned()
    }

    /// Returns a name that usually exists, and its file.
    fn some_file(&mut self) -> (String, Option<Rc<File>>) {
        let state = Rc::clone(&self.state);
        let place = self.below(1000) as usize;
        let existing = state.files.keys().nth(place % state.files.len().max(1));
        let name = existing.filter(|_| !self.one_in(8)).cloned().unwrap_or_else(|| self.any_name());
        let file = state.files.get(&name).cloned();
        (name, file)
    }

    /// Returns a reference to a file that usually exists.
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
        self.texts += 1;
        format!("{}.{}", self.client.caller.number, self.texts)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.client.random_below(limit)
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn choose<'a, T>(&mut self, among: &'a [T]) -> &'a T {
        &among[self.below(among.len() as u64) as usize]
    }

    fn maybe<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.one_in(2).then(|| draw(self))
    }
}
