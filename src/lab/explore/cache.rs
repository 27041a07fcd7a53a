//! The transition cache of the explorer, which is the model checker for the Raft core. The cache
//! interns every server state, message (*packet*) and invariant monitor that the search has
//! reached: each is stored once, and is referred to by a `u32` number.
//!
//! The effect of an action on a server, its *outcome*, is computed once and then looked up. So is
//! the effect of an outcome on a monitor.
//!
//! The search treats states as equal if they differ only in the IDs of the servers. To compare two
//! states, it has to permute those IDs. The *image* of a value under a permutation is that value
//! with the server IDs permuted. For example, under the permutation that swaps S1 and S2, the image
//! of "S1 has voted for S3" is "S2 has voted for S3".
//!
//! Whenever the cache computes an effect, it does so for all images at once, and records which
//! values are images of each other. Permuting a state is then a lookup as well. A list of images
//! has one element for each permutation. The first permutation is the identity, so the first image
//! is the value itself.

use jangada_invariants::Violation;
use jangada_invariants::internal::Monitor;
use jangada_raft::{RoleKind, ServerId, Term};

use super::bit_set::BitSet;
use super::interner::Interner;
use super::packet::Packet;
use super::server::{Action, Server, Step};
use super::server_fact::ServerFact;
use super::setup::Setup;
use super::symmetry::{Images, SymmetryGroup};

/// The interned values of a search, and the results of the transitions between them.
pub(crate) struct TransitionCache {
    setup: Setup,
    pub(crate) symmetry: SymmetryGroup,
    pub(crate) servers: Interner<Server>,
    /// The summary of each server state, under the same number as in `servers`.
    pub(crate) summaries: Vec<ServerSummary>,
    pub(crate) packets: Interner<Packet>,
    /// The numbers of the messages to each server, indexed by the server's ID minus 1.
    pub(crate) addressed: Vec<BitSet>,
    pub(crate) monitors: Interner<Monitor>,
    /// Pairs of a server state and an action. `outcomes` has the result under the same number.
    steps: Interner<(u32, Action)>,
    pub(crate) outcomes: Vec<Outcome>,
    /// Pairs of a monitor and an outcome. `observation_results` has the next monitor, or the
    /// violation, under the same number.
    observations: Interner<(u32, u32)>,
    observation_results: Vec<Result<u32, Violation>>,
    /// The names of the kinds of transition, such as "leader: heartbeat", for the statistics.
    pub(crate) labels: Interner<String>,
    /// For each server state, the numbers of its images. The next three fields have the same for
    /// packets, monitors and outcomes.
    pub(crate) server_images: Images,
    pub(crate) packet_images: Images,
    pub(crate) monitor_images: Images,
    outcome_images: Images,
}

/// The frequently needed properties of a server.
#[derive(Clone)]
pub(crate) struct ServerSummary {
    pub(crate) term: Term,
    pub(crate) is_leader: bool,
    /// Whether the server's disk has pending writes.
    pub(crate) may_sync: bool,
    pub(crate) knows_leader: bool,
    pub(crate) log_entries: u64,
    /// Whether the server could take a newer snapshot.
    pub(crate) may_snapshot: bool,
    pub(crate) is_downloading: bool,
    /// Whether the server has started with an empty disk, and does not count towards a quorum yet.
    pub(crate) recovering: bool,
    /// Whether the server is recovering because it has lost an earlier disk.
    pub(crate) has_lost_disk: bool,
    /// A heuristic measure of how far the server has advanced, which orders the search.
    pub(crate) progress: u64,
    /// The lowest number among this state's images. States that differ only in server IDs have the
    /// same class.
    pub(crate) class: u32,
    /// The messages that are known to have no effect on this state.
    pub(crate) ignored: BitSet,
    /// The messages that are known to change this state.
    pub(crate) state_changing: BitSet,
}

/// The result of an action at a server.
pub(crate) struct Outcome {
    server: ServerId,
    /// The number of the server's next state.
    pub(crate) next: u32,
    /// The numbers of the messages that the server sent.
    pub(crate) sent: Vec<u32>,
    /// The events that the server reports to the invariant monitor.
    pub(crate) facts: Vec<ServerFact>,
    /// The panic message, if an assertion in the Raft core failed.
    pub(crate) failed: Option<String>,
    /// The number in `labels` of the kind of this transition.
    pub(crate) label: u32,
}

