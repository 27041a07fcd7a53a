//! These tests run the log's writer on a fake file system, where the process can die after any
//! system call, and any call can fail. No durable write may be lost.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use rand::Rng;
use rand_chacha::ChaCha8Rng;
use vfs::Vfs;
use writer::Writer;

use super::*;
use crate::disk::{Change, Disk, Outcome, is_zeroed};
use crate::tests::{DiskHarness, Run, identity, rng};
use crate::{DiskError, DiskFault};

/// A directory in memory that tracks what is durable.
#[derive(Clone)]
struct ModelVfs(Rc<RefCell<Medium>>);

struct Medium {
    files: Vec<Inode>,
    /// The file that each name refers to, now and when the directory was last synced.
    names: Names,
    durable: Names,
    /// The changes to names since then.
    pending: Vec<Rename>,
    /// How many removed segments were reused.
    reused: usize,
    calls: usize,
    /// The last call that succeeds before the process dies.
    dies: usize,
    full: bool,
    /// The maximum size of all files.
    room: usize,
    rng: ChaCha8Rng,
}

type Names = BTreeMap<String, usize>;

#[derive(Clone)]
enum Rename {
    /// Gives a file this name, and no other.
    Give(String, usize),
    Remove(String),
}

#[derive(Clone, Default)]
struct Inode {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    /// The ranges of the writes that are not durable.
    written: Vec<(usize, usize)>,
    /// The end of what was written to the file, other than zeros, and synced since it became a
    /// segment or a pack. Nothing before that is overwritten.
    end: usize,
}

const SMALL: Options = Options {
    segment_bytes: 300 << 10,
    pack_bytes: 100 << 10,
    unreferenced_bytes: 1 << 20,
    cached_bytes: 0,
    ..FILE_OPTIONS
};

impl Medium {
    fn new(rng: ChaCha8Rng) -> Self {
        Self {
            files: Vec::new(),
            names: Names::new(),
            durable: Names::new(),
            pending: Vec::new(),
            reused: 0,
            calls: 0,
            dies: usize::MAX,
            full: false,
            room: usize::MAX,
            rng,
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.rng.next_u64() % limit as u64) as usize
    }

    /// Every call begins with this.
    fn call(&mut self, takes_room: bool) -> io::Result<()> {
        self.calls += 1;
        match () {
            () if self.calls > self.dies => Err(io::Error::other("it is dead")),
            () if self.full && takes_room => Err(ErrorKind::StorageFull.into()),
            () => Ok(()),
        }
    }

    fn rename(&mut self, rename: Rename) {
        rename.apply(&mut self.names);
        self.pending.push(rename);
    }

    /// Simulates a power failure: of each write that no sync has covered, everything, a part or
    /// nothing survives, and each change of a name either survives or does not.
    fn crash(&mut self) {
        let mut names = std::mem::take(&mut self.durable);
        for rename in std::mem::take(&mut self.pending) {
            if self.below(2) == 0 {
                rename.apply(&mut names);
            }
        }
        for place in 0..self.files.len() {
            if !names.values().any(|it| *it == place) {
                self.files[place] = Inode::default();
                continue;
            }
            let mut file = std::mem::take(&mut self.files[place]);
            let least = file.durable.len();
            let most = file.bytes.len();
            let size = match self.below(3) {
                0 => least,
                1 => most,
                _ => least + self.below(most - least + 1),
            };
            file.durable.extend(vec![0; size - least]);
            for (start, end) in std::mem::take(&mut file.written) {
                let fate = self.below(3);
                let kept = match fate {
                    0 => start,
                    1 => end,
                    _ => start + self.below(end - start),
                };
                let kept = kept.min(file.durable.len());
                if start < kept {
                    file.durable[start..kept].copy_from_slice(&file.bytes[start..kept]);
                }
            }
            file.bytes.clone_from(&file.durable);
            self.files[place] = file;
        }
        self.names = names.clone();
        self.durable = names;
        self.dies = usize::MAX;
        self.full = false;
    }
}

