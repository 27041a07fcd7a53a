//! A stamp is the author and the time of a change, in the 16 bytes that each file spends on them.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::content::checksum;
use crate::protocol::author::Author;
use crate::protocol::timestamp::Timestamp;

/// How many authors are remembered, so that their files can share them.
const SHARED_AUTHORS: u64 = 1024;

#[derive(Clone, Debug)]
pub(crate) struct Stamp {
    pub(crate) time: Timestamp,
    author: Rc<Encoded>,
}

#[derive(Debug)]
struct Encoded {
    bytes: Box<[u8]>,
    checksum: u64,
}

/// The authors of recent stamps, by a part of their checksums.
#[derive(Debug, Default)]
pub(crate) struct Stamps(BTreeMap<u64, Rc<Encoded>>);

impl Stamps {
    pub(crate) fn make(&mut self, author: &[u8], time: Timestamp) -> Stamp {
        let checksum = checksum::of(author);
        let new = || Rc::new(Encoded { bytes: author.into(), checksum });
        let known = self.0.entry(checksum % SHARED_AUTHORS).or_insert_with(new);
        if *known.bytes != *author {
            *known = new();
        }
        Stamp { time, author: Rc::clone(known) }
    }
}

impl Stamp {
    pub(crate) fn encoded_author(&self) -> &[u8] {
        &self.author.bytes
    }

    pub(crate) fn author(&self) -> Option<Author<'_>> {
        postcard::from_bytes(&self.author.bytes).ok()
    }

    /// Continues a checksum.
    pub(crate) fn add_to(&self, sum: u64) -> u64 {
        checksum::with_words(sum, &[self.time.nanos().cast_unsigned(), self.author.checksum])
    }
}
