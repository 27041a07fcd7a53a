//! Applies random sequences of commands to the store and to a simple model of names and plain
//! bytes, and checks that both agree.

mod objects;

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::testing::{self, Harness, cases, create, uuid};
use crate::{Answer, Command, Limits, Query, Reply, open_session};

/// What a client does, with only a few names and uploads, so that commands collide often.
#[derive(Clone, Debug)]
enum Step {
    Create {
        name: u8,
        data: Vec<u8>,
        replace: bool,
    },
    Append {
        name: u8,
        data: Vec<u8>,
    },
    Delete {
        name: u8,
    },
    Rename {
        name: u8,
        to: u8,
    },
    /// Stages all chunks in this order, then uses the upload.
    Upload {
        name: u8,
        data: Vec<u8>,
        order: Vec<prop::sample::Index>,
        how: How,
    },
    /// Sends the payload that was applied this many steps ago once more.
    Retry {
        ago: usize,
    },
    Reopen,
}

#[derive(Clone, Copy, Debug)]
enum How {
    Create,
    Replace,
    Append,
    Discard,
}

const CHUNK: usize = 700;

fn step() -> impl Strategy<Value = Step> {
    let name = 0..5_u8;
    let data = || (0..3000_usize, any::<u8>()).prop_map(|(length, byte)| vec![byte; length]);
    let how = prop::sample::select(vec![How::Create, How::Replace, How::Append, How::Discard]);
    prop_oneof![
        3 => (name.clone(), data(), any::<bool>())
            .prop_map(|(name, data, replace)| Step::Create { name, data, replace }),
        4 => (name.clone(), data()).prop_map(|(name, data)| Step::Append { name, data }),
        1 => name.clone().prop_map(|name| Step::Delete { name }),
        1 => (name.clone(), 0..5_u8).prop_map(|(name, to)| Step::Rename { name, to }),
        3 => (name, data(), prop::collection::vec(any::<prop::sample::Index>(), 5), how)
            .prop_map(|(name, data, order, how)| Step::Upload { name, data, order, how }),
        3 => (1..8_usize).prop_map(|ago| Step::Retry { ago }),
        1 => Just(Step::Reopen),
    ]
}

fn text(name: u8) -> String {
    format!("dir/{name}")
}

/// The model: what the files must be.
type Model = BTreeMap<String, Vec<u8>>;

struct Run {
    harness: Harness,
    model: Model,
    /// The last uuid that was generated.
    drawn: u128,
}

impl Run {
    fn new() -> Self {
        // Few stored answers and sessions, so that these limits are reached.
        let limits = Limits { sessions: 2, unacknowledged: 3, ..Limits::default() };
        Self { harness: Harness::with(limits), model: Model::new(), drawn: 1 << 96 }
    }

