//! In these tests, founders hold elections over connections that break, while they crash and lose
//! their disks. Each bootstrap must get exactly one id of its own.

use std::cell::RefCell;
use std::collections::VecDeque;

use jangada_raft::internal::majority;
use jangada_raft::{
    AppendEntries, Configuration, Index, Position, RequestVote, RequestVoteReply, Round, Term,
};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::Attachment;

/// As much of a Raft server as takes part in a first election. Its log is empty, or it is not.
struct Founder {
    bootstrap: Arc<Bootstrap>,
    record: Arc<Mutex<String>>,
    term: Term,
    voted_for: Option<ServerId>,
    has_voted: bool,
    has_entries: bool,
    /// Those that have voted for it in this term, while it campaigns.
    votes: Option<BTreeSet<ServerId>>,
    /// The ids under which something had been committed when it began to.
    used: BTreeSet<Uuid>,
}

/// One end of a connection, and what is on the way to it: a status, or else a message.
struct End {
    link: LinkBootstrap,
    inbox: VecDeque<Result<Vec<u8>, Message>>,
}

struct World {
    rng: ChaCha8Rng,
    ids: Vec<ServerId>,
    founders: BTreeMap<ServerId, Founder>,
    /// By the server at this end, and the one at the other.
    ends: BTreeMap<(ServerId, ServerId), End>,
    /// The ids under which somebody was elected, and those under which a majority has had entries.
    elected: BTreeSet<Uuid>,
    committed: BTreeSet<Uuid>,
}

impl World {
    fn new(seed: u64) -> Self {
        let ids: Vec<_> = (1..=2 + seed % 4).map(ServerId).collect();
        let (founders, ends, elected, committed) = Default::default();
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let mut world = Self { rng, ids: ids.clone(), founders, ends, elected, committed };
        for id in ids {
            world.replace_disk(id);
        }
        world
    }

    fn replace_disk(&mut self, id: ServerId) {
        // A record, so that the seed draws the number of the disk.
        let disk = Uuid::from_u64_pair(self.rng.next_u64(), self.rng.next_u64());
        let founder = Founder {
            bootstrap: Bootstrap::in_memory(&Role::Server(id)),
            record: Arc::new(Mutex::new(format!("{disk} 0 -"))),
            term: Term(0),
            voted_for: None,
            has_voted: false,
            has_entries: false,
            votes: None,
            used: BTreeSet::new(),
        };
        self.founders.insert(id, founder);
        self.restart(id);
    }

    fn restart(&mut self, id: ServerId) {
        for other in self.ids.clone() {
            self.disconnect(id, other);
        }
        let founder = self.founders.get_mut(&id).unwrap();
        let bootstrap = PersistentState::founding(Configuration::new(self.ids.iter().copied()));
        let state = PersistentState { recovering: !founder.has_voted, ..bootstrap };
        let record = founder.record.clone();
        let text = lock(&founder.record).clone();
        let keep = move |text: &str| {
            text.clone_into(&mut lock(&record));
            Ok(())
        };
        let empty = Some(&state).filter(|_| !founder.has_entries);
        founder.bootstrap =
            Bootstrap::of_server(id, empty, Some(&text), Uuid::new_v4, keep).unwrap();
        founder.votes = None;
    }

    fn connect(&mut self, one: ServerId, other: ServerId) {
        if one == other || self.ends.contains_key(&(one, other)) {
            return;
        }
        let statuses = [one, other].map(|id| self.founders[&id].bootstrap.status());
        for (at, to, [own, others]) in [(one, other, [0, 1]), (other, one, [1, 0])] {
            let own = statuses[own].clone();
            let others = BootstrapStatus::clone(&statuses[others]);
            let Ok(link) = self.founders[&at].bootstrap.admit(Some(to), own, others) else {
                return self.disconnect(one, other);
            };
            self.ends.insert((at, to), End { link, inbox: VecDeque::new() });
        }
    }

    fn disconnect(&mut self, one: ServerId, other: ServerId) {
        self.ends.remove(&(one, other));
        self.ends.remove(&(other, one));
    }

