//! A [`Blueprint`] stands for an application's state machine with its types erased. The laboratory
//! and the console use it to build the state machine and to convert its values from and to JSON, so
//! that they need not be generic.
//!
//! A *copy* is one instance of the state machine, such as that of one server. To simulate an
//! upgrade, a blueprint can also hold the blueprint of the *earlier binary*: the state machine that
//! the cluster ran before the upgrade.

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use jangada_engine::{SandboxOptions, StateMachine};

use crate::hash::StateHash;
use crate::machine::any::AnyMachine;
use crate::machine::factory::{MachineFactory, Observer};
use crate::machine::shapes::Shapes;
use crate::value::{decode, from_json, to_json};

/// Builds copies of one state machine, and translates its values from and to JSON. Errors in JSON
/// are those of `serde_json`, which end with the line and the column.
#[derive(Clone)]
pub struct Blueprint(Arc<Parts>);

struct Parts {
    name: &'static str,
    version: u32,
    uses_time: bool,
    /// Returns the shapes (the fields and variants) of the state machine's types, as they are
    /// stored while the given version is active.
    shapes: fn(u32) -> Shapes,
    /// The blueprint of the binary that this one upgrades, and the shapes of that binary's types.
    earlier: Option<(Blueprint, Shapes)>,
    build: Build,
    command: Codec,
    reply: Codec,
    query: Codec,
    answer: Codec,
    /// Hashes an encoded answer, regardless of the order in its maps and sets. Returns `None` if
    /// the answer cannot be decoded.
    answer_hash: fn(&[u8]) -> Option<StateHash>,
}

/// Builds a copy of the state machine. The argument describes the earlier binary, if the cluster
/// began with one.
type Build = Box<dyn Fn(Option<&(Blueprint, Shapes)>) -> Box<dyn StateMachine> + Send + Sync>;

/// Converts the values of one type between their wire encoding and JSON.
struct Codec {
    from_json: fn(&str) -> Result<Bytes, String>,
    to_json: fn(&[u8]) -> String,
}

impl Codec {
    fn of<T: serde::Serialize + serde::de::DeserializeOwned>() -> Self {
        Self { from_json: from_json::<T>, to_json: to_json::<T> }
    }
}

impl Blueprint {
    /// Returns the blueprint of `M`, without an *observer*: a callback that inspects the state.
    pub fn of<M: AnyMachine>() -> Self {
        Self::new::<M>(None, None)
    }

    /// Returns a blueprint whose copies pass their state to `after_apply` after each command and
    /// each restore.
    pub fn observed<M: AnyMachine>(
        after_apply: impl Fn(&M::State) + Send + Sync + 'static,
    ) -> Self {
        Self::new::<M>(Some(Arc::new(after_apply)), None)
    }

    /// Returns an [`observed`](Self::observed) blueprint of an upgrade from the `earlier` binary.
    /// Its copies call `after_apply` only while their own version is the active one.
    pub fn upgraded<M: AnyMachine>(
        earlier: Self,
        after_apply: impl Fn(&M::State) + Send + Sync + 'static,
    ) -> Self {
        Self::new::<M>(Some(Arc::new(after_apply)), Some(earlier))
    }

    fn new<M: AnyMachine>(observer: Option<Observer<M::State>>, earlier: Option<Self>) -> Self {
        let is_upgrade = earlier.is_some();
        let build: Build = Box::new(move |earlier| {
            let mut factory = MachineFactory::<M>::default();
            if let Some((earlier, shapes)) = earlier {
                // Make a leader refuse the commands that the earlier binary could not read, for as
                // long as that binary's version is active.
                factory.controls.succeed(earlier.version(), shapes.command());
            }

            // After an upgrade, the observer is called only once this version is active.
            let controls = factory.controls.clone();
            factory.observer = observer.clone().map(|observer| -> Observer<M::State> {
                Arc::new(move |state| {
                    if !is_upgrade || controls.version() == M::VERSION {
                        observer(state);
                    }
                })
            });
            M::build(factory)
        });

        let earlier_with_shapes = earlier.map(|blueprint| {
            let shapes = (blueprint.0.shapes)(blueprint.version());
            (blueprint, shapes)
        });
        Self(Arc::new(Parts {
            name: M::NAME,
            version: M::VERSION,
            uses_time: M::USES_TIME,
            shapes: Shapes::of::<M>,
            earlier: earlier_with_shapes,
            build,
            command: Codec::of::<M::Command>(),
            reply: Codec::of::<M::Reply>(),
            query: Codec::of::<M::Query>(),
            answer: Codec::of::<M::Answer>(),
            answer_hash: |answer| decode::<M::Answer>(answer).ok().map(|it| StateHash::of(&it)),
        }))
    }

