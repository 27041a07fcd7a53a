//! A simulation that passes proves little if its generator never reaches the interesting cases.
//! [`Coverage`] counts the kinds of commands and replies, and warns of those that never occurred.
//!
//! A simulation runs many *worlds*, which are scenarios that it generates from seeds. The counts
//! come from replaying each world's log on a `Specimen`, which is a copy of the state machine
//! outside any server. `Shapes` describes the machine's types, and so knows which kinds exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jangada_machine::internal::Shapes;
use jangada_machine::internal::specimen::{Input, Specimen, encode};
use jangada_machine::{AnyMachine, DiskResult};
use jangada_script::internal::pluralize;

use super::run::Inputs;
use crate::sim::{Tally, tally};

/// The maximum number of kinds that one warning lists.
const MAX_NAMED: usize = 12;

/// What the worlds of a [`Simulation`](super::Simulation) have done, and what they have not.
///
/// The *kind* of a command or a reply is the name of its variant. If the variant contains an enum,
/// a `Result`, an `Option` or a `bool`, the inner kind follows in parentheses: `Ack`, `Ok(None)`,
/// `Err(Expired)`, `Done(true)`. A struct has the kind of its first enum, and any other type has
/// one kind, `""`. `Display` writes the counts, without the warnings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Coverage {
    machine: &'static str,
    tally: Tally,
    counts: Counts,
    warnings: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Counts {
    /// The number of calls, by the kinds of the command and of the reply.
    calls: BTreeMap<(String, String), u64>,
    /// The kinds of commands that have changed the state.
    effective: BTreeSet<String>,
    /// Up to two different encoded replies to each kind of command. Two are enough to tell whether
    /// the replies vary.
    replies: BTreeMap<String, BTreeSet<Vec<u8>>>,
    /// How often the state machine was woken by an alarm.
    wakes: u64,
}

impl Counts {
    /// Replays the log of a run on a fresh state machine, and counts the commands, replies and
    /// alarms.
    pub(super) fn of<M: AnyMachine>(shapes: &Shapes, inputs: &Inputs<'_>) -> DiskResult<Self> {
        let mut counts = Self::default();
        let mut copy = Specimen::<M>::new()?;
        // Returns the hashes of a snapshot of the state, which change when the state does.
        let state_hashes = |copy: &mut Specimen<M>| -> DiskResult<Vec<_>> {
            Ok(copy.stored(M::VERSION)?.into_iter().map(|(hash, _)| hash).collect())
        };

        for &(index, input) in inputs {
            // `take` applies an input to the copy. Besides commands, there are inputs that advance
            // the time or activate a version. Of those, count only an advance of the time that
            // fires an alarm. That shows in `calls`, which counts the calls into the state machine.
            let Input::Command(_, command) = input else {
                let calls_before = copy.calls();
                copy.take(index, input)?;
                let was_called = copy.calls() > calls_before;
                if matches!(input, Input::Time(_)) && was_called {
                    counts.wakes += 1;
                }
                continue;
            };

            // Apply the command, and check whether it changes the state. Hashing the state is
            // expensive, so skip the check once a command of this kind is known to have an effect.
            let kind = shapes.command().kind_of(command);
            let is_known_effective = counts.effective.contains(&kind);
            let hashes_before =
                if is_known_effective { None } else { Some(state_hashes(&mut copy)) };
            let reply = copy.take(index, input)?.and_then(|reply| encode(&reply).ok());
            if let Some(hashes_before) = hashes_before
                && hashes_before? != state_hashes(&mut copy)?
            {
                counts.effective.insert(kind.clone());
            }

            let reply = reply.unwrap_or_default();
            let reply_kind = shapes.reply().kind_of(&reply);
            *counts.calls.entry((kind.clone(), reply_kind)).or_default() += 1;
            counts.keep_replies(kind, [reply]);
        }
        Ok(counts)
    }

    pub(super) fn add(&mut self, other: Self) {
        tally::add(&mut self.calls, &other.calls);
        self.effective.extend(other.effective);
        for (kind, replies) in other.replies {
            self.keep_replies(kind, replies);
        }
        self.wakes += other.wakes;
    }

    /// Adds replies to a kind of command, and keeps only two. It keeps the two that sort first, so
    /// that the result does not depend on the order in which the worlds finish.
    fn keep_replies(&mut self, kind: String, replies: impl IntoIterator<Item = Vec<u8>>) {
        let kept = self.replies.entry(kind).or_default();
        kept.extend(replies);
        while kept.len() > 2 {
            kept.pop_last();
        }
    }