impl TransitionCache {
    pub(crate) fn new(setup: Setup) -> Self {
        // A permutation may swap only servers of the same kind, such as two initial members.
        let symmetry = SymmetryGroup::new(&setup.kinds());
        let servers = setup.servers;
        let permutations = symmetry.all.len();
        let mut cache = Self {
            setup,
            symmetry,
            servers: Interner::new(),
            summaries: Vec::new(),
            packets: Interner::new(),
            addressed: vec![BitSet::default(); servers as usize],
            monitors: Interner::new(),
            steps: Interner::new(),
            outcomes: Vec::new(),
            observations: Interner::new(),
            observation_results: Vec::new(),
            labels: Interner::new(),
            server_images: Images::new(permutations),
            packet_images: Images::new(permutations),
            monitor_images: Images::new(permutations),
            outcome_images: Images::new(permutations),
        };

        // Store the initial state of each server, with its image under every permutation.
        for id in (1..=servers).map(ServerId) {
            let images: Vec<_> = cache
                .symmetry
                .all
                .iter()
                .map(|permutation| Server::new(permutation.apply(id), &cache.setup))
                .collect();
            cache.add_servers(images);
        }

        // The initial monitor knows the initial members (`founding`), and has seen every server
        // start. Servers of the same kind start alike, so no permutation changes this monitor.
        let mut monitor = Monitor::new(cache.setup.founding.voters());
        for server in (1..=servers).map(ServerId) {
            let started = Server::new(server, &cache.setup).started();
            let reported = started.report(server, &mut monitor);
            reported.expect("invariant: an empty disk breaks nothing");
        }
        cache.add_monitors(vec![monitor; permutations]);
        cache
    }

    /// Returns the numbers of the servers' initial states, in order of their IDs, and the number of
    /// the initial monitor.
    pub(crate) fn initial_servers(&self) -> (Vec<u32>, u32) {
        // `new` interns the initial values before all others. So a server's initial state is the
        // first state with its ID, and the initial monitor has the number 0.
        let initial_state = |id: ServerId| {
            let number = (0..self.servers.len() as u32).find(|n| self.servers[*n].id == id);
            number.expect("invariant: every server has begun")
        };
        ((1..=self.setup.servers).map(ServerId).map(initial_state).collect(), 0)
    }

    /// Returns the number of the outcome of `action` in the server state `server`. Computes and
    /// stores the outcome if it is not known yet.
    pub(crate) fn outcome(&mut self, server: u32, action: Action) -> u32 {
        let (number, is_new) = self.steps.insert((server, action));
        if !is_new {
            return number;
        }

        // Run the action on every image of the server state. Each element of `images` pairs an
        // image of the state with the matching image of the action. Only a delivery has different
        // images, because its packet contains server IDs.
        let servers = self.server_images.all(server).to_vec();
        let actions = match action {
            Action::Deliver(packet) => {
                self.packet_images.all(packet).iter().copied().map(Action::Deliver).collect()
            }
            _ => vec![action; servers.len()],
        };
        let images: Vec<_> = servers.iter().copied().zip(actions).collect();
        let attempt: Result<Vec<_>, _> =
            images.iter().map(|(server, action)| self.step(*server, *action)).collect();
        let (results, failed) = match attempt {
            Ok(results) => (results, None),
            Err(text) => (Vec::new(), Some(text)),
        };

        // Store the resulting servers. If an assertion failed, the server stays as it was.
        let next_states = match failed {
            None => self.add_servers(results.iter().map(|step| step.server.clone()).collect()),
            Some(_) => servers,
        };

        // Store one outcome for each distinct image. Several permutations can give the same image.
        let label = self.label(server, action);
        let mut image_numbers = Vec::new();
        for (permutation, image) in images.into_iter().enumerate() {
            let (image_number, _) = self.steps.insert(image);
            // `self.steps` and `self.outcomes` share their numbers. So an image has no outcome yet
            // if its number is the next free position in `self.outcomes`.
            if image_number as usize == self.outcomes.len() {
                let (sent, facts) = match results.get(permutation) {
                    Some(step) => {
                        let sent = step.sent.iter().map(|packet| self.add_packet(packet));
                        (sent.collect(), step.facts.clone())
                    }
                    // An assertion failed, so the server has sent and reported nothing.
                    None => (Vec::new(), Vec::new()),
                };
                self.outcomes.push(Outcome {
                    server: self.servers[image.0].id,
                    next: next_states[permutation],
                    sent,
                    facts,
                    failed: failed.clone(),
                    label,
                });
            }
            image_numbers.push(image_number);
        }
        self.outcome_images.add(&image_numbers, &self.symmetry);
        number
    }

    /// Runs an action on a copy of a server state, without caching the result. The error is the
    /// message of a failed assertion in the Raft core.
    pub(crate) fn step(&self, server: u32, action: Action) -> Result<Step, String> {
        self.servers[server].step(action, &self.packets, &self.setup)
    }

