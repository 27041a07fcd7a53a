//! The explorer (the model checker) treats states as equal if they differ only in the IDs, or
//! *names*, of equivalent servers. This module provides the permutations for that symmetry
//! reduction.
//!
//! Servers are equivalent if they have the same *kind*, such as being an initial member. The
//! *image* of a value under a permutation is that value with the names permuted. A server's
//! *position* is its ID minus 1.

use jangada_raft::ServerId;

/// Marks an element of `Images::numbers` whose image has not been recorded yet.
const NOTHING: u32 = u32::MAX;

/// New names for the servers: element `n` is the new name of server `n + 1`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Permutation(Vec<ServerId>);

impl Permutation {
    /// Returns all permutations that map each server to one of the same kind, beginning with the
    /// identity.
    fn all(kinds: &[u8]) -> Vec<Self> {
        // Assign the servers one by one: extend each partial permutation by every unused name of
        // the server's kind.
        let mut all = vec![Vec::new()];
        for kind in kinds {
            let extend = |names: Vec<ServerId>| {
                let of_the_kind = kinds.iter().zip(1..).filter(|(other, _)| *other == kind);
                let free = of_the_kind.map(|(_, id)| ServerId(id)).filter(|id| !names.contains(id));
                free.map(|id| [&names[..], &[id]].concat()).collect::<Vec<_>>()
            };
            all = all.into_iter().flat_map(extend).collect();
        }
        all.into_iter().map(Self).collect()
    }

    pub(crate) fn apply(&self, server: ServerId) -> ServerId {
        self.0[server.0 as usize - 1]
    }

    /// Returns the composition: first this permutation, then `next`.
    fn then(&self, next: &Self) -> Self {
        Self(self.0.iter().map(|name| next.apply(*name)).collect())
    }
}

/// All permutations of servers of the given kinds.
pub(crate) struct SymmetryGroup {
    pub(crate) all: Vec<Permutation>,
    /// Pairs each position with the next position of the same kind. For the kinds `[1, 2, 1, 1]`,
    /// the pairs are `(0, 2)` and `(2, 3)`.
    pub(crate) neighbours: Vec<(usize, usize)>,
    /// The inverse permutations: `origins[p][n]` is the position of the server that permutation `p`
    /// moves to position `n`.
    pub(crate) origins: Vec<Vec<usize>>,
    /// `products[a][b]` is the index in `all` of permutation `a` followed by permutation `b`.
    products: Vec<Vec<usize>>,
}

impl SymmetryGroup {
    pub(crate) fn new(kinds: &[u8]) -> Self {
        let servers = kinds.len() as u64;
        let all = Permutation::all(kinds);

        let pair_with_next = |position: usize| {
            let gap = kinds.iter().skip(position + 1).position(|kind| *kind == kinds[position])?;
            Some((position, position + 1 + gap))
        };
        let neighbours = (0..kinds.len()).filter_map(pair_with_next).collect();

        // Invert each permutation.
        let invert = |permutation: &Permutation| {
            let old_position = |id: u64| {
                let old =
                    (1..=servers).find(|old| permutation.apply(ServerId(*old)) == ServerId(id));
                old.expect("invariant: a renaming gives every name") as usize - 1
            };
            (1..=servers).map(old_position).collect()
        };
        let origins = all.iter().map(invert).collect();

        // Compose each pair of permutations.
        let index_of = |permutation: Permutation| {
            let index = all.iter().position(|other| *other == permutation);
            index.expect("invariant: renamings are a group")
        };
        let products = all
            .iter()
            .map(|first| all.iter().map(|second| index_of(first.then(second))).collect())
            .collect();

        Self { neighbours, origins, products, all }
    }
}

/// The explorer identifies each value, such as a server state or a message, by a number. For each
/// value, this table has the numbers of its images under all permutations.
pub(crate) struct Images {
    /// The number of permutations.
    permutations: usize,
    /// A flattened table with a row for each value and a column for each permutation.
    numbers: Vec<u32>,
}

impl Images {
    pub(crate) fn new(permutations: usize) -> Self {
        Self { permutations, numbers: Vec::new() }
    }

    /// Returns the images of the value with this number, indexed by permutation.
    pub(crate) fn all(&self, number: u32) -> &[u32] {
        &self.numbers[number as usize * self.permutations..][..self.permutations]
    }

    /// Records the images of a value, one for each permutation; the first is the value itself.
    ///
    /// Each image is a value too, and needs its own row in the table. Permuting an image gives
    /// another image of the original value, so all these rows contain the numbers in `images`, in
    /// different orders.
    pub(crate) fn add(&mut self, images: &[u32], symmetry: &SymmetryGroup) {
        // Grow the table until it has a row for every image.
        let highest = images.iter().max().copied().unwrap_or_default() as usize;
        let length = self.numbers.len().max((highest + 1) * self.permutations);
        self.numbers.resize(length, NOTHING);

        // Applying `second` to the image under `first` gives the image under their composition.
        for (first, number) in images.iter().enumerate() {
            let row =
                &mut self.numbers[*number as usize * self.permutations..][..self.permutations];
            for (second, cell) in row.iter_mut().enumerate() {
                let image = images[symmetry.products[first][second]];
                debug_assert!(
                    *cell == NOTHING || *cell == image,
                    "invariant: names decide nothing"
                );
                *cell = image;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamings_are_a_group() {
        for (kinds, count) in [(&[0, 0, 0][..], 6), (&[0, 1, 0], 2), (&[0, 1, 2], 1)] {
            let all = Permutation::all(kinds);
            assert_eq!(all.len(), count);
            assert_eq!(all[0], Permutation([1, 2, 3].map(ServerId).to_vec()));
            for one in &all {
                let products = all.iter().map(|other| one.then(other));
                assert!(products.clone().all(|product| all.contains(&product)));
                assert_eq!(products.filter(|product| *product == all[0]).count(), 1);
            }
        }
        assert_eq!(SymmetryGroup::new(&[0, 1, 0, 0, 1]).neighbours, [(0, 2), (1, 4), (2, 3)]);
    }
}
