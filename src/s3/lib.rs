//! The S3 API of the file store.
