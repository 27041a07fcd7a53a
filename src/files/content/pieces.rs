//! The list of pieces that make up a file's content.
//!
//! A 1 TiB file has four million pieces, so the list must be cheap to copy, keep and drop. The
//! pieces are therefore grouped into immutable *runs* of fixed length, which copies of the list
//! share. Once all pieces of a run are *evicted*, which means that their bytes are only on disk,
//! the run switches to a compact form.

use std::cell::{Cell, RefCell};
use std::mem;
use std::rc::Rc;

use super::Piece;
use super::sharing::Shared;
use super::subtree::Subtree;
use crate::protocol::metadata::ContentHash;

/// How many pieces a run has. A snapshot describes each run in a *block* (a chunk of records) of
/// its own, because the largest files have more pieces than one block can describe.
pub(crate) const RUN_PIECES: usize = 1024;

/// A piece, and its offset in the content.
#[derive(Clone, Debug)]
pub(crate) struct PlacedPiece {
    pub(crate) start: u64,
    pub(crate) piece: Rc<Piece>,
}

/// Pieces in order. Copies share the runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pieces {
    runs: Vec<Rc<Run>>,
    /// The final pieces, which do not fill a run yet.
    last: Vec<PlacedPiece>,
}

/// [`RUN_PIECES`] pieces, which do not change when the content grows.
#[derive(Debug)]
pub(crate) struct Run {
    /// The offset after its last piece.
    end: u64,
    pieces: RefCell<RunPieces>,
    /// A reference to this run's chunks in the latest durable snapshot, which lets the next
    /// snapshot reuse them without visiting each piece. It is set only by snapshot formats that
    /// group chunks into lists.
    pub(crate) subtree: Cell<Option<Subtree>>,
}

#[derive(Debug)]
enum RunPieces {
    /// Ordinary pieces, some of which may be in memory.
    Shared(Vec<PlacedPiece>),
    /// All pieces are evicted. This compact form takes a third of the memory, in one allocation.
    Stored(Box<[StoredPiece]>),
}

/// An evicted piece in compact form. Its length follows from the start of the next piece.
#[derive(Debug, PartialEq, Eq)]
struct StoredPiece {
    start: u64,
    checksum: u64,
    hash: ContentHash,
}

impl PlacedPiece {
    fn end(&self) -> u64 {
        self.start + self.piece.len() as u64
    }

    fn is_same(&self, other: &Self) -> bool {
        self.start == other.start && self.piece.is_same(&other.piece)
    }
}

impl Pieces {
    pub(crate) const NONE: Self = Self { runs: Vec::new(), last: Vec::new() };

