//! A backup of a custom state machine begins with a description of that machine: its name, its
//! version and the *shapes* of its types, which are their serde schemas. Before an import, each
//! server uses the description to check that its binary can read the backup.
//!
//! `Context::index`, which a state machine may use as a unique ID, is the log index plus an offset.
//! An import raises the offset, so that the new cluster repeats no number of the old one.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::machine::any::AnyMachine;
use crate::machine::context::{Setting, index_at};
use crate::machine::shapes::Shapes;
use crate::shape::Examples;

/// The maximum size of a description as JSON, chosen so that it fits into one chunk of a snapshot.
const MAX_BYTES: usize = 1000 << 10;

/// The metadata of a backup. It is stored as JSON, to which later releases may add fields.
#[derive(Serialize, Deserialize)]
pub(crate) struct Description {
    /// The name of the state machine.
    machine: String,
    /// Whether the backup holds the records of a `DiskMachine`, instead of a state in memory.
    on_disk: bool,
    /// The log index of the last entry that the state includes.
    pub(super) index: u64,
    /// Whether the state machine had never applied a command or imported a backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) unused: bool,
    /// The offset that `Context::index` added to log indexes when the backup was taken.
    #[serde(default, skip_serializing_if = "is_zero")]
    offset: u64,
    /// The number from which `Context::index` continues after the import. It is set only in the
    /// import's log entry, and not in a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) continues_at: Option<u64>,
    /// The context that the state machine keeps between entries, such as its active version, its
    /// time and its alarm.
    #[serde(flatten)]
    pub(super) setting: Setting,
    /// The serde schemas of the state machine's types.
    shapes: Shapes,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Description {
    /// Describes the state machine `M`. The caller may set `index` and `unused` afterwards.
    ///
    /// A type's shape is *traced*, or discovered, by deserializing made-up values. Some types
    /// refuse those, such as an ID with a strict format. `examples` has real values for such types.
    pub(crate) fn of<M: AnyMachine>(on_disk: bool, setting: Setting, examples: &Examples) -> Self {
        Self {
            machine: M::NAME.to_owned(),
            on_disk,
            index: 0,
            unused: false,
            offset: setting.offset,
            continues_at: None,
            shapes: Shapes::traced_with::<M>(setting.version, examples.all()),
            setting,
        }
    }

    /// Adds `continues_at` to a backup's description, for an import at the time `now`. The value
    /// ensures that `Context::index` repeats no number.
    pub(super) fn for_import(json: &[u8], now: Duration) -> Result<Vec<u8>, String> {
        let description = Self::parse(json)?;

        // Continue after the last number in the backup. That is not enough if the old cluster went
        // on after the backup, and handed out further numbers. So also skip to `index_at(now)`,
        // which is 1,024 times the milliseconds since the Unix epoch. The old cluster cannot have
        // reached that number, unless it logged more than 1,024 entries per millisecond.
        let after_backup = description.index.saturating_add(description.offset).saturating_add(1);
        let continues_at = after_backup.max(index_at(now));

        let to_message = |error: serde_json::Error| error.to_string();
        // Edit the raw JSON, to preserve fields that other members know but this binary does not.
        let mut fields: serde_json::Map<_, _> = serde_json::from_slice(json).map_err(to_message)?;
        fields.insert("continues_at".to_owned(), continues_at.into());
        serde_json::to_vec(&fields).map_err(to_message)
    }

    /// Derives the shapes of the types again, with the example values that have been collected by
    /// now.
    pub(super) fn retraced<M: AnyMachine>(self, examples: &Examples) -> Self {
        Self { shapes: Shapes::traced_with::<M>(self.setting.version, examples.all()), ..self }
    }

    pub(super) fn check_size(json: &[u8]) -> Result<(), String> {
        if json.len() > MAX_BYTES {
            return Err(format!("its description has more than {MAX_BYTES} bytes"));
        }
        Ok(())
    }

    pub(super) fn parse(json: &[u8]) -> Result<Self, String> {
        Self::check_size(json)?;
        serde_json::from_slice(json)
            .map_err(|error| format!("its description is malformed: {error}"))
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("invariant: no map has keys that are not text")
    }

    /// Checks that this binary would read the backup's state correctly. The types of commands and
    /// queries do not matter, because a backup contains none. `on_disk` says whether `M` is a
    /// `DiskMachine` in this binary.
    pub(super) fn check<M: AnyMachine>(&self, on_disk: bool) -> Result<(), String> {
        let name = M::NAME;
        let supported = M::VERSION;
        let version = self.setting.version;
        let kind = |on_disk| if on_disk { "a `DiskMachine`" } else { "a `Machine`" };

        if self.machine != name {
            let found = self.machine.escape_debug();
            return Err(format!("it is a backup of the state machine `{found}`, not of `{name}`"));
        }
        if self.on_disk != on_disk {
            let found = kind(self.on_disk);
            let own = kind(on_disk);
            return Err(format!("it is a backup of {found}, and in this binary `{name}` is {own}"));
        }
        if version > supported {
            return Err(format!(
                "it has version {version} of `{name}`, and this binary has version {supported}: \
                 upgrade every member first"
            ));
        }
        let checked = self.shapes.check_state_read_by::<M>(version);
        checked.map_err(|difference| format!("this binary would misread it: {difference}"))
    }
}
