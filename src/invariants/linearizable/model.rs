//! [`Model`] is the linearizability checker's model of the file store. It reduces calls and file
//! contents to what the search has to compare.
//!
//! An *observed* content is one that a read returned, or that a conditional append expected. The
//! observed contents are sorted, and a content's position in that list is its *rank*. A file is
//! represented by a [`Slot`]: the length of its content, and the range of ranks whose contents
//! begin with it. For example, if `ab`, `abc` and `b` were observed, a file that contains `a` has
//! the length 1 and the ranks `0..2`.
//!
//! A file that contains `c` in this example can never grow into an observed content. No response in
//! the history depends on which such content a file has, so they all share the slot `Unobserved`.
//! A slot is thus a few numbers, however long the file is, and yet it loses nothing that matters.
//! To tell whether a file can still grow into an observed content, the search only checks whether
//! that content's rank is in the file's range.
//!
//! A call is reduced in two stages. `Recorded` gives calls on files and calls on locks one type.
//! `Model::new` then turns each of them into a `Step`, whose `Effect` says what the call changes
//! and what its response reveals about the state.
//!
//! A `name` of type `usize` is the position of a file's or lock's name in `Model::names`. A `piece`
//! is the bytes that one call appends. The lifetime `'h` is that of the history.

use std::collections::BTreeSet;
use std::ops::Range;

use super::locks::{Lock, LockEffect, LockUse};
use crate::history::{Call, Content, Operation, Outcome};

/// The state of a file, as far as the history can distinguish it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Slot {
    /// There is no such file.
    Absent,
    /// The file exists, but no observed content begins with the file's content.
    Unobserved,
    /// The file's content is the first `len` bytes of each observed content with a rank in
    /// `first..end`.
    Prefix { first: usize, end: usize, len: usize },
    /// The name belongs to a lock, which is in this state. The slot of a lock is `Absent` until a
    /// call first changes the lock.
    Lock(Lock),
}

/// What a call changes and reveals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Effect<'h> {
    /// Only reveals whether the file exists.
    Exists { name: usize, exists: bool },
    /// Reveals that the file has the observed content of this rank.
    Read { name: usize, rank: usize },
    /// Creates the file with the content that `slot` represents.
    Create { name: usize, slot: Slot, replace: bool },
    /// Appends the bytes `piece`, which is `None` if they do not occur in any observed content.
    Append { name: usize, piece: Option<&'h [u8]> },
    /// Appends these bytes to a file that has the observed content of this rank.
    AppendIf { name: usize, rank: usize, piece: Option<&'h [u8]> },
    /// Appends these bytes to both files.
    AppendBoth { names: [usize; 2], piece: Option<&'h [u8]> },
    /// Deletes the file.
    Delete { name: usize },
    /// Renames the file.
    Rename { from: usize, to: usize },
    /// Involves a lock, and no file.
    Lock { name: usize, effect: LockEffect },
    /// A response that is impossible in any state.
    Impossible { name: usize },
}

/// The names that an effect changes, at most two, each with its new slot.
pub(super) type Changes = [Option<(usize, Slot)>; 2];

/// A call of the history: a call on files, a call on a lock, or a fenced change, which is both.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recorded<'h> {
    /// The call on files. For a call that involves only a lock, this is the equivalent call on the
    /// file `NAME (lock)`, which represents the lock in error messages.
    pub(super) call: &'h Call,
    /// What the call does to a lock, if it involves one.
    lock: Option<&'h LockUse>,
}

/// The condition of a *fenced* change, which is a change to files that takes effect only while a
/// lock has the client's token. It consists of the lock's name, and the state that the lock must be
/// in.
pub(super) type Fence = (usize, LockEffect);

/// A call that took effect, or may have.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step<'h> {
    pub(super) recorded: Recorded<'h>,
    pub(super) effect: Effect<'h>,
    /// For a fenced change, the condition on its lock.
    pub(super) fence: Option<Fence>,
    /// The time of the invocation.
    pub(super) invoked: u64,
    /// The time of the response; `u64::MAX` if the outcome is unknown.
    pub(super) returned: u64,
}

