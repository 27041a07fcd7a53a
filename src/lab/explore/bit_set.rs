//! The explorer (the model checker for the Raft core) gives every message a number. It represents
//! the network of a state as a [`BitSet`] of these numbers, so that it can compare networks
//! quickly.

/// A set of integers, one bit each.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(crate) struct BitSet {
    /// The number `n` is bit `n % 64` of the word `n / 64`. The last word is never 0, so that equal
    /// sets have equal words.
    words: Vec<u64>,
}

impl BitSet {
    pub(crate) fn contains(&self, number: u32) -> bool {
        let word = self.words.get(number as usize / 64);
        word.is_some_and(|word| word >> (number % 64) & 1 == 1)
    }

    pub(crate) fn insert(&mut self, number: u32) {
        let place = number as usize / 64;
        if self.words.len() <= place {
            self.words.resize(place + 1, 0);
        }
        self.words[place] |= 1 << (number % 64);
    }

    /// Retains only the numbers for which `keep` returns true.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(u32) -> bool) {
        for (word, first_number) in self.words.iter_mut().zip((0..).step_by(64)) {
            for bit in ones(*word) {
                if !keep(first_number + bit) {
                    *word &= !(1 << bit);
                }
            }
        }
        while self.words.last() == Some(&0) {
            self.words.pop();
        }
    }

    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.words.len() <= other.words.len()
            && self.words.iter().zip(&other.words).all(|(word, other)| word & !other == 0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> {
        let words = self.words.iter().zip((0..).step_by(64));
        words.flat_map(|(word, first_number)| ones(*word).map(move |bit| first_number + bit))
    }

    /// Returns the numbers that are in this set and in `other`, but not in `except`.
    pub(crate) fn intersection_without<'a>(
        &'a self,
        other: &'a Self,
        except: &'a Self,
    ) -> impl Iterator<Item = u32> + 'a {
        let words = self.words.iter().zip(&other.words).enumerate();
        words.flat_map(move |(place, (word, other_word))| {
            let except_word = except.words.get(place).copied().unwrap_or(0);
            ones(word & other_word & !except_word).map(move |bit| place as u32 * 64 + bit)
        })
    }
}

/// Returns the positions of the bits that are set, lowest first.
fn ones(mut word: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        if word == 0 {
            return None;
        }
        let lowest_bit = word.trailing_zeros();
        // Clear that bit.
        word &= word - 1;
        Some(lowest_bit)
    })
}

impl FromIterator<u32> for BitSet {
    fn from_iter<I: IntoIterator<Item = u32>>(numbers: I) -> Self {
        let mut bits = Self::default();
        for number in numbers {
            bits.insert(number);
        }
        bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets() {
        let set: BitSet = [3, 64, 500].into_iter().collect();
        assert_eq!(set.iter().collect::<Vec<_>>(), [3, 64, 500]);
        assert!(set.contains(64) && !set.contains(65) && !set.contains(5000));
        let mut less = set.clone();
        less.retain(|number| number != 500);
        assert_eq!(less, [64, 3].into_iter().collect());
        assert!(less.is_subset(&set) && set.is_subset(&set) && !set.is_subset(&less));
        assert_eq!(set.intersection_without(&set, &less).collect::<Vec<_>>(), [500]);
        assert_eq!(less.intersection_without(&set, &set).count(), 0);
    }
}