    /// Groups the counts by the kind of command. Each value lists `(kind of reply, count)` pairs.
    fn by_command(&self) -> BTreeMap<&str, Vec<(&str, u64)>> {
        let mut commands = BTreeMap::<_, Vec<_>>::new();
        for ((command, reply), count) in &self.calls {
            commands.entry(&**command).or_default().push((&**reply, *count));
        }
        commands
    }

    fn warnings(&self, shapes: &Shapes) -> Vec<String> {
        let commands = self.by_command();

        // Warn of the kinds of commands and replies that never occurred.
        let replies: BTreeSet<_> = self.calls.keys().map(|(_, reply)| reply).collect();
        let mut unseen_commands = shapes.command().kinds();
        let mut unseen_replies = shapes.reply().kinds();
        unseen_commands.retain(|kind| !commands.contains_key(&**kind));
        unseen_replies.retain(|kind| !replies.contains(kind));
        let mut warnings = Vec::new();
        if let Some(kinds) = listed(&unseen_commands) {
            warnings.push(format!("no command was {kinds}"));
        }
        if let Some(kinds) = listed(&unseen_replies) {
            warnings.push(format!("no reply was {kinds}"));
        }

        // Warn of the commands that never had an effect.
        for (command, replies) in commands {
            if self.effective.contains(command) {
                continue;
            }

            // This kind of command never changed the state. That is fine for a read-only command,
            // whose replies vary and are not all errors. So warn only if the command always got the
            // same reply, or always got an error.
            let is_refusal = |(reply, _): &(&str, u64)| reply.split('(').next() == Some("Err");
            let has_constant_reply = self.replies[command].len() == 1;
            let is_always_refused = replies.iter().all(is_refusal);
            if has_constant_reply || is_always_refused {
                let count = replies.iter().map(|(_, count)| *count as usize).sum();
                warnings.push(format!(
                    "{} was proposed {}, and never changed the state; if it needs a value from an \
                     earlier reply, generate it with `Simulation::with_past`",
                    if command.is_empty() {
                        "a command".to_owned()
                    } else {
                        format!("`{command}`")
                    },
                    pluralize(count, "time")
                ));
            }
        }
        warnings
    }
}

/// Joins kinds with "or" for a warning. Returns `None` if there is none to name.
fn listed(kinds: &[String]) -> Option<String> {
    let named = kinds.iter().filter(|kind| !kind.is_empty()).take(MAX_NAMED);
    let mut named: Vec<_> = named.map(|kind| format!("`{kind}`")).collect();
    if kinds.len() > MAX_NAMED {
        named.push(format!("one of {} more", kinds.len() - MAX_NAMED));
    }
    (!named.is_empty()).then(|| named.join(" or "))
}

impl Coverage {
    /// Creates the coverage of some runs. Without `shapes` it has no warnings, because a single
    /// scenario is not meant to reach everything.
    pub(super) fn new(
        machine: &'static str,
        tally: Tally,
        counts: Counts,
        shapes: Option<&Shapes>,
    ) -> Self {
        let warnings = shapes.map(|shapes| counts.warnings(shapes)).unwrap_or_default();
        Self { machine, tally, counts, warnings }
    }

    /// Returns the counts of faults, elections and other events, summed over all worlds.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns how often this kind of command was applied with this kind of reply.
    pub fn count(&self, command: &str, reply: &str) -> u64 {
        self.counts.calls.get(&(command.to_owned(), reply.to_owned())).copied().unwrap_or(0)
    }

    /// Returns `(kind of command, kind of reply, count)` for each combination that has occurred.
    pub fn counts(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        self.counts.calls.iter().map(|((command, reply), count)| (&**command, &**reply, *count))
    }

    /// Returns how often the machine was [woken](jangada_machine::Machine::wake).
    pub fn wakes(&self) -> u64 {
        self.counts.wakes
    }

    /// Returns warnings about the kinds of commands and replies that never occurred. There is also
    /// a warning for each kind of command that never changed the state, and was always refused or
    /// always got the same reply. A test may require that there are no warnings.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { machine, tally, counts, .. } = self;
        write!(
            f,
            "`{machine}` passes {}: {} commands, {} queries, {} faults, {} elections",
            pluralize(tally.seeds as usize, "world"),
            tally.writes,
            tally.reads,
            tally.faults.values().sum::<u64>(),
            tally.elections
        )?;
        if counts.wakes > 0 {
            write!(f, ", {}", pluralize(counts.wakes as usize, "alarm"))?;
        }
        for (command, replies) in counts.by_command() {
            let show = |(reply, count)| format!("{count} {reply}").trim_end().to_owned();
            let replies: Vec<_> = replies.into_iter().map(show).collect();
            let command = if command.is_empty() { "commands" } else { command };
            write!(f, "\n    {command}: {}", replies.join(", "))?;
        }
        Ok(())
    }
}