/// The calls on a group of files, and the contents that were observed.
pub(super) struct Model<'h> {
    /// The names of the files and locks, sorted.
    pub(super) names: Vec<&'h str>,
    /// The calls with known outcome, in the order of their invocations.
    pub(super) answered: Vec<Step<'h>>,
    /// Calls with unknown outcome that may have changed a file, in the order of their invocations.
    pub(super) unknown: Vec<Step<'h>>,
    /// The contents that reads observed, or that appends were conditional on, sorted.
    pub(super) observed: Vec<&'h [u8]>,
}

impl<'h> Model<'h> {
    pub(super) fn new(calls: &[Recorded<'h>]) -> Self {
        let names: BTreeSet<_> = calls.iter().flat_map(Recorded::touched).collect();
        let names: Vec<_> = names.into_iter().collect();

        // Collect the contents that the history reveals, in sorted order.
        let observed: BTreeSet<&[u8]> = calls
            .iter()
            .filter_map(Recorded::on_files)
            .filter_map(|call| match (&call.operation, call.outcome()) {
                (_, Outcome::Observed(content)) => Some(&content.0[..]),
                (Operation::AppendIf { holds, .. }, _) => Some(&holds.0[..]),
                _ => None,
            })
            .collect();
        let observed: Vec<_> = observed.into_iter().collect();
        let mut model = Self { names, answered: Vec::new(), unknown: Vec::new(), observed };

        // Translate each call into a step of the search. `windows` is an index that tells whether
        // appended bytes can occur in any observed content.
        let windows = Windows::new(&model.observed);
        for &recorded in calls {
            let call = recorded.call;
            let lock = recorded.lock.map(|lock_use| {
                let name = model.place(lock_use.on_lock.operation.name());
                (name, lock_use.effect)
            });
            let (effect, fence) = match (lock, recorded.on_files()) {
                // The call involves only a lock.
                (Some((name, effect)), None) => (Effect::Lock { name, effect }, None),
                // The call is on files. If it also involves a lock, that lock is its fence.
                _ => (model.effect(call, &windows), lock),
            };
            let step = Step { recorded, effect, fence, invoked: call.invoked, returned: u64::MAX };
            match &call.answer {
                Some(answer) if answer.outcome != Outcome::Unknown => {
                    model.answered.push(Step { returned: answer.at, ..step });
                }
                // A call with unknown outcome need not have taken effect. So it can be left out if
                // it cannot help to explain any response: if it changes nothing, or if it only
                // appends bytes that no read has observed.
                _ if effect.changes_nothing() => {}
                _ if effect.hides() => {}
                _ => model.unknown.push(step),
            }
        }

        model.answered.sort_by_key(|step| step.invoked);
        model.unknown.sort_by_key(|step| step.invoked);
        model
    }

    /// Returns the changes that the call makes to `slots`, the current state of each name. Returns
    /// `None` if the call cannot have had its outcome in that state.
    pub(super) fn apply(&self, step: &Step<'h>, slots: &[Slot]) -> Option<Changes> {
        // A fenced change is possible only if its lock is in the required state.
        if let Some((name, fence)) = step.fence {
            fence.apply(slots[name].lock())?;
        }

        let exists = |name: usize| slots[name] != Slot::Absent;
        let (possible, changes) = match step.effect {
            Effect::Exists { name, exists: expected } => (exists(name) == expected, [None, None]),
            Effect::Read { name, rank } => (self.is_observed(slots[name], rank), [None, None]),
            Effect::Create { name, slot, replace } => {
                (replace || !exists(name), [Some((name, slot)), None])
            }
            Effect::Append { name, piece } => {
                (exists(name), [Some((name, self.extend(slots[name], piece))), None])
            }
            Effect::AppendIf { name, rank, piece } => (
                self.is_observed(slots[name], rank),
                [Some((name, self.extend(slots[name], piece))), None],
            ),
            Effect::AppendBoth { names, piece } => (
                names.into_iter().all(exists),
                names.map(|name| Some((name, self.extend(slots[name], piece)))),
            ),
            Effect::Delete { name } => (exists(name), [Some((name, Slot::Absent)), None]),
            Effect::Rename { from, to } if from == to => (exists(from), [None, None]),
            Effect::Rename { from, to } => {
                (exists(from) && !exists(to), [Some((from, Slot::Absent)), Some((to, slots[from]))])
            }
            Effect::Lock { name, effect } => {
                let before = slots[name].lock();
                let after = effect.apply(before)?;
                let change = (after != before).then_some((name, Slot::Lock(after)));
                (true, [change, None])
            }
            Effect::Impossible { .. } => (false, [None, None]),
        };
        possible.then_some(changes)
    }

    /// Returns the position of a name in `names`.
    fn place(&self, name: &str) -> usize {
        self.names.binary_search(&name).expect("invariant: the model names every file it has")
    }

    /// Derives from a call's operation and outcome what it changes and reveals.
    fn effect(&self, call: &'h Call, windows: &Windows) -> Effect<'h> {
        let place = |name: &str| self.place(name);
        let rank = |content: &Content| {
            let rank = self.observed.binary_search(&&content.0[..]);
            rank.expect("invariant: observed holds every content and every condition")
        };
        // Every call touches at least one name, so the fallback 0 is never used.
        let name = touched(call).next().map_or(0, place);

        match (&call.operation, call.outcome()) {
            // These two operations never fail with `NoSuchFile`. A create needs no existing file.
            // An append to two files reports a missing file as `NotDone`, because `NoSuchFile`
            // would not tell which of the two is missing.
            (Operation::Create { .. } | Operation::AppendBoth { .. }, Outcome::NoSuchFile) => {
                Effect::Impossible { name }
            }
            // A refusal only reveals whether the file exists. A read with unknown outcome also gets
            // this effect, which changes nothing, so that `Model::new` leaves the read out.
            (_, Outcome::NoSuchFile) => Effect::Exists { name, exists: false },
            (
                Operation::Create { replace: false, .. } | Operation::Rename { .. },
                Outcome::NameExists,
            )
            | (Operation::Read { .. }, Outcome::Unknown) => Effect::Exists { name, exists: true },
            (Operation::Read { .. }, Outcome::Observed(content)) => {
                Effect::Read { name, rank: rank(content) }
            }
            // The outcome does not match the operation, such as a read without a content.
            (Operation::Read { .. }, _)
            | (_, Outcome::Observed(_) | Outcome::NameExists | Outcome::NotDone) => {
                Effect::Impossible { name }
            }
            // The remaining calls took effect, or may have.
            (Operation::Create { content, replace, .. }, _) => {
                // Start from the empty content, with which all observed contents begin, and append
                // the new file's content to it.
                let slot = self.narrow(0, self.observed.len(), 0, &content.0);
                Effect::Create { name, slot, replace: *replace }
            }
            (Operation::Append { content, .. }, _) if content.0.is_empty() => {
                Effect::Exists { name, exists: true }
            }
            (Operation::Append { content, .. }, _) => {
                Effect::Append { name, piece: windows.piece(content) }
            }
            (Operation::AppendIf { holds, content, .. }, _) => {
                Effect::AppendIf { name, rank: rank(holds), piece: windows.piece(content) }
            }
            (Operation::AppendBoth { names: [_, other], content }, _) => {
                Effect::AppendBoth { names: [name, place(other)], piece: windows.piece(content) }
            }
            (Operation::Delete { .. }, _) => Effect::Delete { name },
            (Operation::Rename { to, .. }, _) => Effect::Rename { from: name, to: place(to) },
        }
    }

    /// Returns whether the file's content is exactly the observed content of this rank.
    fn is_observed(&self, slot: Slot, rank: usize) -> bool {
        // A content sorts before all longer contents that begin with it. So if the file's content
        // is itself an observed content, it is the first one in the slot's range.
        matches!(slot, Slot::Prefix { first, len, .. }
            if first == rank && len == self.observed[rank].len())
    }

    /// Returns the slot after `piece` is appended. `piece` is `None` for bytes that occur in no
    /// observed content.
    fn extend(&self, slot: Slot, piece: Option<&[u8]>) -> Slot {
        match (slot, piece) {
            (Slot::Prefix { first, end, len }, Some(piece)) => self.narrow(first, end, len, piece),
            _ => Slot::Unobserved,
        }
    }

    /// Returns the slot for the content that consists of the first `len` bytes of the observed
    /// contents `first..end`, followed by `piece`.
    fn narrow(&self, first: usize, end: usize, len: usize, piece: &[u8]) -> Slot {
        // The contents are sorted, so those that continue with `piece` are adjacent.
        let range = &self.observed[first..end];
        let skipped = range.partition_point(|content| &content[len..] < piece);
        let kept = range[skipped..].partition_point(|content| content[len..].starts_with(piece));
        let first = first + skipped;
        match kept {
            0 => Slot::Unobserved,
            _ => Slot::Prefix { first, end: first + kept, len: len + piece.len() },
        }
    }
}

impl<'h> From<&'h Call> for Recorded<'h> {
    fn from(call: &'h Call) -> Self {
        Self { call, lock: None }
    }
}

impl<'h> From<&'h LockUse> for Recorded<'h> {
    fn from(lock: &'h LockUse) -> Self {
        Self { call: lock.change.as_ref().unwrap_or(&lock.on_lock), lock: Some(lock) }
    }
}

