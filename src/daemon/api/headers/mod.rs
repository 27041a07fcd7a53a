//! Several routes of the file API share these headers. Each module translates one kind of header
//! between HTTP and the terms of the file store.

pub(crate) mod agent;
pub(crate) mod attributes;
pub(crate) mod dates;
pub(crate) mod fence;
pub(crate) mod idempotency;
pub(crate) mod preconditions;
pub(crate) mod prefer;
