//! Collects real values for the types that reject every made-up sample.
//!
//! To *trace* a type is to discover its shape (its fields and variants) through its `Deserialize`.
//! Sometimes that needs a valid value: in `Set(AccountId, Role)`, tracing reaches `Role` only after
//! it has supplied a valid ID. If `AccountId` rejects all made-up values, `Role` stays unknown. So
//! a `Collector` searches real commands and snapshots for the first ID at that position. The ID is
//! stored with the shapes, as an *example*, and the types of the next binary are traced with it
//! too.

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
    /// The version of the state machine whose fields are traced.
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
        if is_known {
            return true;
        }
        if all.len() >= MAX_EXAMPLES || example.len() > MAX_BYTES {
            return false;
        }
        all.push(example.to_vec());
        self.0.count.store(all.len(), Relaxed);
        true
    }

    /// Traces a type by calling `trace` with the examples so far, and returns a collector that
    /// looks for the examples that are still missing.
    pub(crate) fn collector(&self, trace: fn(&[Vec<u8>]) -> Shape, version: u32) -> Collector {
        let shape = as_of(version, || trace(&self.all()));
        let has_gap =
            has_unknown(&shape.root) || shape.types.iter().any(|it| has_unknown(&it.part));
        // The default shape is entirely unknown, as when type checks are switched off. Examples
        // cannot be located in the values of such a type, so there is nothing to collect.
        let incomplete = (has_gap && shape != Shape::default()).then_some(shape);
        Collector { examples: self.clone(), trace, version, incomplete }
    }
}

impl Collector {
    /// Returns whether there is nothing left to collect, so that no value needs to be looked at.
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
        while let Some(shape) = &self.incomplete {
            let Some(example) = shape.element_before_unknown(value) else { return };
            let is_stored = self.examples.add(&example);
            if !is_stored {
                return;
            }

            let traced = self.examples.collector(self.trace, self.version).incomplete;
            // If the example has left the shape unchanged, stop collecting for good. Otherwise each
            // further value would cause another useless trace.
            self.incomplete = traced.filter(|traced| traced != shape);
        }
    }
}

/// Returns whether `part` contains an unknown part. References to named types are not followed.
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