impl Rename {
    fn apply(&self, names: &mut Names) {
        match self {
            Rename::Give(name, file) => {
                names.retain(|_, it| *it != *file);
                names.insert(name.clone(), *file);
            }
            Rename::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

impl Vfs for ModelVfs {
    type File = usize;

    fn create(&mut self, name: &str) -> io::Result<usize> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        medium.files.push(Inode::default());
        let file = medium.files.len() - 1;
        medium.rename(Rename::Give(name.to_owned(), file));
        Ok(file)
    }

    fn open(&mut self, name: &str) -> io::Result<usize> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        medium.names.get(name).copied().ok_or(ErrorKind::NotFound.into())
    }

    fn allocate(&mut self, file: &usize, bytes: u64) -> io::Result<bool> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(true)?;
        let taken: usize = medium.names.values().map(|it| medium.files[*it].bytes.len()).sum();
        let there = &mut medium.files[*file].bytes;
        let most = there.len().saturating_add(medium.room.saturating_sub(taken));
        // Some file systems keep a partial allocation.
        there.extend(vec![0; most.min(bytes as usize) - there.len()]);
        if most < bytes as usize { Err(ErrorKind::StorageFull.into()) } else { Ok(true) }
    }

    fn allocated_bytes(&self, name: &str) -> u64 {
        let medium = self.0.borrow();
        medium.names.get(name).map_or(0, |file| medium.files[*file].bytes.len() as u64)
    }

    fn shorten(&mut self, file: &usize, bytes: u64) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        let file = &mut medium.files[*file];
        file.bytes.truncate(bytes as usize);
        file.durable.truncate(bytes as usize);
        Ok(())
    }

    fn write(&mut self, file: &usize, at: u64, bytes: &[u8]) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        let file = &mut medium.files[*file];
        let place = (at as usize, at as usize + bytes.len());
        let there = file.bytes.get_mut(place.0..place.1).expect("room was set aside");
        // A write for which there was no space is retried.
        assert!(place.0 >= file.end || there == bytes, "written once");
        there.copy_from_slice(bytes);
        file.written.push(place);
        Ok(())
    }

    fn sync(&mut self, file: &usize) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        let file = &mut medium.files[*file];
        let written = file.written.drain(..).rfind(|(at, end)| !is_zeroed(&file.bytes[*at..*end]));
        file.end = written.map_or(file.end, |(_, end)| end);
        file.durable.clone_from(&file.bytes);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        let file = *medium.names.get(from).ok_or(ErrorKind::NotFound)?;
        if to.ends_with(writer::TEMPORARY_SUFFIX) {
            medium.files[file].end = 0;
            medium.reused += usize::from(from.ends_with(writer::TEMPORARY_SUFFIX));
        }
        medium.rename(Rename::Give(to.to_owned(), file));
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        medium.rename(Rename::Remove(name.to_owned()));
        Ok(())
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        let medium = &mut *self.0.borrow_mut();
        medium.call(false)?;
        medium.pending.clear();
        medium.durable.clone_from(&medium.names);
        Ok(())
    }
}

/// The directory as a process sees it.
struct ModelDisk {
    model: ModelVfs,
    writer: Writer<ModelVfs>,
    outcome: Option<Outcome>,
}

impl ModelDisk {
    fn open(model: &ModelVfs) -> Self {
        let writer = Writer::new(model.clone(), PathBuf::new(), SMALL.segment_bytes);
        Self { model: model.clone(), writer, outcome: None }
    }
}

impl DiskFiles for ModelDisk {
    fn files(&self) -> Result<Vec<FileId>, DiskError> {
        let medium = self.model.0.borrow();
        let mut files: Vec<_> =
            medium.names.keys().filter_map(|it| FileId::from_name(it)).collect();
        files.sort_unstable();
        Ok(files)
    }

    fn read(&self, file: FileId) -> Result<Bytes, DiskError> {
        let medium = self.model.0.borrow();
        let place = medium.names.get(&file.to_string()).ok_or(DiskError::Gone(file))?;
        Ok(Bytes::copy_from_slice(&medium.files[*place].bytes))
    }

    fn read_range(&self, file: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        let bytes = self.read(file)?;
        Ok(bytes.slice(at as usize..bytes.len().min(at as usize + length)))
    }
}

impl Disk for ModelDisk {
    fn submit(&mut self, changes: Vec<Change>, _: Time) {
        self.outcome = Some(self.writer.apply(changes));
    }

    fn poll(&mut self, _: Time) -> Option<Outcome> {
        let outcome = self.outcome.take();
        if matches!(outcome, Some(Outcome::Done)) {
            self.writer.preallocate();
        }
        outcome
    }

    fn wait(&mut self) -> Outcome {
        self.poll(Time::default()).expect("a batch under way")
    }
}

