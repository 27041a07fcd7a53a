//! Items of `jangada-sync` that other crates of the workspace need. They are not part of the stable
//! API, and may change in any release.

pub use crate::delete::{delete_listed, is_only_refused_for_many};
pub use crate::error::{absent, affects_all_files, local_error, nothing_below};
pub use crate::exclude::Rules;
pub use crate::extract::{Extracted, extract, plan_extraction};
pub use crate::file_system::attributes::{TimeAndMode, with_guessed_type};
pub use crate::file_system::{
    Child, Destination, FileSystem, Kind, Metadata, NewFile, RealFileSystem,
};
pub use crate::local::{LocalFolder, copy};
pub use crate::reporter::{Action, Reporter};
pub use crate::run::{Route, Settings};
pub use crate::side::{Reason, Side};
pub use crate::stored::StoredFolder;
pub use crate::synchronization::Synchronization;
