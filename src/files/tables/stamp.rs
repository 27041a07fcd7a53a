//! A stamp records the author and the time of a change. Every file has one, so a stamp takes only
//! 16 bytes, and stamps share their encoded authors.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::content::checksum;
use crate::protocol::author::Author;
use crate::protocol::timestamp::Timestamp;

/// The number of slots in the cache of authors.
const SHARED_AUTHORS: u64 = 1024;

/// The author and the time of a change.
#[derive(Clone, Debug)]
pub(crate) struct Stamp {
    pub(crate) time: Timestamp,
    author: Rc<Encoded>,
}

/// An encoded `Author`, and its checksum.
#[derive(Debug)]
struct Encoded {
    bytes: Box<[u8]>,
    checksum: u64,
}

/// A cache of recent authors, so that stamps with the same author share one allocation. An author's
/// slot is its checksum modulo `SHARED_AUTHORS`, and a collision replaces the older author.
#[derive(Debug, Default)]
pub(crate) struct Stamps(BTreeMap<u64, Rc<Encoded>>);

impl Stamps {
    /// Returns a stamp for an encoded author, reusing the cached author if it is equal.
    pub(crate) fn make(&mut self, author: &[u8], time: Timestamp) -> Stamp {
        let checksum = checksum::of(author);
        let allocate = || Rc::new(Encoded { bytes: author.into(), checksum });
        let cached = self.0.entry(checksum % SHARED_AUTHORS).or_insert_with(allocate);
        if *cached.bytes != *author {
            *cached = allocate();
        }
        Stamp { time, author: Rc::clone(cached) }
    }
}

impl Stamp {
    pub(crate) fn encoded_author(&self) -> &[u8] {
        &self.author.bytes
    }

    pub(crate) fn author(&self) -> Option<Author<'_>> {
        postcard::from_bytes(&self.author.bytes).ok()
    }

    /// Mixes the stamp into a checksum.
    pub(crate) fn add_to(&self, sum: u64) -> u64 {
        checksum::with_words(sum, &[self.time.nanos().cast_unsigned(), self.author.checksum])
    }
}
