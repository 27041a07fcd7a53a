//! Hints let a reader that wants only one file or folder skip most blocks of a snapshot.
//!
//! A *block* is a chunk with the records of several files. A snapshot stores its files in the order
//! of their last change, so the wanted file may be in any block. Blocks also hold the contents of
//! small files, so downloading all of them is expensive.
//!
//! The index of a pack therefore has a *hint* for each block in the pack. A hint holds a *mark*,
//! which is a 2-byte hash of a name, for each file in the block and for each of its parent folders.
//! For example, the file `a/b/c` adds the marks of `a`, `a/b` and `a/b/c`. The reader skips a block
//! whose hint lacks the mark of the wanted name.

use std::collections::BTreeSet;

use jangada_files::FileName;
use jangada_files::internal::files_of_block;
use serde::{Deserialize, Serialize};

/// The maximum number of marks in a hint. A block with more files and folders gets a hint without
/// marks, which matches every name, so no reader skips that block.
const MAX_MARKS: usize = 1024;

/// The short hash of the name of a file or a folder.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Mark([u8; 2]);

/// Summarizes which files a block contains.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Hint {
    /// How many chunks with the contents of the block's files follow the block in the snapshot.
    pub(crate) chunks: u64,
    /// The marks of the block's files and of all their parent folders; empty if there are too many.
    marks: Box<[Mark]>,
}

impl Mark {
    /// Returns the mark of a file, or of a folder with or without its last `/`.
    pub(crate) fn of(name: &str) -> Self {
        let [first, second, ..] = *blake3::hash(name.trim_end_matches('/').as_bytes()).as_bytes();
        Self([first, second])
    }
}

impl Hint {
    /// Returns the hint for a chunk, or `None` if the chunk is not a block of files.
    pub(crate) fn of(chunk: &[u8]) -> Option<Self> {
        let (names, chunks) = files_of_block(chunk)?;
        let mut marks = BTreeSet::new();
        for name in names.iter().map(FileName::as_str) {
            let folders = name.match_indices('/').map(|(slash, _)| &name[..slash]);
            marks.extend(folders.chain([name]).map(Mark::of));
            if marks.len() > MAX_MARKS {
                marks.clear();
                break;
            }
        }
        Some(Self { chunks, marks: marks.into_iter().collect() })
    }

    /// Returns whether the block may contain the file with this mark, or a file in the folder with
    /// this mark. False positives are possible.
    pub(crate) fn may_have(&self, mark: Mark) -> bool {
        self.marks.is_empty() || self.marks.contains(&mark)
    }

    /// Returns an upper bound on the hint's encoded size in the index of a pack.
    pub(crate) fn size_in_index(&self) -> usize {
        // Allow 16 bytes for the varints: the block's number in the pack, `chunks`, and the number
        // of marks.
        2 * size_of::<u64>() + size_of_val(&*self.marks)
    }
}