    /// Shows an outcome's facts to a monitor. Returns the number of the resulting monitor, or the
    /// violation that it found.
    pub(crate) fn observe(&mut self, monitor: u32, outcome: u32) -> Result<u32, Violation> {
        if self.outcomes[outcome as usize].facts.is_empty() {
            return Ok(monitor);
        }
        let (number, is_new) = self.observations.insert((monitor, outcome));
        if is_new {
            // Compute the next monitor for every permutation of the servers at once.
            let monitors = self.monitor_images.all(monitor).iter().copied();
            let outcomes = self.outcome_images.all(outcome).iter().copied();
            let images: Vec<_> = monitors.zip(outcomes).collect();
            let next_monitors: Result<Vec<_>, _> =
                images.iter().map(|image| self.observe_outcome(*image)).collect();
            let next_numbers = next_monitors.map(|monitors| self.add_monitors(monitors));

            // Store one result for each distinct image. An image has no result yet if its number is
            // the next free position in `observation_results`.
            for (permutation, image) in images.into_iter().enumerate() {
                let (image_number, _) = self.observations.insert(image);
                if image_number as usize == self.observation_results.len() {
                    let result = next_numbers.as_ref().map(|numbers| numbers[permutation]);
                    self.observation_results.push(result.map_err(Clone::clone));
                }
            }
        }
        self.observation_results[number as usize].clone()
    }

    /// Reports an outcome's facts to a copy of a monitor, and returns that copy.
    fn observe_outcome(&self, (monitor, outcome): (u32, u32)) -> Result<Monitor, Violation> {
        let mut monitor = self.monitors[monitor].clone();
        let outcome = &self.outcomes[outcome as usize];
        for fact in &outcome.facts {
            fact.report(outcome.server, &mut monitor)?;
        }
        Ok(monitor)
    }

    /// Interns the images of one server state, one for each permutation, and returns their numbers.
    fn add_servers(&mut self, images: Vec<Server>) -> Vec<u32> {
        let numbers: Vec<_> =
            images.into_iter().map(|server| self.servers.insert(server).0).collect();
        self.server_images.add(&numbers, &self.symmetry);

        // Add a summary for each state that was not interned before.
        let class = numbers.iter().min().copied().unwrap_or_default();
        for number in self.summaries.len()..self.servers.len() {
            let server = &self.servers[number as u32];
            self.summaries.push(ServerSummary {
                term: server.node.term(),
                is_leader: server.is_leader(),
                may_sync: server.may_sync(),
                knows_leader: server.node.leader().is_some(),
                log_entries: server.log_entries(),
                may_snapshot: server.next_snapshot().is_some(),
                is_downloading: server.is_downloading(),
                recovering: server.is_recovering(),
                has_lost_disk: server.has_lost_disk(),
                progress: server.progress(),
                class,
                ignored: BitSet::default(),
                state_changing: BitSet::default(),
            });
        }
        numbers
    }

    /// Interns the images of one monitor, one for each permutation, and returns their numbers.
    fn add_monitors(&mut self, images: Vec<Monitor>) -> Vec<u32> {
        let add = |monitor| self.monitors.insert(monitor).0;
        let numbers: Vec<_> = images.into_iter().map(add).collect();
        self.monitor_images.add(&numbers, &self.symmetry);
        numbers
    }

    /// Interns a packet with all its images, and returns the number of the packet itself.
    fn add_packet(&mut self, packet: &Packet) -> u32 {
        let mut images = Vec::new();
        for permutation in &self.symmetry.all {
            let image = packet.renamed(permutation);
            let place = image.to.0 as usize - 1;
            let (number, _) = self.packets.insert(image);
            self.addressed[place].insert(number);
            images.push(number);
        }
        self.packet_images.add(&images, &self.symmetry);
        images[0]
    }

    /// Interns the name of a kind of transition, such as "leader: heartbeat".
    fn label(&mut self, server: u32, action: Action) -> u32 {
        let role = self.servers[server].node.role();
        let label = match action {
            Action::Deliver(packet) => {
                let text = self.packets[packet].to_string();
                format!("{role}: {}", text.split(' ').next().unwrap_or_default())
            }
            Action::Timer if role == RoleKind::Leader => format!("{role}: heartbeat"),
            Action::Timer => format!("{role}: election timeout"),
            Action::Propose(_) => format!("{role}: proposal"),
            Action::Change => format!("{role}: change of members"),
            Action::Sync => format!("{role}: disk done"),
            Action::Restart => format!("{role}: crash and restart"),
            Action::Rejoin => format!("{role}: lost disk, and join"),
            Action::Reinitialize => format!("{role}: lost disk, and init"),
            Action::Read(_) => format!("{role}: read"),
            Action::Snapshot => format!("{role}: snapshot"),
            Action::Downloaded => format!("{role}: download done"),
        };
        self.labels.insert(label).0
    }
}