impl<'h> Recorded<'h> {
    /// Returns the part of the call that operates on files, or `None` if it involves only a lock.
    pub(super) fn on_files(&self) -> Option<&'h Call> {
        match self.lock {
            Some(lock) => lock.change.as_ref(),
            None => Some(self.call),
        }
    }

    /// Returns the calls that represent this call in an error message: its part on a lock, followed
    /// by its part on files.
    pub(super) fn evidence(&self) -> impl Iterator<Item = &'h Call> + use<'h> {
        self.lock.map(|lock| &lock.on_lock).into_iter().chain(self.on_files())
    }

    /// Returns the names of the files and of the lock that the call changes or reveals something
    /// about.
    pub(super) fn touched(&self) -> impl Iterator<Item = &'h str> + use<'h> {
        self.evidence().flat_map(touched)
    }
}

impl<'h> Step<'h> {
    /// Returns the effect and the fence of the call. Calls that agree in both are interchangeable.
    pub(super) fn kind(&self) -> (Effect<'h>, Option<Fence>) {
        (self.effect, self.fence)
    }

    /// Returns the names that the call involves, including the lock of a fenced change.
    pub(super) fn names(&self) -> impl Iterator<Item = usize> + use<> {
        self.effect.names().chain(self.fence.map(|(name, _)| name))
    }

