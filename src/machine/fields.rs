//! [`Since`] and [`Before`] mark the fields of a state that exist in only some versions of a state
//! machine, so that an old and a new binary can store the same bytes during an upgrade.
//!
//! Whether such a field is stored depends on the active version, but serde has no way to pass an
//! argument down to a field. So any code that encodes, decodes or hashes a state, or inspects its
//! type, runs inside `as_of`, which puts the version into a thread-local variable.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

thread_local! {
    /// The version whose fields serde sees. It is `None` outside `as_of`, for example when the
    /// application serializes its state itself. serde then sees all fields.
    static STORED_VERSION: Cell<Option<u32>> = const { Cell::new(None) };
}

/// Calls `work`, during which serde sees only the fields that are stored in this version.
pub(crate) fn as_of<T>(version: u32, work: impl FnOnce() -> T) -> T {
    /// Restores the previous version when it is dropped, even if `work` panics.
    struct Reset(Option<u32>);
    impl Drop for Reset {
        fn drop(&mut self) {
            STORED_VERSION.set(self.0);
        }
    }
    let _reset = Reset(STORED_VERSION.replace(Some(version)));
    work()
}

/// A field of the state that version `VERSION` of the state machine has added. It dereferences to
/// its value.
///
/// While an earlier version is active, the field is in neither snapshots nor hashes, so the earlier
/// binary reads the same snapshots and computes the same hashes. `apply` must not rely on it then:
/// the field has its default value after each restore, and again when
/// [`migrate`](crate::Machine::migrate) is called.
///
/// ```
/// use jangada_machine::Since;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Job {
///     body: String,
///     attempts: Since<2, u32>,
/// }
///
/// let mut job = Job { body: "sail".into(), attempts: Since(0) };
/// *job.attempts += 1;
/// assert_eq!(serde_json::to_string(&job)?, r#"{"body":"sail","attempts":1}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
///
/// Use `Since` only in the state and in records. Commands, replies, queries and answers travel
/// between binaries of both versions, and so can only gain variants.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Since<const VERSION: u32, T>(pub T);

/// A field of the state that version `VERSION` of the state machine has dropped: the reverse of
/// [`Since`].
///
/// [`migrate`](crate::Machine::migrate) can still read it, and afterwards it has its default value.
/// To change the type of a field, mark the old field as `Before`, add a new field as `Since`, and
/// move the contents over in `migrate`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Before<const VERSION: u32, T>(pub T);

/// A field that is not stored is serialized as an empty tuple, which adds nothing to the postcard
/// encoding or to the hash.
type Absent = [(); 0];

// Implements the traits of `Since` and `Before`. The two differ only in `$is`, the operator that
// compares the active version with `VERSION` to decide whether the field is stored.
macro_rules! field {
    ($name:ident, stored if version $is:tt VERSION) => {
        impl<const VERSION: u32, T> $name<VERSION, T> {
            fn is_stored() -> bool {
                STORED_VERSION.get().is_none_or(|version| version $is VERSION)
            }
        }

        impl<const VERSION: u32, T: Serialize> Serialize for $name<VERSION, T> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if Self::is_stored() {
                    self.0.serialize(serializer)
                } else {
                    Absent::default().serialize(serializer)
                }
            }
        }

        impl<'de, const VERSION: u32, T> Deserialize<'de> for $name<VERSION, T>
        where
            T: Deserialize<'de> + Default,
        {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if Self::is_stored() {
                    T::deserialize(deserializer).map(Self)
                } else {
                    Absent::deserialize(deserializer).map(|[]| Self::default())
                }
            }
        }

        impl<const VERSION: u32, T> From<T> for $name<VERSION, T> {
            fn from(value: T) -> Self {
                Self(value)
            }
        }

        impl<const VERSION: u32, T> Deref for $name<VERSION, T> {
            type Target = T;

            fn deref(&self) -> &T {
                &self.0
            }
        }

        impl<const VERSION: u32, T> DerefMut for $name<VERSION, T> {
            fn deref_mut(&mut self) -> &mut T {
                &mut self.0
            }
        }
    };
}

field!(Since, stored if version >= VERSION);
field!(Before, stored if version < VERSION);