/// Processes that write to the directory, one after the other.
struct Processes {
    model: ModelVfs,
    seed: u64,
    /// After how many calls each process dies, the next one last; random when this is empty.
    lifetimes: Vec<usize>,
    log: Option<Rc<RefCell<SegmentLog<ModelDisk>>>>,
}

impl Processes {
    fn new(seed: u64, lifetimes: Vec<usize>) -> Self {
        let model = ModelVfs(Rc::new(RefCell::new(Medium::new(rng(seed, 3)))));
        let mut disk = ModelDisk::open(&model);
        SegmentLog::format(&mut disk, &identity(seed), &founding(), SMALL).unwrap();
        Self { model, seed, lifetimes, log: None }
    }
}

impl DiskHarness for Processes {
    fn start(&mut self) -> Box<dyn Storage> {
        let log = SegmentLog::open(ModelDisk::open(&self.model), identity(self.seed), SMALL);
        let log = Rc::new(RefCell::new(log.expect("a crash is no damage")));
        self.log = Some(log.clone());
        let medium = &mut *self.model.0.borrow_mut();
        let lifetime = self.lifetimes.pop().unwrap_or_else(|| medium.below(60));
        medium.dies = medium.calls.saturating_add(lifetime);
        Box::new(log)
    }

    fn apply_fault(&mut self, fault: DiskFault) {
        let medium = &mut *self.model.0.borrow_mut();
        match fault {
            DiskFault::Full => medium.full = true,
            DiskFault::Free => medium.full = false,
            DiskFault::Mend => {
                medium.full = false;
                medium.dies = usize::MAX;
            }
            _ => {}
        }
    }

    fn server_stopped(&mut self, orderly: bool, now: Time) {
        if let (Some(log), true) = (self.log.take(), orderly) {
            log.borrow_mut().flush(now);
        }
        self.model.0.borrow_mut().crash();
    }
}

/// TRAPS 7, 74: processes that die at any point, on a disk that is full at times.
#[test]
fn trap_74_killed_processes_keep_durable_writes() {
    let mut torn = 0;
    let mut failed = 0;
    let mut reused = 0;
    for seed in 0..40 {
        let mut run = Run::new(seed, Processes::new(seed, Vec::new()));
        for _ in 0..200 {
            run.step();
        }
        run.disk.apply_fault(DiskFault::Mend);
        run.end(true);
        torn += run.torn;
        failed += run.failed;
        reused += run.disk.model.0.borrow().reused;
    }
    assert!(torn > 10 && failed > 60 && reused > 10, "{torn} {failed} {reused}");
}

/// The first process dies after each of its calls in turn: every write, sync, rename and removal.
#[test]
fn trap_74_a_process_dies_after_every_single_call() {
    let mut calls = 0;
    for seed in 0..3 {
        for lifetime in 0.. {
            let mut run = Run::new(seed, Processes::new(seed, vec![usize::MAX / 2, lifetime]));
            let before = run.disk.model.0.borrow().calls;
            for _ in 0..150 {
                let choice = run.below(25);
                run.act(choice);
            }
            run.disk.apply_fault(DiskFault::Mend);
            run.end(true);
            if run.failed == 0 {
                calls += run.disk.model.0.borrow().calls - before;
                break;
            }
        }
    }
    assert!(calls > 200, "{calls} calls");
}

/// A failed sync is final, even if its error says that there is no space. Before the first sync, a
/// full disk is not a failure.
#[test]
fn full_disk_is_distinct_from_failed_sync() {
    let model = ModelVfs(Rc::new(RefCell::new(Medium::new(rng(1, 3)))));
    let mut disk = ModelDisk::open(&model);
    SegmentLog::format(&mut disk, &identity(1), &founding(), SMALL).unwrap();
    let create = |number| {
        let file = FileId::Log(number);
        let bytes = 400 << 10;
        Change::Create { file, bytes, urgent: false }
    };
    let write =
        |number| Change::Write { file: FileId::Log(number), at: 8, bytes: vec![1; 8].into() };
    model.0.borrow_mut().full = true;
    // Writing the same bytes again is not prevented by those that are there.
    let file = disk.read(FileId::Log(1)).unwrap();
    let again = Change::Write { file: FileId::Log(1), at: 0, bytes: file[..8].to_vec().into() };
    let changes = vec![again, create(2), write(2)];
    let Outcome::Full(back) = disk.writer.apply(changes.clone()) else { panic!("it is full") };
    assert_eq!(back, changes, "as they were");
    assert_eq!(disk.files().unwrap(), [FileId::Log(1)], "nothing is left of it");
    model.0.borrow_mut().full = false;
    assert!(matches!(disk.writer.apply(back), Outcome::Done));
    assert_eq!(&disk.read(FileId::Log(2)).unwrap()[..24], [[0; 8], [1; 8], [0; 8]].as_flattened());
    let calls = model.0.borrow().calls;
    // The write is done, the sync is not.
    model.0.borrow_mut().dies = calls + 1;
    let write = Change::Write { file: FileId::Log(2), at: 16, bytes: vec![1; 8].into() };
    assert!(matches!(disk.writer.apply(vec![write]), Outcome::Failed(_)));
}

