//! The client for programs that are not async.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use jangada_client::{Content, Options, Precondition, blocking};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let endpoints = vec!["http://10.0.0.1:3001".parse()?, "http://10.0.0.2:3001".parse()?];
//! let client = blocking::Client::new(Options { endpoints, ..Options::default() })?;
//!
//! let lock = client.lock("notes.lock", "ada", Duration::from_secs(10), Duration::MAX)?;
//! let content = Content::from_bytes("set sail");
//! client.if_lock(lock.token()).put("notes.txt", &content, Precondition::Always)?;
//! drop(lock);
//!
//! assert_eq!(client.read_bytes("notes.txt")?, "set sail");
//! for change in client.watch(None, "notes")? {
//!     println!("{:?}", change?);
//! }
//! # Ok(())
//! # }
//! ```

mod lock;
mod streams;

use std::time::Duration;

use bytes::Bytes;
use jangada_engine::Consistency;
use jangada_engine::internal::Background;
use jangada_files::{Attributes, LockToken};

pub use lock::Lock;
pub use streams::{Download, Watch};

use crate::{
    Appended, Content, Deleted, Error, FileDetails, FileInfo, Holder, Options, Precondition,
    ReadOptions, Renamed, Status,
};

/// A blocking version of [`Client`](crate::Client), with the same guarantees and errors. Clones
/// share their connections, and any number of threads can use one client concurrently.
///
/// It has methods for the common calls; use [`run`](Self::run) for the others. One background
/// thread per process drives the connections of all blocking clients, and renews their locks. A
/// client can therefore be created, used and dropped anywhere. That includes async code, although a
/// call then blocks the runtime's thread.
#[derive(Clone, Debug)]
pub struct Client {
    inner: crate::Client,
    background: Background,
}

impl crate::Client {
    /// Returns a clone whose calls block.
    ///
    /// # Errors
    /// If the background thread for blocking clients cannot be spawned.
    pub fn blocking(&self) -> Result<Client, Error> {
        let failed = |error| Error::Local { what: "the thread of the client".to_owned(), error };
        let background = Background::get().map_err(failed)?;
        Ok(Client { inner: self.clone(), background })
    }
}

impl Client {
    /// Creates a client. It connects with the first request.
    ///
    /// # Errors
    /// If there are no endpoints, if the CA certificate or the token cannot be used, or if the
    /// background thread cannot be spawned.
    pub fn new(options: Options) -> Result<Self, Error> {
        crate::Client::new(options)?.blocking()
    }

