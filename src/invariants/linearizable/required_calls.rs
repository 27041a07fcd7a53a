//! The search for a linearization can give up on an order early if it knows which calls must have
//! happened before a read could see its content. [`RequiredCalls`] works that out in advance.
//!
//! An observed content was produced by one create and a sequence of appends. So it can be split
//! into the pieces that creates and appends add, usually in only one way, because clients rarely
//! write the same bytes twice. If all ways to split a content have the same piece at the same
//! position, and only one call adds that piece, then the content requires this call: it can be
//! observed only after the call.
//!
//! Here, a *step* is a call's position in the search's list of calls, and a *rank* is a content's
//! position in the sorted list of observed contents.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::model::{Effect, Step};

/// The maximum number of pieces to look up, in addition to 256 per call. Beyond that, requirements
/// are missed, which only makes the search slower.
const MAX_LOOKUPS: usize = 1 << 23;

/// The calls that observed contents require.
#[derive(Default)]
pub(super) struct RequiredCalls {
    /// For each step: the ranks of the contents that require it, with the offset in those contents
    /// at which the step's piece ends.
    pub(super) of_step: Vec<Vec<(Range<usize>, usize)>>,
    /// For each rank: the offset at which the piece of the first required call ends.
    pub(super) first: Vec<Option<usize>>,
}

/// A piece at a position in a content.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Piece {
    from: usize,
    to: usize,
    /// The call that adds it, if there is only one.
    step: Option<usize>,
}

impl RequiredCalls {
    /// Determines the requirements of these contents, which are sorted.
    pub(super) fn new(observed: &[&[u8]], steps: &[Step<'_>]) -> Self {
        let adding = steps_by_piece(observed, steps);
        let lengths: BTreeSet<usize> = adding.keys().map(|piece| piece.len()).collect();
        let longest = lengths.last().copied().unwrap_or(0);

        let mut required =
            Self { of_step: vec![Vec::new(); steps.len()], first: vec![None; observed.len()] };
        let mut pieces: Vec<Piece> = Vec::new();
        let mut before: &[u8] = &[];
        let mut lookups: usize = 0;
        for (rank, content) in observed.iter().enumerate() {
            // The prefix shared with the previous content can be split in the same ways.
            let shared = content.iter().zip(before).take_while(|(a, b)| a == b).count();
            before = content;
            pieces.retain(|piece| piece.to <= shared);

            // Find the remaining pieces, starting from each position that a split can reach.
            let reached = pieces.iter().map(|piece| piece.to).chain([0]);
            let mut reached: BTreeSet<_> = reached.filter(|at| at + longest > shared).collect();
            while let Some(from) = reached.pop_first() {
                for to in lengths.iter().map(|len| from + len).filter(|to| *to > shared) {
                    if to > content.len() {
                        break;
                    }
                    lookups += 1;
                    if let Some(step) = adding.get(&content[from..to]) {
                        pieces.push(Piece { from, to, step: *step });
                        reached.insert(to);
                    }
                }
                if lookups > MAX_LOOKUPS + 256 * steps.len() {
                    return required;
                }
            }

            // The content requires each call that is the only source of an unavoidable piece.
            pieces.sort_unstable();
            for Piece { to, step, .. } in unavoidable_pieces(&pieces, content.len()) {
                if let Some(step) = step {
                    required.add(rank, step, to);
                }
            }
        }
        required
    }

    /// Records that the content of this rank requires `step`, whose piece ends at the offset `len`.
    /// Adjacent ranks are merged into one range.
    fn add(&mut self, rank: usize, step: usize, len: usize) {
        self.first[rank].get_or_insert(len);
        match self.of_step[step].last_mut() {
            Some((ranks, known)) if *known == len && ranks.end == rank => ranks.end = rank + 1,
            _ => self.of_step[step].push((rank..rank + 1, len)),
        }
    }
}

/// Maps the bytes of each piece to the step that adds them, or to `None` if several steps do.
fn steps_by_piece<'h>(
    observed: &[&'h [u8]],
    steps: &[Step<'h>],
) -> BTreeMap<&'h [u8], Option<usize>> {
    let mut adding: BTreeMap<&[u8], Option<usize>> = BTreeMap::new();
    for (place, step) in steps.iter().enumerate() {
        let bytes = match step.effect {
            Effect::Create { slot, .. } => slot.bytes(observed),
            Effect::Append { piece, .. }
            | Effect::AppendIf { piece, .. }
            | Effect::AppendBoth { piece, .. } => piece,
            _ => None,
        };
        if let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) {
            adding.entry(bytes).and_modify(|only| *only = None).or_insert(Some(place));
        }
    }
    adding
}

/// Returns the pieces that occur in every way to split `len` bytes. `pieces` must be sorted by
/// position.
fn unavoidable_pieces(pieces: &[Piece], len: usize) -> Vec<Piece> {
    // Going backwards, keep the pieces from which further pieces lead to the end of the content.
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

    // A piece is unavoidable if no other useful piece overlaps it.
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
