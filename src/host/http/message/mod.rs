//! Handlers read the parts of a request and build their responses with these modules. Nothing here
//! depends on a particular route.

pub(crate) mod body;
pub(crate) mod etags;
pub(crate) mod prefer;
pub mod query;
pub(crate) mod response;