    /// Returns whether the call ties several names together, as a rename, an append to two files
    /// and a fenced change do.
    pub(super) fn ties(&self) -> bool {
        self.fence.is_some()
            || matches!(self.effect, Effect::Rename { .. } | Effect::AppendBoth { .. })
    }
}

impl Effect<'_> {
    /// Returns the names that the call changes or reveals something about.
    pub(super) fn names(&self) -> impl Iterator<Item = usize> + use<> {
        #[cfg(test)]
        super::tests::count_work();
        let (name, other) = match *self {
            Self::Exists { name, .. }
            | Self::Read { name, .. }
            | Self::Create { name, .. }
            | Self::Append { name, .. }
            | Self::AppendIf { name, .. }
            | Self::Delete { name }
            | Self::Lock { name, .. }
            | Self::Impossible { name } => (name, None),
            Self::AppendBoth { names: [name, other], .. } => (name, Some(other)),
            Self::Rename { from, to } => (from, Some(to)),
        };
        std::iter::once(name).chain(other)
    }

    /// Returns whether the call only appends bytes that no read observed. Such a call *hides* the
    /// file's content: no read can match it afterwards.
    pub(super) fn hides(&self) -> bool {
        matches!(
            self,
            Self::Append { piece: None, .. }
                | Self::AppendIf { piece: None, .. }
                | Self::AppendBoth { piece: None, .. }
        )
    }

    /// For a read or a conditional append, returns the file's name and the rank of the content that
    /// the file must have. Returns `None` for all other calls.
    pub(super) fn demanded(&self) -> Option<(usize, usize)> {
        match *self {
            Self::Read { name, rank } | Self::AppendIf { name, rank, .. } => Some((name, rank)),
            _ => None,
        }
    }

    pub(super) fn appends(&self) -> bool {
        matches!(self, Self::Append { .. } | Self::AppendIf { .. } | Self::AppendBoth { .. })
    }

    /// Returns whether the effect leaves every state unchanged.
    pub(super) fn changes_nothing(&self) -> bool {
        match self {
            Self::Exists { .. } | Self::Read { .. } | Self::Impossible { .. } => true,
            Self::Rename { from, to } => from == to,
            Self::Lock { effect, .. } => effect.changes_nothing(),
            _ => false,
        }
    }
}

impl Slot {
    /// Returns the state of the lock in this slot. A lock that no call has changed yet is free.
    fn lock(self) -> Lock {
        match self {
            Self::Lock(lock) => lock,
            _ => Lock::default(),
        }
    }

