//! The search for a linearization can give up on an order early if it knows which calls must have
//! happened before a read could see its content. [`RequiredCalls`] works that out in advance.
//!
//! An observed content was produced by one create and a sequence of appends. So it can be split
//! into the pieces that creates and appends add, usually in only one way, because clients rarely
//! write the same bytes twice. If all ways to split a content have the same piece at the same
//! position, and only one call adds that piece, then the content requires this call: it can be
//! observed only after the call.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::model::{Effect, Step};

/// The maximum number of pieces to look up, in addition to 256 per call. Beyond that, requirements
/// are missed, which only makes the search slower.
const MAX_LOOKUPS: usize = 1 << 23;

/// The calls that observed contents require.
#[derive(Default)]
pub(super) struct RequiredCalls {
    /// For each step, the contents that require it, and how many of their bytes exist after it.
    pub(super) of_step: Vec<Vec<(Range<usize>, usize)>>,
    /// For each content, how many of its bytes exist after the first call that it requires.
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
        // Map each piece to the call that adds it, or to `None` if several calls do.
        let mut adding: BTreeMap<&[u8], Option<usize>> = BTreeMap::new();
        let mut lengths = BTreeSet::new();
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
                lengths.insert(bytes.len());
            }
        }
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

            // The content requires each call that alone adds one of its unavoidable pieces.
            pieces.sort_unstable();
            for Piece { to, step, .. } in unavoidable_pieces(&pieces, content.len()) {
                if let Some(step) = step {
                    required.add(rank, step, to);
                }
            }
        }
        required
    }

    fn add(&mut self, rank: usize, step: usize, len: usize) {
        self.first[rank].get_or_insert(len);
        match self.of_step[step].last_mut() {
            Some((ranks, known)) if *known == len && ranks.end == rank => ranks.end = rank + 1,
            _ => self.of_step[step].push((rank..rank + 1, len)),
        }
    }
}

/// Returns the pieces that occur in every way to split `len` bytes. `pieces` must be sorted by
/// position.
fn unavoidable_pieces(pieces: &[Piece], len: usize) -> Vec<Piece> {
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
    // A piece is unavoidable if all pieces before it end, and all pieces after it begin, outside of
    // it.
    let mut reach = 0;
    let mut alone = Vec::new();
    for (place, piece) in useful.iter().enumerate() {
        let next = useful.get(place + 1).is_none_or(|next| next.from >= piece.to);
        if reach <= piece.from && next {
            alone.push(*piece);
        }
        reach = reach.max(piece.to);
    }
    alone
}