    /// Sends a message, or only a keepalive.
    fn send(&mut self, from: ServerId, to: ServerId, message: Option<Message>) {
        let Some(end) = self.ends.get(&(from, to)) else { return };
        let Ok(notice) = end.link.notice() else { return self.disconnect(from, to) };
        let inbox = &mut self.ends.get_mut(&(to, from)).unwrap().inbox;
        inbox.extend(notice.map(Ok).into_iter().chain(message.map(Err)));
    }

    fn campaign(&mut self, id: ServerId) {
        let founder = self.founders.get_mut(&id).unwrap();
        // It would get no pre-votes.
        if founder.bootstrap.status().charter.is_none() {
            return;
        }
        founder.term = founder.term.next();
        founder.voted_for = Some(id);
        founder.has_voted = true;
        founder.votes = Some([id].into());
        founder.used = self.committed.clone();
        let term = founder.term;
        let length = u64::from(founder.has_entries);
        let last_log = Position::new(Term(length), Index(length));
        let request = RequestVote { term, last_log, pre_vote: false, forced: None };
        for to in self.ids.clone() {
            self.send(id, to, Some(request.into()));
        }
    }

    fn replicate(&mut self, from: ServerId, to: ServerId) {
        let Founder { term, has_entries: true, .. } = self.founders[&from] else { return };
        let prev_log = Position::default();
        let last = Index(1);
        let append =
            AppendEntries { term, prev_log, last, leader_commit: Index(0), round: Round(0) };
        self.send(from, to, Some(append.into()));
    }

    fn receive(&mut self, at: ServerId, from: ServerId) {
        let Some(End { link, inbox }) = self.ends.get_mut(&(at, from)) else { return };
        let passed = match inbox.pop_front() {
            None => return,
            Some(Ok(notice)) => link.take_notice(&notice).map(|_| None),
            Some(Err(message)) => {
                let packet = Packet::Message { message, attachment: Attachment::Empty };
                link.may_deliver(&packet).map(|passes| passes.then_some(message))
            }
        };
        match passed {
            Ok(message) => {
                if let Some(message) = message {
                    self.step(at, from, message);
                }
            }
            Err(_) => self.disconnect(at, from),
        }
    }

    fn step(&mut self, at: ServerId, from: ServerId, message: Message) {
        let needed = majority(self.ids.len());
        let senders = self.founders[&from].bootstrap.id();
        let founder = self.founders.get_mut(&at).unwrap();
        match message {
            Message::RequestVote(RequestVote { term, last_log, .. }) => {
                if term > founder.term {
                    founder.term = term;
                    founder.voted_for = None;
                    founder.votes = None;
                }
                let is_behind = founder.has_entries && last_log == Position::default();
                if term == founder.term && !is_behind && founder.voted_for.is_none() {
                    founder.voted_for = Some(from);
                    founder.has_voted = true;
                    let vote =
                        RequestVoteReply { term, pre_vote: false, vote: Ok(()), early: false };
                    self.send(at, from, Some(vote.into()));
                }
            }
            Message::RequestVoteReply(reply) if reply.term == founder.term => {
                let Some(votes) = &mut founder.votes else { return };
                votes.insert(from);
                if votes.len() >= needed && !founder.has_entries {
                    let id = founder.bootstrap.id().expect("a leader knows its founding");
                    assert!(!founder.used.contains(&id), "two foundings have the id {id}");
                    self.elected.insert(id);
                    founder.has_entries = true;
                }
            }
            Message::AppendEntries(_) => {
                assert!(senders.is_some() && founder.bootstrap.id() == senders);
                founder.has_entries = true;
                founder.votes = None;
            }
            _ => {}
        }
        let holders = || self.founders.values().filter(|it| it.has_entries);
        let id = self.founders[&at].bootstrap.id();
        if holders().filter(|it| it.bootstrap.id() == id).count() >= needed {
            self.committed.extend(id);
        }
    }

    fn run(&mut self, loses_disks: bool) {
        for _ in 0..600 {
            let mut draw = |count: usize| self.rng.next_u32() as usize % count;
            let one = self.ids[draw(self.ids.len())];
            let other = self.ids[draw(self.ids.len())];
            match draw(200) {
                0..4 if loses_disks => self.replace_disk(one),
                0..6 => self.restart(one),
                6..12 => self.disconnect(one, other),
                12..32 => self.connect(one, other),
                32..44 => self.campaign(one),
                44..48 => self.replicate(one, other),
                48..70 => self.send(one, other, None),
                _ => self.receive(one, other),
            }
        }
    }