    pub(crate) fn len(&self) -> usize {
        self.runs.len() * RUN_PIECES + self.last.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn run(&self, number: usize) -> Option<&Rc<Run>> {
        self.runs.get(number)
    }

    pub(crate) fn get(&self, number: usize) -> Option<PlacedPiece> {
        match self.runs.get(number / RUN_PIECES) {
            Some(run) => Some(run.get(number % RUN_PIECES)),
            None => self.last.get(number - self.runs.len() * RUN_PIECES).cloned(),
        }
    }

    /// Returns the pieces from this number on.
    pub(crate) fn from(&self, number: usize) -> impl Iterator<Item = PlacedPiece> {
        (number..).map_while(|number| self.get(number))
    }

    /// Returns the number of the piece that contains `offset`, or the number of pieces if none
    /// does.
    pub(crate) fn number_at(&self, offset: u64) -> usize {
        // Find the run that contains the offset, and then the piece within that run. An offset
        // beyond all runs is looked up in `last`.
        let run_number = self.runs.partition_point(|run| run.end <= offset);
        let count_before = |pieces: &[PlacedPiece]| pieces.partition_point(|it| it.end() <= offset);
        let number_in_run =
            match self.runs.get(run_number).map(|run| run.pieces.borrow()).as_deref() {
                None => count_before(&self.last),
                Some(RunPieces::Shared(pieces)) => count_before(pieces),
                Some(RunPieces::Stored(pieces)) => {
                    // The compact form has no end offsets, so find the last piece that starts at or
                    // before the offset.
                    pieces.partition_point(|it| it.start <= offset) - 1
                }
            };
        run_number * RUN_PIECES + number_in_run
    }

    pub(crate) fn push(&mut self, placed: PlacedPiece) {
        let end = placed.end();
        if self.last.is_empty() && self.runs.is_empty() {
            // Most files with pieces have just one piece, so do not let the `Vec` reserve more.
            self.last.reserve_exact(1);
        }
        self.last.push(placed);
        if self.last.len() == RUN_PIECES {
            let pieces = RefCell::new(RunPieces::Shared(mem::take(&mut self.last)));
            let run = Run { end, pieces, subtree: Cell::new(None) };
            run.shrink();
            self.runs.push(Rc::new(run));
        }
    }

    /// Lets copies of a file share their runs again while they are restored from a snapshot.
    ///
    /// `shared` holds what the restore has built so far. If the last piece has completed a run, and
    /// `shared` has an identical run, that run replaces the new one. `checksum` is the checksum of
    /// all pieces in this list, and serves as the lookup key.
    pub(crate) fn share_last_run(&mut self, checksum: u64, shared: &mut Shared) {
        if self.last.is_empty()
            && let Some(run) = self.runs.last_mut()
        {
            shared.runs.share(run, checksum, Run::is_same);
        }
    }

    /// Replaces each piece that is in no run with an identical one from `shared`, if there is one.
    pub(crate) fn share_rest(&mut self, shared: &mut Shared) {
        self.last.shrink_to_fit();
        for PlacedPiece { piece, .. } in &mut self.last {
            let checksum = piece.checksum();
            shared.pieces.share(piece, checksum, Piece::is_same);
        }
    }

    /// Returns whether this list and `other` have the same pieces, and share all runs in memory.
    pub(crate) fn is_copy_of(&self, other: &Self) -> bool {
        self.len() == other.len()
            && self.runs.iter().zip(&other.runs).all(|(left, right)| Rc::ptr_eq(left, right))
            && self.last.iter().zip(&other.last).all(|(left, right)| left.is_same(right))
    }
}

impl Run {
    fn is_same(&self, other: &Self) -> bool {
        match (&*self.pieces.borrow(), &*other.pieces.borrow()) {
            (RunPieces::Stored(own), RunPieces::Stored(others)) => {
                self.end == other.end && own == others
            }
            _ => (0..RUN_PIECES).all(|number| self.get(number).is_same(&other.get(number))),
        }
    }

    fn get(&self, number: usize) -> PlacedPiece {
        match &*self.pieces.borrow() {
            RunPieces::Shared(pieces) => pieces[number].clone(),
            RunPieces::Stored(pieces) => {
                let StoredPiece { start, checksum, hash } = pieces[number];
                let length = pieces.get(number + 1).map_or(self.end, |next| next.start) - start;
                PlacedPiece {
                    start,
                    piece: Rc::new(Piece::stored(hash, length as usize, checksum)),
                }
            }
        }
    }

    /// Switches to the compact form if all pieces are evicted. That form keeps only what is needed
    /// to find and verify them in the chunk store.
    pub(crate) fn shrink(&self) {
        let pieces = &mut *self.pieces.borrow_mut();
        if let RunPieces::Shared(shared) = pieces
            && shared.iter().all(|placed| placed.piece.bytes().is_none())
        {
            let stored = shared.iter().map(|PlacedPiece { start, piece }| StoredPiece {
                start: *start,
                checksum: piece.checksum(),
                hash: piece.hash(),
            });
            *pieces = RunPieces::Stored(stored.collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_found_in_runs_of_both_kinds_and_after_them() {
        let mut pieces = Pieces::default();
        let mut all = Vec::new();
        let mut start = 0;
        for number in 0..2 * RUN_PIECES + 10 {
            let piece = Rc::new(Piece::new(vec![number as u8; 1 + number % 5].into()));
            if number < RUN_PIECES + 3 {
                piece.evict();
            }
            all.push(PlacedPiece { start, piece });
            start = all[number].end();
            pieces.push(all[number].clone());
        }
        let is_stored = |run: &Rc<Run>| matches!(*run.pieces.borrow(), RunPieces::Stored(_));
        assert_eq!(pieces.runs.iter().map(is_stored).collect::<Vec<_>>(), [true, false]);
        let describe =
            |it: &PlacedPiece| (it.start, it.end(), it.piece.hash(), it.piece.checksum());
        assert!(pieces.from(0).map(|it| describe(&it)).eq(all.iter().map(describe)));
        for (number, placed) in all.iter().enumerate() {
            assert!((placed.start..placed.end()).all(|offset| pieces.number_at(offset) == number));
        }
        assert_eq!(pieces.number_at(start), all.len());
    }
}