    fn draw(&mut self) -> u128 {
        self.drawn += 1;
        self.drawn
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Create { name, data, replace } => {
                let create = if replace { testing::replace } else { create };
                let command = create(self.draw(), &text(name), data.len());
                let reply = self.harness.run(command, &data);
                self.created(&text(name), data, replace, &reply);
            }
            Step::Append { name, data } => {
                let reply = self.harness.append(&text(name), &data);
                self.appended(&text(name), &data, &reply);
            }
            Step::Delete { name } => {
                let reply = self.harness.delete(&text(name));
                assert_eq!(reply.is_ok(), self.model.remove(&text(name)).is_some());
            }
            Step::Rename { name, to } => {
                let file = text(name);
                let name = text(to);
                let reply = self.harness.rename(&file, &name);
                let possible = self.model.contains_key(&file) && !self.model.contains_key(&name);
                assert_eq!(reply.is_ok(), possible);
                if possible && let Some(data) = self.model.remove(&file) {
                    self.model.insert(name, data);
                }
            }
            Step::Upload { name, data, order, how } => self.upload(&text(name), data, order, how),
            Step::Retry { ago } => {
                let Some(place) = self.harness.log.len().checked_sub(ago) else { return };
                let payload = self.harness.log[place].clone();
                // This is not deduplicated: it would open another session.
                if payload != open_session() {
                    let _ = self.harness.apply(payload);
                }
            }
            Step::Reopen => self.harness.session = self.harness.open(),
        }
    }

    fn upload(&mut self, name: &str, data: Vec<u8>, order: Vec<prop::sample::Index>, how: How) {
        let upload = uuid(self.draw());
        let size = data.len() as u64;
        let onto = matches!(how, How::Append).then(|| self.harness.stat(name).ok()).flatten();
        let onto = onto.map(|info| info.uuid);
        let mut chunks: Vec<_> = (0..).step_by(CHUNK).zip(data.chunks(CHUNK)).collect();
        if chunks.is_empty() {
            chunks.push((0, &[]));
        }
        for place in order {
            let a = place.index(chunks.len());
            let b = chunks.len() - 1;
            chunks.swap(a, b);
            // A chunk may also come twice.
            chunks.push(chunks[a]);
        }
        for (offset, chunk) in chunks {
            self.harness.run(Command::Stage { upload, offset, onto }, chunk).unwrap();
        }
        let file = name.to_owned();
        let replace = matches!(how, How::Replace);
        match how {
            How::Create | How::Replace => {
                let uuid = uuid(self.draw());
                let upload = Some(upload);
                let command = Command::Create { uuid, name: file, size, upload, replace };
                let reply = self.harness.run(command, b"");
                self.created(name, data, replace, &reply);
            }
            How::Append => {
                let reply = self.harness.run(Command::AppendStaged { file, upload, size }, b"");
                self.appended(name, &data, &reply);
            }
            How::Discard => {
                self.harness.run(Command::Discard { upload }, b"").unwrap();
            }
        }
    }

    fn created(&mut self, name: &str, data: Vec<u8>, replace: bool, reply: &Reply) {
        assert_eq!(reply.is_ok(), replace || !self.model.contains_key(name), "{reply:?}");
        if let Ok(Answer::Created { file, .. }) = reply {
            assert_eq!(file.hash, blake3::hash(&data).into());
            self.model.insert(name.to_owned(), data);
        }
    }

    fn appended(&mut self, name: &str, data: &[u8], reply: &Reply) {
        assert_eq!(reply.is_ok(), self.model.contains_key(name), "{reply:?}");
        if let Some(content) = self.model.get_mut(name) {
            content.extend_from_slice(data);
        }
    }

    /// Checks that the store contains what the model does, and nothing else.
    fn check(&self) {
        let Ok(Answer::List { files, more: false }) =
            self.harness.query(&Query::List { after: None, limit: 100 })
        else {
            panic!("one page holds them all")
        };
        let names: Vec<_> = files.iter().map(|file| file.name.as_str()).collect();
        assert_eq!(names, self.model.keys().collect::<Vec<_>>());
        for (file, data) in files.iter().zip(self.model.values()) {
            assert_eq!(file.size, data.len() as u64);
            assert_eq!(file.hash, blake3::hash(data).into());
            assert_eq!(&self.harness.cat(file.name.as_str()).unwrap(), data);
        }
        let bytes = self.model.values().map(Vec::len).sum::<usize>() as u64;
        let total = self.harness.query(&Query::Checksum);
        assert!(matches!(total, Ok(Answer::Checksum { bytes: b, .. }) if b == bytes));
    }
}

proptest! {
    #![proptest_config(cases(128))]

    #[test]
    fn random_history_matches_the_model(steps in prop::collection::vec(step(), 1..60)) {
        let mut run = Run::new();
        for step in steps {
            let retried = matches!(step, Step::Retry { .. } | Step::Reopen);
            let before = retried.then(|| run.harness.store.digest());
            run.step(step);
            if let Some(before) = before {
                prop_assert_eq!(run.harness.store.digest(), before, "a retry changed the files");
            }
            run.check();
        }
    }
}
