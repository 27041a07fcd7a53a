//! Collects real values for the types that reject every made-up sample.
//!
//! To *trace* a type is to discover its shape (its fields and variants) through its `Deserialize`.
//! Sometimes that needs a valid value: in `Set(AccountId, Role)`, tracing reaches `Role` only after
//! it has supplied a valid ID. So the first ID that occurs at that position in a command or a
//! snapshot is stored with the shapes, as an *example*. The next binary is traced with it.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use jangada_net::internal::lock;

use super::{Part, Shape};
use crate::fields::as_of;
use crate::wire::{Item, Message};

/// The maximum number of examples for one state machine.
const MAX_EXAMPLES: usize = 64;
/// The maximum size of an example.
const MAX_BYTES: usize = 2 << 10;

/// The example values that a state machine has encountered. Clones share them.
#[derive(Clone, Default)]
pub struct Examples(Arc<Shared>);

#[derive(Default)]
struct Shared {
    all: Mutex<Vec<Vec<u8>>>,
    /// The length of `all`, which can be read without the lock.
    count: AtomicUsize,
}

/// Looks for examples in the values of one type.
pub struct Collector {
    examples: Examples,
    /// Traces the type with the given examples.
    trace: fn(&[Vec<u8>]) -> Shape,
    version: u32,
    /// The shape while a part of it is still unknown. `None` once there is nothing left to collect.
    incomplete: Option<Shape>,
}

impl Examples {
    /// Returns the encoded examples, in the order in which they were added.
    pub fn all(&self) -> Vec<Vec<u8>> {
        lock(&self.0.all).clone()
    }

    /// Returns the number of examples, without taking the lock.
    pub fn count(&self) -> usize {
        self.0.count.load(Relaxed)
    }

    /// Adds an example unless a limit forbids it. Returns whether it is in the collection now.
    pub fn add(&self, example: &[u8]) -> bool {
        let all = &mut *lock(&self.0.all);
        let is_known = all.iter().any(|it| it == example);
        let is_added = !is_known && all.len() < MAX_EXAMPLES && example.len() <= MAX_BYTES;
        if is_added {
            all.push(example.to_vec());
            self.0.count.store(all.len(), Relaxed);
        }
        is_known || is_added
    }

    pub(crate) fn collector(&self, trace: fn(&[Vec<u8>]) -> Shape, version: u32) -> Collector {
        let shape = as_of(version, || trace(&self.all()));
        let has_gap =
            has_unknown(&shape.root) || shape.types.iter().any(|it| has_unknown(&it.part));
        // No example helps with a type of which nothing is known.
        let incomplete = (has_gap && shape != Shape::default()).then_some(shape);
        Collector { examples: self.clone(), trace, version, incomplete }
    }
}

impl Collector {
    /// Whether the whole type is known, so that no value needs to be looked at.
    pub fn is_done(&self) -> bool {
        self.incomplete.is_none()
    }

    /// Collects examples from the commands of an entry.
    pub fn look_at_entry(&mut self, entry: &[u8]) {
        if !self.is_done()
            && let Some(Message::Request { commands, .. }) = Message::parse(entry)
        {
            for command in commands {
                if let Item::Value(command) = command {
                    self.look_at(command);
                }
            }
        }
    }

    /// Collects examples from an encoded value. After each one, it traces the type again, which may
    /// reveal the next unknown part.
    pub fn look_at(&mut self, value: &[u8]) {
        while let Some(shape) = &self.incomplete
            && shape.element_before_unknown(value).is_some_and(|it| self.examples.add(&it))
        {
            let traced = self.examples.collector(self.trace, self.version).incomplete;
            // If an example does not help, tracing again for each value would only cost time.
            self.incomplete = traced.filter(|traced| traced != shape);
        }
    }
}

fn has_unknown(part: &Part) -> bool {
    match part {
        Part::Unknown => true,
        Part::Plain(_) | Part::Type(_) => false,
        Part::Option(part) | Part::List(part) => has_unknown(part),
        Part::Map(key, value) => has_unknown(key) || has_unknown(value),
        Part::Tuple(parts) => parts.iter().any(has_unknown),
        Part::Fields(all) | Part::Variants(all) => all.iter().any(|it| has_unknown(&it.part)),
    }
}
