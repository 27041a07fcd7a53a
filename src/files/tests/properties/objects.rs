//! Random histories of the commands that have attributes, compared with a model, and with a twin
//! that neither prepares entries nor takes snapshots.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::testing::objects::{
    at, complete, copy, label, move_to, put, rich, set_attributes, typed,
};
use crate::testing::{Harness, MemoryChunkStore, append, cases, delete, name, pattern};
use crate::{Answer, Attributes, Command, Deletion, Multipart, Query};

#[derive(Clone, Debug)]
enum Step {
    /// Changes of files, in a batch that is refused at its end or not.
    Batch(Vec<(u8, Edit)>, bool),
    DeleteEach(Vec<u8>),
    /// A part with its size, and whether its offset is declared as if all parts had that size.
    Part(u32, usize, bool),
    /// A part from a file, between two places in it.
    CopyPart(u32, u8, [prop::sample::Index; 2]),
    Complete,
    Snapshot,
    Restart,
}

#[derive(Clone, Debug)]
enum Edit {
    Put(usize, Attributes),
    Append(usize),
    CopyTo(u8),
    MoveTo(u8),
    Set(Attributes),
}

fn step() -> impl Strategy<Value = Step> {
    let sizes = [0, 1, 1024, 2048, 3072, 5000, 17 << 10, 30_001, 45 << 10].as_slice();
    let size = prop::sample::select(sizes);
    let file = 0..4_u8;
    let attributes =
        prop::sample::select(vec![Attributes::default(), typed("t"), at(-5, rich("e"))]);
    let edit = prop_oneof![
        2 => (size.clone(), attributes.clone()).prop_map(|(size, it)| Edit::Put(size, it)),
        1 => size.clone().prop_map(Edit::Append),
        1 => file.clone().prop_map(Edit::CopyTo),
        1 => file.clone().prop_map(Edit::MoveTo),
        1 => attributes.prop_map(Edit::Set),
    ];
    let edits = prop::collection::vec((file.clone(), edit), 1..3);
    prop_oneof![
        8 => (edits, prop::bool::weighted(0.2)).prop_map(|(edits, fails)| Step::Batch(edits, fails)),
        1 => prop::collection::vec(file.clone(), 0..3).prop_map(Step::DeleteEach),
        6 => (1..5_u32, size, any::<bool>()).prop_map(|(number, size, at)| Step::Part(number, size, at)),
        2 => (1..5_u32, file, any::<[prop::sample::Index; 2]>()).prop_map(|(number, file, ends)| Step::CopyPart(number, file, ends)),
        2 => Just(Step::Complete),
        2 => Just(Step::Snapshot),
        2 => Just(Step::Restart),
    ]
}

type Model = BTreeMap<String, (Vec<u8>, Attributes)>;

struct Run {
    harness: Harness,
    chunks: MemoryChunkStore,
    files: Model,
    upload: Multipart,
    parts: BTreeMap<u32, Vec<u8>>,
    /// The files after the steps since the last snapshot, by log index.
    past: Vec<(u64, Model)>,
}

/// Returns the command and its data, and whether it is possible, and makes it in the model.
fn edit(
    files: &mut Model,
    file: &str,
    edit: Edit,
    number: u128,
    now: i64,
) -> (Command, Vec<u8>, bool) {
    let old = files.get(file).cloned();
    let is_possible = old.is_some() || matches!(edit, Edit::Put(..));
    let (content, before) = old.unwrap_or_default();
    let dated = |it: Attributes| if it.modified.is_some() { it } else { at(now, it) };
    let mut target = file.to_owned();
    let mut data = Vec::new();
    let (command, after) = match edit {
        Edit::Put(size, attributes) => {
            data = pattern(size, now as usize);
            (put(number, file, size, attributes.clone()), (data.clone(), dated(attributes)))
        }
        Edit::Append(size) => {
            data = pattern(size, now as usize);
            let kept = Attributes { etag: None, checksum: None, ..before };
            (append(file), ([&content[..], &data].concat(), at(now, kept)))
        }
        Edit::CopyTo(to) => {
            target = name(to);
            (copy(file, number, &target, None), (content, at(now, before)))
        }
        Edit::MoveTo(to) => {
            files.remove(file);
            target = name(to);
            (move_to(file, &target), (content, before))
        }
        Edit::Set(given) => {
            let etag = given.etag.clone().or(before.etag);
            let checksum = given.checksum.clone().or(before.checksum);
            (
                set_attributes(file, given.clone()),
                (content, dated(Attributes { etag, checksum, ..given })),
            )
        }
    };
    files.insert(target, after);
    (command, data, is_possible)
}

