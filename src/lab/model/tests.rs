//! These tests run the model beside a real store, and check that it notices when the store or a
//! client deviates.

use jangada_engine::NotDone;
use jangada_files::{Query, Refusal, open_session};
use jangada_raft::Index;

use super::*;

/// The session that the first entry opens.
const SESSION: u64 = 1;

type Told = Result<ClientResponse, ClientError>;

struct Pair {
    store: FileStore,
    model: Model,
}

impl Pair {
    /// Has the files `model-a` and `model-b`, which entry 2 has created.
    fn new() -> Self {
        Self::at(FeatureLevel::NEWEST)
    }

    fn at(level: FeatureLevel) -> Self {
        let store = FileStore::default().with_level(level);
        let mut pair = Self { store, model: Model::new() };
        let answer = pair.store.apply(SESSION, &open_session());
        pair.model.follow(SESSION, &open_session(), &answer, &pair.store);
        let create = |number, name: &str| {
            let uuid = Uuid::from_u128(number);
            let name = name.to_owned();
            (Command::Create { uuid, name, size: 0, upload: None, replace: false }, &[][..])
        };
        let call = pair.begin(Command::batch([create(1, "model-a"), create(2, "model-b")]).0);
        let told = pair.apply(&call);
        pair.model.end(SESSION, &call, &told);
        assert_eq!(pair.model.violation(), None);
        pair
    }

    fn begin(&mut self, command: Command) -> Call {
        let call = Call { command, data: Bytes::new(), key: None };
        self.model.begin(SESSION, call.clone());
        call
    }

    fn payload(&self, call: &Call) -> Bytes {
        let serial = self.model.applied();
        let command = call.command.clone();
        Request { session: SESSION, serial, acknowledged: serial, command }.encode(&call.data)
    }

    fn apply(&mut self, call: &Call) -> Told {
        let index = self.model.applied() + 1;
        let payload = self.payload(call);
        let answer = self.store.apply(index, &payload);
        self.model.follow(index, &payload, &answer, &self.store);
        Ok(ClientResponse { index: Index(index), answer: Answer::decode(&answer)? })
    }

    fn ask(&self, query: &Query) -> Told {
        let answer = Answer::decode(&self.store.query(&query.encode()))?;
        Ok(ClientResponse { index: Index(self.model.applied()), answer })
    }

    fn assert_violated(&self, part: &str) {
        let violation = self.model.violation().unwrap_or_default();
        assert!(violation.contains(part), "{part} in `{violation}`");
    }
}

fn delete() -> Command {
    Command::Delete { file: "model-a".to_owned() }
}

#[test]
fn a_refusal_that_is_not_predicted_is_a_violation() {
    let mut pair = Pair::new();
    let call = pair.begin(Command::batch([(delete(), &[][..])]).0);
    let refusal = Refusal::NeedsLevel { needed: FeatureLevel::LOCKS, level: FeatureLevel::FIRST };
    let payload = pair.payload(&call);
    let answer = jangada_files::internal::encode_reply(&Err(refusal));
    pair.model.follow(3, &payload, &answer, &pair.store);
    pair.assert_violated("is answered Err(\"NeedsLevel\"); the model says Ok(Batch(");
}

#[test]
fn a_client_must_be_told_what_the_log_has() {
    let mut pair = Pair::new();
    let call = pair.begin(delete());
    pair.apply(&call).unwrap();
    pair.model.end(SESSION, &call, &Err(Refusal::NoSuchFile { file: String::new() }.into()));
    pair.assert_violated("meanwhile the log had");
}

#[test]
fn what_is_not_done_is_never_applied() {
    let not_done = || Err(ClientError::NotDone(NotDone::Timeout(Default::default())));
    let mut early = Pair::new();
    let mut late = Pair::new();
    let call = early.begin(delete());
    early.apply(&call).unwrap();
    early.model.end(SESSION, &call, &not_done());
    early.assert_violated("but it was");
    let call = late.begin(delete());
    late.model.end(SESSION, &call, &not_done());
    late.apply(&call).unwrap();
    late.assert_violated("which no client waits for");
}

/// The client has got the refusal, and then no answer to its stand-in.
#[test]
fn a_command_that_was_refused_for_the_level_may_be_reported_as_not_done() {
    let mut pair = Pair::at(FeatureLevel::LOCKS);
    let limits = Command::SetCapacity { file_bytes: Some(1), store_bytes: None, files: None };
    let call = pair.begin(limits);
    pair.apply(&call).unwrap_err();
    let not_done = ClientError::NotDone(NotDone::Timeout(Default::default()));
    pair.model.end(SESSION, &call, &Err(not_done));
    assert_eq!(pair.model.violation(), None);
}

#[test]
fn a_query_must_include_what_was_applied_before_it_began() {
    let mut pair = Pair::new();
    let query = Query::Stat { file: "model-a".to_owned() };
    let old = pair.ask(&query);
    let call = pair.begin(delete());
    pair.apply(&call).unwrap();
    pair.model.check_query(&query, Some(2), &old);
    pair.model.check_query(&query, None, &old);
    assert_eq!(pair.model.violation(), None);
    pair.model.check_query(&query, Some(3), &old);
    pair.assert_violated("the model says Err(\"NoSuchFile\")");
}

#[test]
fn a_page_of_changes_has_all_of_them_in_order() {
    let query = Query::Changes { after: 0, limit: 10 };
    let lies: [fn(&mut Vec<jangada_files::Change>, &mut u64); 4] = [
        |changes, _| changes.reverse(),
        |changes, _| changes.truncate(1),
        |changes, _| changes[0].revision += 1,
        |changes, next| {
            *changes = Vec::new();
            *next = 1;
        },
    ];
    for lie in lies {
        let mut pair = Pair::new();
        let mut told = pair.ask(&query);
        pair.model.check_query(&query, Some(2), &told);
        assert_eq!(pair.model.violation(), None);
        if let Ok(ClientResponse { answer: Answer::Changes { changes, next }, .. }) = &mut told {
            lie(changes, next);
        }
        pair.model.check_query(&query, Some(2), &told);
        pair.assert_violated("the model says [Change");
    }
}