    /// Makes any call of the async client, and waits for it.
    ///
    /// ```no_run
    /// # use jangada_client::{Error, blocking};
    /// # fn archive(client: &blocking::Client) -> Result<(), Error> {
    /// client.run(|client| client.rename_folder("drafts", "archive"))?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn run<'a, F: Future>(&'a self, call: impl FnOnce(&'a crate::Client) -> F) -> F::Output {
        self.background.block_on(async { call(&self.inner).await })
    }

    /// Returns a clone whose requests are retried for this long, in place of [`Options::timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { inner: self.inner.with_timeout(timeout), background: self.background.clone() }
    }

    /// Returns a clone that changes files only while the lock with this token is held.
    /// Otherwise a change is refused with `lock_lost`.
    pub fn if_lock(&self, token: LockToken) -> Self {
        Self { inner: self.inner.if_lock(token), background: self.background.clone() }
    }

    /// Stores a content under a name, and replaces the file that has that name.
    pub fn put(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        self.run(|client| client.put(name, content, precondition, |_| {}))
    }

    /// Stores bytes under a name, and replaces the file that has that name.
    pub fn put_bytes(
        &self,
        name: &str,
        content: impl Into<Bytes>,
        attributes: Attributes,
    ) -> Result<FileInfo, Error> {
        self.run(|client| client.put_bytes(name, content, attributes))
    }

    /// Appends a content to a file.
    pub fn append(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
    ) -> Result<Appended, Error> {
        self.run(|client| client.append(name, content, precondition, |_| {}))
    }

    /// Appends bytes to a file.
    pub fn append_bytes(&self, name: &str, content: impl Into<Bytes>) -> Result<Appended, Error> {
        self.run(|client| client.append_bytes(name, content))
    }

    /// Returns the whole content of a file. [`read`](Self::read) streams it instead.
    pub fn read_bytes(&self, name: &str) -> Result<Bytes, Error> {
        self.run(|client| client.read_bytes(name))
    }

    /// Returns what [`read_bytes`](Self::read_bytes) returns, as a vector.
    pub fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.read_bytes(name).map(Vec::from)
    }

    /// Begins to read a file, or a range or an earlier version of it.
    pub fn read(&self, name: &str, options: ReadOptions) -> Result<Download, Error> {
        let download = self.run(|client| client.read(name, options))?;
        Ok(Download::new(download, self.background.clone()))
    }

    /// Returns the current metadata of a file.
    pub fn stat(&self, name: &str) -> Result<FileInfo, Error> {
        self.run(|client| client.stat(name, None, Consistency::Linearizable))
    }

    /// Returns the current metadata of a file, with its attributes and its time to live.
    pub fn details(&self, name: &str) -> Result<FileDetails, Error> {
        self.run(|client| client.details(name, None, Consistency::Linearizable))
    }

    /// Returns all files whose names begin with `prefix`, sorted by name.
    pub fn list(&self, prefix: &str) -> Result<Vec<FileInfo>, Error> {
        self.run(|client| async move { client.list(prefix, Consistency::Linearizable).all().await })
    }

    /// Copies the file `from` to `to`. The precondition applies to `to`.
    pub fn copy(
        &self,
        from: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        self.run(|client| client.copy(from, to, None, precondition))
    }

    /// Replaces all attributes of a file. If they include no time, the leader's current time is
    /// used.
    pub fn set_attributes(
        &self,
        name: &str,
        attributes: &Attributes,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        self.run(|client| client.set_attributes(name, attributes, precondition))
    }

    /// Renames a file. No other file may have the new name.
    pub fn rename(
        &self,
        name: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        self.run(|client| client.rename(name, to, precondition))
    }

    /// Renames a file, and replaces any existing file that has the new name.
    pub fn rename_over(
        &self,
        name: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        self.run(|client| client.rename_over(name, to, precondition))
    }

    /// Deletes a file. Returns the log index of the deletion.
    pub fn delete(&self, name: &str, precondition: Precondition) -> Result<u64, Error> {
        self.run(|client| client.delete(name, precondition))
    }

    /// Deletes up to 1,000 files in one step. A missing file is not an error.
    pub fn delete_each(&self, names: &[String]) -> Result<Deleted, Error> {
        self.run(|client| client.delete_each(names))
    }

    /// Watches changes of files whose names begin with `prefix`. The watch begins after the log
    /// index `from`, or at the present if `from` is `None`.
    pub fn watch(&self, from: Option<u64>, prefix: &str) -> Result<Watch, Error> {
        let watch = self.run(|client| client.watch(from, prefix))?;
        Ok(Watch::new(watch, self.background.clone()))
    }

    /// Acquires a lock, which can also serve as a leader election. `value` identifies the holder to
    /// other clients. If this program dies, the lock expires after `ttl`. If another client holds
    /// the lock, the call waits up to `wait`: [`Duration::ZERO`] tries once, and [`Duration::MAX`]
    /// waits indefinitely.
    ///
    /// # Errors
    /// See [`Error`]: `lock_held` if another client still holds the lock after `wait`.
    pub fn lock(
        &self,
        name: &str,
        value: &str,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Lock, Error> {
        let lock = self.run(|client| client.lock(name, value, ttl, wait))?;
        Ok(Lock::new(lock, self.background.clone()))
    }

    /// Announces that this program is alive, by creating a file that exists as long as the returned
    /// guard. Any existing file of that name is replaced.
    pub fn announce(&self, name: &str, value: &str, ttl: Duration) -> Result<Lock, Error> {
        let lock = self.run(|client| client.announce(name, value, ttl))?;
        Ok(Lock::new(lock, self.background.clone()))
    }

    /// Returns who holds a lock, if anybody does.
    pub fn holder(&self, name: &str) -> Result<Option<Holder>, Error> {
        self.run(|client| client.holder(name))
    }

    /// Returns the holders of the locks whose names begin with `prefix`, sorted by name.
    pub fn holders(&self, prefix: &str) -> Result<Vec<Holder>, Error> {
        self.run(|client| client.holders(prefix))
    }

    /// Waits until a lock has a holder other than the `known` one, and returns that holder.
    pub fn next_holder(&self, name: &str, known: Option<LockToken>) -> Result<Holder, Error> {
        self.run(|client| client.next_holder(name, known))
    }

    /// Returns the status of the cluster as its leader sees it, or as another server does if the
    /// leader cannot be reached.
    pub fn status(&self) -> Result<Status, Error> {
        self.run(crate::Client::status)
    }
}
