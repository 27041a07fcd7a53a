//! An undo log records the old values of a table while a batch runs, so that the table can be
//! rolled back if one of the batch's commands is refused.

use std::collections::BTreeMap;

/// The previous values of everything that has changed between `begin` and `end`.
#[derive(Clone, Debug)]
pub(crate) struct UndoLog<K, V> {
    /// The previous value of each changed key, which is `None` if the key did not exist. The whole
    /// map is `None` while no batch is running.
    touched: Option<BTreeMap<K, Option<V>>>,
}

impl<K, V> Default for UndoLog<K, V> {
    fn default() -> Self {
        Self { touched: None }
    }
}

impl<K: Ord, V> UndoLog<K, V> {
    pub(crate) fn begin(&mut self) {
        self.touched = Some(BTreeMap::new());
    }

    /// Records that `key` is about to change. `before` returns the key's current value, and is
    /// called only for the key's first change. Does nothing unless `begin` has started the
    /// recording.
    pub(crate) fn record(&mut self, key: K, before: impl FnOnce() -> Option<V>) {
        if let Some(touched) = &mut self.touched {
            touched.entry(key).or_insert_with(before);
        }
    }

    /// Ends recording. Returns the previous value of each key that has changed, or `None` for a key
    /// that did not exist.
    pub(crate) fn end(&mut self) -> BTreeMap<K, Option<V>> {
        self.touched.take().unwrap_or_default()
    }
}
