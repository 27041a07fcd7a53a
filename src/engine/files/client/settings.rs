//! These methods of the file store's client read and change the settings that are replicated to all
//! servers: the limits of the store, access keys, and the feature level.

use easy_ext::ext;
use jangada_files::{AccessKey, Answer, Command, FeatureLevel, Query, Usage};
use jangada_net::Request;

use super::{Client, ClientError, ClientResponse, answer};
use crate::files::client::session::ClientSessionExt;

impl Client {
    /// Returns the limits of the store, and how full it is.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn capacity(&self) -> Result<Usage, ClientError> {
        let query_usage =
            async || answer!(self.query(Query::Usage).await?, Answer::Usage(usage) => usage);
        match query_usage().await {
            // A new cluster gets its feature level, and with it its limits, when the first session
            // opens. So if the store is empty, open a session and ask again.
            Ok(Usage { files: 0, .. }) if self.session().await.is_ok() => query_usage().await,
            result => result,
        }
    }

    /// Changes the [limits](jangada_files::Capacity) of the store. `None` keeps a limit unchanged.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn set_capacity(
        &self,
        file_bytes: Option<u64>,
        store_bytes: Option<u64>,
        files: Option<u64>,
    ) -> Result<Usage, ClientError> {
        let set = Command::SetCapacity { file_bytes, store_bytes, files };
        answer!(self.change(set, &[]).await?, Answer::Usage(usage) => usage)
    }

    /// Adds an access key.
    ///
    /// # Errors
    /// It is refused if a key with this ID exists. [`ClientError`] lists the other ways in which
    /// this can fail.
    pub async fn add_access_key(&self, key: AccessKey) -> Result<(), ClientError> {
        self.change(Command::PutAccessKey { key, replace: false }, &[]).await.map(drop)
    }

    /// Replaces the access key with this ID.
    ///
    /// # Errors
    /// It is refused if no key has this ID. [`ClientError`] lists the other ways in which this can
    /// fail.
    pub async fn change_access_key(&self, key: AccessKey) -> Result<(), ClientError> {
        self.change(Command::PutAccessKey { key, replace: true }, &[]).await.map(drop)
    }

    /// Removes an access key.
    ///
    /// # Errors
    /// It is refused if no key has this ID. [`ClientError`] lists the other ways in which this can
    /// fail.
    pub async fn revoke_access_key(&self, id: &str) -> Result<(), ClientError> {
        self.change(Command::RevokeAccessKey { id: id.to_owned() }, &[]).await.map(drop)
    }

    /// Returns an access key, if it exists.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn access_key(&self, id: &str) -> Result<Option<AccessKey>, ClientError> {
        let found = self.query(Query::AccessKeys { id: Some(id.to_owned()) }).await?;
        answer!(found, Answer::AccessKeys(keys) => keys.into_iter().next())
    }

    /// Returns all access keys.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    pub async fn access_keys(&self) -> Result<Vec<AccessKey>, ClientError> {
        answer!(self.query(Query::AccessKeys { id: None }).await?, Answer::AccessKeys(keys) => keys)
    }
}

/// The methods of [`Client`] that only jangada's own crates use. They are not public API.
#[ext(ClientSettingsExt)]
pub impl Client {
    /// Raises the cluster's feature level.
    ///
    /// # Errors
    /// [`ClientError`] lists the ways in which this can fail.
    async fn raise_level(&self, level: FeatureLevel) -> Result<ClientResponse, ClientError> {
        self.call(Request::Write(jangada_files::internal::raise_level(level)), None)
            .await
            .into_response()
    }
}