    /// Connects everybody, and lets one after the other campaign.
    fn heal(&mut self) {
        let ids = self.ids.clone();
        let pairs = || ids.iter().flat_map(|one| ids.iter().map(move |other| (*one, *other)));
        for candidate in ids.iter().cycle().take(3 * ids.len()) {
            self.campaign(*candidate);
            for (one, other) in pairs().cycle().take(4 * ids.len() * ids.len()) {
                self.connect(one, other);
                self.send(one, other, None);
                self.replicate(one, other);
                while self.ends.get(&(other, one)).is_some_and(|end| !end.inbox.is_empty()) {
                    self.receive(other, one);
                }
            }
        }
    }
}

#[test]
fn founders_that_keep_their_disks_come_to_one_id() {
    for seed in 0..400 {
        let mut world = World::new(seed);
        world.run(false);
        world.heal();
        let known: BTreeSet<_> = world.founders.values().map(|it| it.bootstrap.id()).collect();
        assert_eq!(world.elected.len(), 1, "seed {seed}");
        assert_eq!(known, [world.elected.first().copied()].into(), "seed {seed}");
    }
}

thread_local! {
    static WARNINGS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Keeps the warnings of each thread, and so of each test, apart.
struct Warnings;

impl log::Log for Warnings {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        WARNINGS.with_borrow_mut(|all| all.push(record.args().to_string()));
    }

    fn flush(&self) {}
}

#[test]
fn a_founder_says_once_for_whom_it_waits() {
    log::set_logger(&Warnings).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    for loses_disk in [false, true] {
        let mut world = World::new(1);
        let [a, b, c] = [1, 2, 3].map(ServerId);
        // Before its vote, it is free to found the cluster with somebody else.
        world.connect(a, b);
        world.disconnect(a, b);
        world.connect(a, b);
        world.campaign(a);
        for _ in 0..2 {
            world.receive(b, a);
        }
        assert!(world.founders[&b].has_voted && WARNINGS.take().is_empty());

        world.disconnect(a, b);
        for _ in 0..3 {
            world.connect(b, c);
            world.disconnect(b, c);
        }
        let [said] = &WARNINGS.take()[..] else { panic!("there must be one warning") };
        assert!(said.contains("waits for S1 to") && said.contains("Start S1 again"), "{said}");

        if loses_disk {
            world.replace_disk(a);
        }
        world.heal();
        assert_eq!(world.elected.len(), 1);
        WARNINGS.take();
        world.restart(a);
        assert_eq!(WARNINGS.take(), [""; 0]);
    }
}

#[test]
fn founding_again_gives_another_id() {
    let bootstraps_again = |seed: &u64| {
        let mut world = World::new(*seed);
        for _ in 0..2 {
            world.run(true);
            for id in world.ids.clone() {
                if !world.rng.next_u32().is_multiple_of(4) {
                    world.replace_disk(id);
                }
            }
        }
        world.heal();
        world.committed.len() > 1
    };
    assert!((0..400).filter(bootstraps_again).count() > 40);
}

#[test]
fn a_founder_whose_disk_was_full_signs_at_the_next_pre_vote() {
    let empty = |disk| BootstrapStatus { disk: Some(Uuid::from_u128(disk)), ..Default::default() };
    let mut writes = [Err("the disk is full".to_owned()), Ok(())].into_iter();
    let mut agreement = Agreement::new(empty(1), Box::new(move |_| writes.next().unwrap()));
    let [own, other] = [1, 2].map(ServerId);
    agreement.become_founder(own, vec![own, other], false).unwrap();
    assert!(agreement.observe(other, Some(Arc::new(empty(2)))).is_err());
    let term = Term(1);
    let last_log = Position::default();
    let request = RequestVote { term, last_log, pre_vote: true, forced: None };
    assert_eq!(agreement.may_deliver(other, &empty(2), &request.into()), Ok(true));
    assert!(agreement.own().charter.is_some());
}