/// The reserve is only given up for files that then fit, and takes back any space that becomes
/// free: otherwise, those who need it would have to wait until it is complete.
#[test]
fn reserve_shrinks_and_grows_with_free_space() {
    let model = ModelVfs(Rc::new(RefCell::new(Medium::new(rng(1, 3)))));
    let mut disk = ModelDisk::open(&model);
    let kib = |disk: &ModelDisk| {
        let medium = model.0.borrow();
        let size = medium.names.get(writer::RESERVE).map(|file| medium.files[*file].bytes.len());
        assert_eq!(size.unwrap_or(0) as u64, disk.writer.reserve());
        disk.writer.reserve() >> 10
    };
    disk.writer.preallocate();
    assert_eq!(kib(&disk), 300);
    // All but 50 KiB is for the reserve and the next segment.
    model.0.borrow_mut().room = 650 << 10;
    let create = |number, kib: u64| {
        let file = FileId::Pack(number);
        let bytes = kib << 10;
        vec![Change::Create { file, bytes, urgent: true }]
    };
    assert!(matches!(disk.writer.apply(create(1, 100)), Outcome::Done));
    assert!(matches!(disk.writer.apply(create(2, 290)), Outcome::Full(_)), "that is too much");
    assert_eq!(kib(&disk), 200);
    // The second file takes some of the reserve, the third one does not fit.
    let files = [create(3, 290), create(4, 100), create(5, 290)].concat();
    assert!(matches!(disk.writer.apply(files), Outcome::Full(_)));
    assert_eq!(kib(&disk), 200);
    // There is space for half of what is missing.
    model.0.borrow_mut().room = 350 << 10;
    for grown in [218, 237, 237] {
        disk.writer.preallocate();
        assert_eq!(kib(&disk), grown);
    }
    model.0.borrow_mut().room = 400 << 10;
    disk.writer.preallocate();
    assert_eq!(kib(&disk), 300);
}

/// New segments reuse removed ones, unless something else needs their space.
#[test]
fn removed_segments_are_written_to_again() {
    let model = ModelVfs(Rc::new(RefCell::new(Medium::new(rng(1, 3)))));
    let mut disk = ModelDisk::open(&model);
    let segment = |number: u64| {
        let file = FileId::Log(number);
        let write = Change::Write { file, at: number * 8, bytes: vec![1; 8].into() };
        vec![Change::Create { file, bytes: SMALL.segment_bytes, urgent: false }, write]
    };
    let remove = |number| Change::Remove { file: FileId::Log(number) };
    for number in 1..=3 {
        assert!(matches!(disk.writer.apply(segment(number)), Outcome::Done));
    }
    let made = model.0.borrow().files.len();
    assert!(matches!(disk.writer.apply((1..=3).map(remove).collect()), Outcome::Done));
    assert_eq!(disk.files().unwrap(), []);
    assert!(matches!(disk.writer.apply(segment(4)), Outcome::Done));
    let bytes = disk.read(FileId::Log(4)).unwrap();
    let second_and_own = [[0; 8], [1; 8], [0; 8], [1; 8]];
    assert_eq!(&bytes[8..40], second_and_own.as_flattened());
    assert_eq!(model.0.borrow().files.len(), made, "no other file was made");
    // The first one is still kept; there is space either for it or for a pack.
    let there = 3 * SMALL.segment_bytes as usize;
    model.0.borrow_mut().room = there;
    let pack = Change::Create { file: FileId::Pack(1), bytes: SMALL.pack_bytes, urgent: true };
    assert!(matches!(disk.writer.apply(vec![pack]), Outcome::Done));
    assert!(model.0.borrow().names.keys().all(|name| !name.ends_with(".log.new")));
}