impl Run {
    fn new() -> Self {
        let mut harness = Harness::with_attributes();
        let chunks = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunks.clone()));
        let upload = harness.begin(&name(0));
        Self {
            harness,
            chunks,
            files: Model::new(),
            upload,
            parts: BTreeMap::new(),
            past: Vec::new(),
        }
    }

    fn step(&mut self, step: Step) {
        let Self { harness, chunks, files, upload, parts, past } = self;
        let now = harness.log.len() as i64 + 1;
        match step {
            Step::Batch(edits, fails) => {
                let mut after = files.clone();
                let mut made: Vec<_> = ((now as u128) << 64..)
                    .zip(edits)
                    .map(|(number, (file, it))| edit(&mut after, &name(file), it, number, now))
                    .collect();
                made.extend(fails.then(|| (delete("nothing"), Vec::new(), false)));
                let (batch, data) =
                    Command::batch(made.iter().map(|(it, data, _)| (it.clone(), &data[..])));
                let is_done = harness.run_timed(batch, &data).is_ok();
                assert_eq!(is_done, made.iter().all(|(.., is_possible)| *is_possible));
                if is_done {
                    *files = after;
                }
            }
            Step::DeleteEach(numbers) => {
                let names: Vec<_> = numbers.into_iter().map(name).collect();
                files.retain(|name, _| !names.contains(name));
                let files = names.into_iter().map(Deletion::new).collect();
                harness.run_timed(Command::DeleteEach { files }, b"").unwrap();
            }
            Step::Part(number, size, guesses) => {
                let before: usize = parts.range(..number).map(|(_, part)| part.len()).sum();
                let at = if guesses { (number as usize - 1) * size } else { before };
                parts.insert(number, pattern(size, now as usize));
                harness.part(upload, number, at as u64, &parts[&number]).unwrap();
            }
            Step::CopyPart(number, file, ends) => {
                let Some((content, _)) = files.get(&name(file)) else { return };
                let mut ends = ends.map(|end| end.index(content.len() + 1));
                ends.sort_unstable();
                parts.insert(number, content[ends[0]..ends[1]].to_vec());
                let upload = upload.clone();
                let range = Some(ends[0] as u64..ends[1] as u64);
                let copy =
                    Command::CopyPart { upload, label: label(number), file: name(file), range };
                harness.run_timed(copy, b"").unwrap();
            }
            Step::Complete if parts.is_empty() => {}
            Step::Complete => {
                harness.run_timed(complete(upload, parts.keys().copied()), b"").unwrap();
                let content = std::mem::take(parts).into_values().flatten().collect();
                files.insert(name(0), (content, at(now, typed("video/mp4"))));
                *upload = harness.begin(&name(0));
            }
            Step::Snapshot | Step::Restart => {
                chunks.take_snapshot(&mut harness.store);
                past.clear();
                if matches!(step, Step::Restart) {
                    harness.store = chunks.restored(&harness.store, now as u64 - 1);
                }
            }
        }
        past.push((harness.log.len() as u64, files.clone()));
    }

    fn check(&self) {
        for (name, (content, attributes)) in &self.files {
            let file = self.harness.details(name);
            assert_eq!(
                (file.info.hash, &file.attributes),
                (blake3::hash(content).into(), attributes)
            );
            assert!(self.harness.cat(name).unwrap() == *content, "{name}");
        }
        let contents = self.files.values().map(|(content, _)| content).chain(self.parts.values());
        let bytes = contents.map(|content| content.len() as u64).sum();
        assert_eq!(self.harness.store.size(), (self.files.len() as u64, bytes));
        for (&(index, ref files), file) in
            self.past.iter().flat_map(|it| (0..4).map(move |file| (it, name(file))))
        {
            let expected = files.get(&file).map(|(content, it)| (content.len() as u64, it.clone()));
            let found = match self.harness.query(&Query::AttributesAt { file, index }) {
                Ok(Answer::VersionAttributes { version, attributes }) => {
                    Some((version.size, *attributes))
                }
                _ => None,
            };
            assert_eq!(found, expected);
        }
    }
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn random_history_with_attributes_matches_the_model(steps in prop::collection::vec(step(), 1..40)) {
        let mut run = Run::new();
        let mut twin = Harness::with_attributes();
        for step in steps {
            run.step(step);
            run.check();
            for payload in &run.harness.log[twin.log.len()..] {
                let _ = twin.apply(payload.clone());
            }
            prop_assert_eq!(run.harness.store.state_hash(), twin.store.state_hash());
        }
    }
}