    /// Returns the file's content. It is known only if it is a prefix of an observed content.
    pub(super) fn bytes<'h>(self, observed: &[&'h [u8]]) -> Option<&'h [u8]> {
        match self {
            Self::Prefix { first, len, .. } => Some(&observed[first][..len]),
            Self::Absent | Self::Unobserved | Self::Lock(_) => None,
        }
    }

    /// Returns the ranks of the observed contents that begin with the file's content.
    pub(super) fn ranks(self) -> Range<usize> {
        #[cfg(test)]
        super::tests::count_work();
        match self {
            Self::Prefix { first, end, .. } => first..end,
            Self::Absent | Self::Unobserved | Self::Lock(_) => 0..0,
        }
    }

    /// Returns the length of the file's content, or 0 if the content is not known.
    pub(super) fn len(self) -> usize {
        match self {
            Self::Prefix { len, .. } => len,
            Self::Absent | Self::Unobserved | Self::Lock(_) => 0,
        }
    }

    /// Returns whether the file's content is a prefix of the observed content of this rank.
    pub(super) fn begins(self, rank: usize) -> bool {
        self.ranks().contains(&rank)
    }
}

/// Returns the names that a call changes or reveals something about. A refused rename reveals
/// something only about the name that caused the refusal.
pub(super) fn touched(call: &Call) -> impl Iterator<Item = &str> {
    let (name, other) = match (&call.operation, call.outcome()) {
        (Operation::Rename { to, .. }, Outcome::NameExists) => (to.as_str(), None),
        (Operation::Rename { from, .. }, Outcome::NoSuchFile) => (from.as_str(), None),
        (Operation::Rename { from, to }, _) => (from.as_str(), Some(to.as_str())),
        (Operation::AppendBoth { names: [one, other], .. }, _) => {
            (one.as_str(), Some(other.as_str()))
        }
        (operation, _) => (operation.name(), None),
    };
    std::iter::once(name).chain(other)
}

/// A sorted index of the *windows* of the observed contents. A window is the [`Windows::WIDTH`]
/// bytes that begin at some offset of a content, packed into a number. Like a Bloom filter, the
/// index can quickly prove that given bytes occur in none of the contents.
struct Windows(Vec<u64>);

impl Windows {
    const WIDTH: usize = 8;

    fn new(sorted: &[&[u8]]) -> Self {
        let mut windows = Vec::new();
        let mut previous: &[u8] = &[];
        for content in sorted {
            // Skip the windows that lie entirely within the prefix shared with the previous
            // content, because they are in the index already.
            let shared = content.iter().zip(previous).take_while(|(a, b)| a == b).count();
            let rest = &content[shared.saturating_sub(Self::WIDTH - 1)..];
            windows.extend((0..rest.len()).map(|at| Self::window(&rest[at..])));
            previous = content;
        }
        windows.sort_unstable();
        windows.dedup();
        Self(windows)
    }

    /// Returns the bytes of `content`, or `None` if they certainly occur in no observed content.
    fn piece<'h>(&self, content: &'h Content) -> Option<&'h [u8]> {
        let bytes = &content.0[..];
        (bytes.is_empty() || self.may_hold(bytes)).then_some(bytes)
    }

    /// Returns `false` only if these bytes do not occur in any observed content. It looks up just
    /// the first and the last window of the bytes, so `true` can be a false positive.
    fn may_hold(&self, piece: &[u8]) -> bool {
        let tail = piece.len().saturating_sub(Self::WIDTH);
        self.has_start_of(piece) && self.has_start_of(&piece[tail..])
    }

    /// Returns whether some window begins with the first `WIDTH` bytes of `piece`.
    fn has_start_of(&self, piece: &[u8]) -> bool {
        // A piece that is shorter than a window matches a range of windows. The lowest is the piece
        // padded with 0x00, and the highest is the piece padded with 0xFF.
        let lowest = Self::window(piece);
        let highest = lowest | u64::MAX.checked_shr(8 * piece.len() as u32).unwrap_or(0);
        let at = self.0.partition_point(|window| *window < lowest);
        self.0.get(at).is_some_and(|window| *window <= highest)
    }

    /// Packs the first `WIDTH` bytes into a number that sorts like them, padded with zeros.
    fn window(bytes: &[u8]) -> u64 {
        let mut window = [0; Self::WIDTH];
        let len = bytes.len().min(Self::WIDTH);
        window[..len].copy_from_slice(&bytes[..len]);
        u64::from_be_bytes(window)
    }
}
