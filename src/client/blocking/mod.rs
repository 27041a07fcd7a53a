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
//! assert_eq!(client.get("notes.txt")?, b"set sail");
//! for change in client.watch(None, "notes")? {
//!     println!("{:?}", change?);
//! }
//! # Ok(())
//! # }
//! ```

mod lock;
mod streams;

use std::time::Duration;

use jangada_actors::{Background, Consistency};
use jangada_files::LockToken;

pub use lock::Lock;
pub use streams::{Download, Watch};

use crate::{
    Appended, Content, Error, FileInfo, Holder, Options, Precondition, ReadOptions, Renamed, Status,
};

/// A [`Client`](crate::Client) whose calls return when they are done, with the same guarantees and
/// errors. Clones share their connections, and any number of threads can use one at a time.
///
/// It has the everyday calls; [`run`](Self::run) makes any other. One thread of the process serves
/// the connections of all such clients, and renews their locks. So a client can be made, used and
/// dropped anywhere, even within an async runtime, whose thread it then blocks.
#[derive(Clone, Debug)]
pub struct Client {
    inner: crate::Client,
    background: Background,
}

impl Client {
    /// Creates a client. It connects with the first request.
    ///
    /// # Errors
    /// If there are no endpoints, if the authority or the token cannot be used, or if the system
    /// refuses a thread.
    pub fn new(options: Options) -> Result<Self, Error> {
        let refused = |error| Error::Local { what: "the thread of the client".to_owned(), error };
        let background = Background::get().map_err(refused)?;
        Ok(Self { inner: crate::Client::new(options)?, background })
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

    /// Returns the same client, which changes files only while the lock with this token is held.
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

    /// Appends a content to a file.
    pub fn append(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
    ) -> Result<Appended, Error> {
        self.run(|client| client.append(name, content, precondition, |_| {}))
    }

    /// Returns the whole content of a file, in memory. [`read`](Self::read) streams it.
    pub fn get(&self, name: &str) -> Result<Vec<u8>, Error> {
        self.run(|client| async move {
            let mut download = client.read(name, ReadOptions::default()).await?;
            let mut content = Vec::new();
            while let Some(bytes) = download.next().await? {
                content.extend_from_slice(&bytes);
            }
            Ok(content)
        })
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

    /// Returns all files whose names begin with `prefix`, by name.
    pub fn list(&self, prefix: &str) -> Result<Vec<FileInfo>, Error> {
        self.run(|client| async move { client.list(prefix, Consistency::Linearizable).all().await })
    }

    /// Gives the content of a file another name, too. The precondition is about `to`.
    pub fn copy(
        &self,
        from: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        self.run(|client| client.copy(from, to, None, precondition))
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

    /// Deletes a file. Returns the log index of the deletion.
    pub fn delete(&self, name: &str, precondition: Precondition) -> Result<u64, Error> {
        self.run(|client| client.delete(name, precondition))
    }

    /// Watches changes of files whose names begin with `prefix`: those after the log index `from`,
    /// or from now on.
    pub fn watch(&self, from: Option<u64>, prefix: &str) -> Result<Watch, Error> {
        let watch = self.run(|client| client.watch(from, prefix))?;
        Ok(Watch::new(watch, self.background.clone()))
    }

    /// Takes a lock, or wins an election. `value` tells others who holds it. If this program dies,
    /// the lock expires after `ttl`. While another holds it, this waits for at most `wait`:
    /// [`Duration::ZERO`] is one try, [`Duration::MAX`] is for ever.
    ///
    /// # Errors
    /// See [`Error`]: `lock_held` if the wait is over.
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

    /// Says that this program is alive, by a file that lives as long as the guard. It replaces any
    /// file of that name.
    pub fn announce(&self, name: &str, value: &str, ttl: Duration) -> Result<Lock, Error> {
        let lock = self.run(|client| client.announce(name, value, ttl))?;
        Ok(Lock::new(lock, self.background.clone()))
    }

    /// Returns who holds a lock, if anybody does.
    pub fn holder(&self, name: &str) -> Result<Option<Holder>, Error> {
        self.run(|client| client.holder(name))
    }

    /// Returns the status of the cluster, as its leader sees it if that can be reached.
    pub fn status(&self) -> Result<Status, Error> {
        self.run(crate::Client::status)
    }
}
