//! Deduplicates copied files in memory when a file store is restored, so that they share data as
//! they did before the snapshot.
//!
//! A snapshot describes every copy in full, and does not say which are copies. So a store that is
//! being restored remembers what it has built, and reuses it when identical content appears again.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::pieces::Run;
use super::{FrozenPieces, Piece};

/// The values restored so far that copies can share: whole lists of pieces, runs of consecutive
/// pieces, and single pieces.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The complete piece lists of files and uploads.
    pub(crate) contents: Originals<FrozenPieces>,
    /// The *runs*: fixed-length groups of pieces, into which a long list is divided.
    pub(crate) runs: Originals<Run>,
    /// The pieces at the end of a list, which do not fill a run.
    pub(crate) pieces: Originals<Piece>,
}

/// The first value that was seen with each checksum.
#[derive(Debug)]
pub(crate) struct Originals<T: ?Sized>(BTreeMap<u64, Rc<T>>);

impl<T: ?Sized> Default for Originals<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: ?Sized> Originals<T> {
    /// Replaces `value` with the first value that had this checksum, if `is_same` confirms that
    /// they are equal. Checksums may collide, so they only find the candidate.
    pub(crate) fn share(
        &mut self,
        value: &mut Rc<T>,
        checksum: u64,
        is_same: impl FnOnce(&T, &T) -> bool,
    ) {
        let original = self.0.entry(checksum).or_insert_with(|| Rc::clone(value));
        if !Rc::ptr_eq(original, value) && is_same(original, value) {
            *value = Rc::clone(original);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_whose_checksums_collide_stay_apart() {
        let mut originals = Originals::default();
        let mut values = ["one", "other", "one"].map(Rc::new);
        for value in &mut values {
            originals.share(value, 7, PartialEq::eq);
        }
        assert!(Rc::ptr_eq(&values[0], &values[2]));
        assert_eq!(*values[1], "other");
    }
}
