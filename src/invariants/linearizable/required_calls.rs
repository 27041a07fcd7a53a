//! The search for a linearization can give up on an order early if it knows which calls must have
//! happened before a read could see its content. [`RequiredCalls`] works that out in advance.
//!
//! A content that a read *observed* was produced by one create and a sequence of appends. Call the
//! bytes that one create or append adds a *piece*. The content can then be split into pieces,
//! usually in only one way, because clients rarely write the same bytes twice.
//!
//! A content *requires* a call if it can be observed only after that call. This is certain if both
//! of these hold:
//!
//! * Every way to split the content has the call's piece at the same position.
//! * No other call adds the same bytes.
//!
//! For example, take one create of `ab`, one append of `c` and two appends of `d`. The content
//! `abcd` requires the create and the append of `c`. It requires neither append of `d`, because
//! either one could have added the last byte.
//!
//! Here, a *step* is a call's position in the search's list of calls, and a *rank* is a content's
//! position in the sorted list of observed contents.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::model::{Effect, Step};

/// The analysis stops after it has looked up this many pieces, plus 256 for each call. It then
/// misses some requirements, which only makes the search slower.
const MAX_LOOKUPS: usize = 1 << 23;

/// The calls that observed contents require.
#[derive(Default)]
pub(super) struct RequiredCalls {
    /// For each step, the contents that require it. Each pair is a range of ranks, and the offset
    /// in those contents at which the step's piece ends. In the example above, the append of `c`
    /// has the rank of `abcd`, with the offset 3.
    pub(super) of_step: Vec<Vec<(Range<usize>, usize)>>,
    /// For each rank: the offset in that content at which the piece of its first required call
    /// ends. `None` if the content is not known to require any call.
    pub(super) first: Vec<Option<usize>>,
}

/// The bytes `from..to` of a content, which equal the bytes that some create or append adds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Piece {
    from: usize,
    to: usize,
    /// The call that adds these bytes, or `None` if several calls do.
    step: Option<usize>,
}

impl RequiredCalls {
    /// Determines the requirements of these contents, which are sorted.
    pub(super) fn new(observed: &[&[u8]], steps: &[Step<'_>]) -> Self {
        let step_by_piece = steps_by_piece(observed, steps);
        let lengths: BTreeSet<usize> = step_by_piece.keys().map(|piece| piece.len()).collect();
        let longest = lengths.last().copied().unwrap_or(0);

        let mut required =
            Self { of_step: vec![Vec::new(); steps.len()], first: vec![None; observed.len()] };
        // The pieces that occur in the current content, and that a sequence of other pieces
        // connects to its beginning.
        let mut pieces: Vec<Piece> = Vec::new();
        let mut previous: &[u8] = &[];
        let mut lookups: usize = 0;
        for (rank, content) in observed.iter().enumerate() {
            // The prefix that this content shares with the previous one can be split in the same
            // ways, so keep the pieces that lie within that prefix.
            let shared = content.iter().zip(previous).take_while(|(a, b)| a == b).count();
            previous = content;
            pieces.retain(|piece| piece.to <= shared);

            // Find the pieces that end after the shared prefix. A piece can start at offset 0 or at
            // the end of another piece. Skip the starts from which even the longest piece would end
            // within the shared prefix.
            let boundaries = pieces.iter().map(|piece| piece.to).chain([0]);
            let mut starts: BTreeSet<_> = boundaries.filter(|at| at + longest > shared).collect();
            while let Some(from) = starts.pop_first() {
                for to in lengths.iter().map(|len| from + len).filter(|to| *to > shared) {
                    if to > content.len() {
                        break;
                    }
                    lookups += 1;
                    if let Some(step) = step_by_piece.get(&content[from..to]) {
                        pieces.push(Piece { from, to, step: *step });
                        starts.insert(to);
                    }
                }
                if lookups > MAX_LOOKUPS + 256 * steps.len() {
                    return required;
                }
            }

            // If a piece occurs in every way to split the content, and only one call adds that
            // piece, then the content requires that call.
            pieces.sort_unstable();
            for Piece { to, step, .. } in unavoidable_pieces(&pieces, content.len()) {
                if let Some(step) = step {
                    required.add(rank, step, to);
                }
            }
        }
        required
    }

    /// Records that the content of this rank requires `step`, whose piece ends at the offset `end`.
    /// Adjacent ranks are merged into one range.
    fn add(&mut self, rank: usize, step: usize, end: usize) {
        self.first[rank].get_or_insert(end);
        match self.of_step[step].last_mut() {
            Some((ranks, last_end)) if *last_end == end && ranks.end == rank => {
                ranks.end = rank + 1;
            }
            _ => self.of_step[step].push((rank..rank + 1, end)),
        }
    }
}

/// Maps the bytes of each piece to the step that adds them, or to `None` if several steps do.
fn steps_by_piece<'h>(
    observed: &[&'h [u8]],
    steps: &[Step<'h>],
) -> BTreeMap<&'h [u8], Option<usize>> {
    let mut step_by_piece: BTreeMap<&[u8], Option<usize>> = BTreeMap::new();
    for (place, step) in steps.iter().enumerate() {
        let bytes = match step.effect {
            Effect::Create { slot, .. } => slot.bytes(observed),
            Effect::Append { piece, .. }
            | Effect::AppendIf { piece, .. }
            | Effect::AppendBoth { piece, .. } => piece,
            _ => None,
        };
        if let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) {
            step_by_piece
                .entry(bytes)
                .and_modify(|only_step| *only_step = None)
                .or_insert(Some(place));
        }
    }
    step_by_piece
}

/// Returns the pieces that occur in every way to split `len` bytes. `pieces` must be sorted by
/// position.
fn unavoidable_pieces(pieces: &[Piece], len: usize) -> Vec<Piece> {
    // A piece is *useful* if it is part of some complete split, which means that further pieces
    // lead from it to the end of the content. Find the useful pieces by going backwards from the
    // end.
    let mut reaches_end = vec![false; len + 1];
    reaches_end[len] = true;
    let mut useful = Vec::new();
    for piece in pieces.iter().rev().filter(|piece| piece.to <= len) {
        if reaches_end[piece.to] {
            reaches_end[piece.from] = true;
            useful.push(*piece);
        }
    }
    useful.reverse();

    // Every complete split covers all bytes with useful pieces. So if no other useful piece
    // overlaps a piece, every split must use that piece.
    let mut furthest_end = 0;
    let mut unavoidable = Vec::new();
    for (place, piece) in useful.iter().enumerate() {
        let overlaps_earlier = furthest_end > piece.from;
        let overlaps_next = useful.get(place + 1).is_some_and(|next| next.from < piece.to);
        if !overlaps_earlier && !overlaps_next {
            unavoidable.push(*piece);
        }
        furthest_end = furthest_end.max(piece.to);
    }
    unavoidable
}