    /// Returns the name of the state machine.
    pub fn name(&self) -> &'static str {
        self.0.name
    }

    /// Returns the newest version that the state machine's binary supports.
    pub fn version(&self) -> u32 {
        self.0.version
    }

    /// Returns whether the state machine's entries carry the leader's time.
    pub fn uses_time(&self) -> bool {
        self.0.uses_time
    }

    /// Returns the blueprint of the earlier binary, or `None` if this blueprint is not an upgrade.
    pub fn earlier(&self) -> Option<&Self> {
        self.0.earlier.as_ref().map(|(earlier, _)| earlier)
    }

    /// Makes a sandbox replicate this state machine.
    pub fn install(&self, mut options: SandboxOptions) -> SandboxOptions {
        let blueprint = self.clone();
        options.machine = Rc::new(move || blueprint.fresh());
        options
    }

    /// Builds an empty copy of the state machine. Its entries and outcomes use the encoding that
    /// [`wire`](crate::wire) describes.
    pub fn fresh(&self) -> Box<dyn StateMachine> {
        (self.0.build)(None)
    }

    /// Builds an empty copy of the state machine for a cluster that has begun with the earlier
    /// binary. While the earlier version is active, a leader with this copy refuses the commands
    /// that the earlier binary could not read.
    pub fn successor(&self) -> Box<dyn StateMachine> {
        (self.0.build)(self.0.earlier.as_ref())
    }

    /// Encodes a command that is given as JSON.
    pub fn command_from_json(&self, json: &str) -> Result<Bytes, String> {
        (self.0.command.from_json)(json)
    }

    /// Encodes a reply that is given as JSON.
    pub fn reply_from_json(&self, json: &str) -> Result<Bytes, String> {
        (self.0.reply.from_json)(json)
    }

    /// Encodes a query that is given as JSON.
    pub fn query_from_json(&self, json: &str) -> Result<Bytes, String> {
        (self.0.query.from_json)(json)
    }

    /// Encodes an answer that is given as JSON.
    pub fn answer_from_json(&self, json: &str) -> Result<Bytes, String> {
        (self.0.answer.from_json)(json)
    }

    /// Shows an encoded command as JSON.
    pub fn command_to_json(&self, command: &[u8]) -> String {
        (self.0.command.to_json)(command)
    }

    /// Shows an encoded reply as JSON.
    pub fn reply_to_json(&self, reply: &[u8]) -> String {
        (self.0.reply.to_json)(reply)
    }

    /// Shows an encoded query as JSON.
    pub fn query_to_json(&self, query: &[u8]) -> String {
        (self.0.query.to_json)(query)
    }

    /// Shows an encoded answer as JSON.
    pub fn answer_to_json(&self, answer: &[u8]) -> String {
        (self.0.answer.to_json)(answer)
    }

    /// Returns whether two encoded answers are equal, except for the order in their maps and sets.
    pub fn same_answer(&self, one: &[u8], other: &[u8]) -> bool {
        if one == other {
            return true;
        }
        let hash_of = self.0.answer_hash;
        let Some(hash) = hash_of(one) else { return false };
        hash_of(other) == Some(hash)
    }
}

impl fmt::Debug for Blueprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Blueprint").field(&self.0.name).finish()
    }
}
