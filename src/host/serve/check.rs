//! `jangada serve --check` finds out whether a server would start, without starting it. It reads
//! the identity of the data directory, the certificates and the tokens, and resolves the addresses.

use std::sync::Arc;

use jangada_net::internal::prelude::*;
use jangada_storage::{DataDirError, ExpectedIdentity};
use uuid::Uuid;

use super::archive::Archiving;
use super::credentials::Credentials;
use super::listeners::check_listeners;
use super::replica::warn_if_shared;
use crate::bootstrap::cluster_of;
use crate::config::{Config, ConfigError};
use crate::environment::Environment;
use crate::error::ServerError;
use crate::hosted::{Hosted, Services};

impl Config {
    /// Checks whether a server with this state machine could start, and logs its warnings.
    ///
    /// # Errors
    /// The reason why the server would not start.
    pub fn check(&self, environment: &Environment, machine: &Hosted) -> Result<(), ServerError> {
        let cluster = self.find_cluster(environment, machine)?;
        warn_if_shared(&*environment.files, &self.settings.data);
        self.check_output_paths(environment)?;

        // Check the credentials, the addresses and the archive.
        let (credentials, services) = self.load_credentials(environment, machine, cluster)?;
        check_listeners(&*environment.network, self, &credentials, &*services)?;
        match Archiving::load(environment, self, machine)? {
            Some(archiving) => archiving.check_blocking(environment),
            None => Ok(()),
        }
    }

    /// Returns the cluster's ID, if it is known yet. An existing data directory must belong to this
    /// server and this state machine.
    fn find_cluster(
        &self,
        environment: &Environment,
        machine: &Hosted,
    ) -> Result<Option<Uuid>, ServerError> {
        let settings = &self.settings;
        let files = &*environment.files;

        let expected = ExpectedIdentity { cluster: settings.cluster, server: Some(settings.id) };
        let cluster = match files.locate(&settings.data).identify(expected) {
            Ok(identity) => {
                files.locate(&settings.data).expect_machine(machine.name())?;
                Some(identity.cluster)
            }
            // A standalone server, which is a cluster of one, creates its directory when it starts.
            // Until then, the ID is known only if the settings give it.
            Err(DataDirError::NotFound { .. }) if self.standalone.is_some() => settings.cluster,
            // Another server that will create its directory must get the ID from the setting
            // `cluster`, or from its TLS certificates.
            Err(DataDirError::NotFound { .. }) if self.creates_directory() => {
                Some(cluster_of(settings)?)
            }
            // This is only a warning, because settings are often checked before the directory
            // exists.
            Err(error @ DataDirError::NotFound { .. }) => {
                // No finding: no server is running, and the command prints this.
                log::warn!("the server cannot start yet: {error}");
                settings.cluster
            }
            Err(error) => return Err(error.into()),
        };
        Ok(cluster)
    }

    /// Checks that the server will be able to write to its data directory and its audit log.
    fn check_output_paths(&self, environment: &Environment) -> Result<(), ServerError> {
        let settings = &self.settings;
        let files = &*environment.files;

        // The audit log's directory must exist, unless it is the data directory, which the server
        // may create. An empty path means the current directory.
        if let Some(folder) = self.audit_log.as_ref().and_then(|it| it.parent())
            && !folder.as_os_str().is_empty()
            && folder != settings.data
            && files.status(folder).is_none()
        {
            return Err(ConfigError(format!(
                "`audit-log` cannot be written: create the directory {}",
                folder.display()
            ))
            .into());
        }

        // The data directory and the audit log must be writable.
        let will_use_data = self.creates_directory() || files.status(&settings.data).is_some();
        let data = will_use_data.then_some(&settings.data);
        for (setting, path) in [("data", data), ("audit-log", self.audit_log.as_ref())] {
            if let Some(path) = path
                && let Err(error) = files.check_writable(path)
            {
                let why = format!(
                    "`{setting}` cannot be written: {error}. The user that runs the server needs \
                     write access; run this check as that user"
                );
                return Err(ConfigError(why).into());
            }
        }
        Ok(())
    }

    /// Reads the certificates and tokens, and loads the services with their secrets. The *services*
    /// are what the state machine adds to the process, such as HTTP routes and S3.
    ///
    /// This works before the data directory exists. If `cluster` is `None`, the cluster's ID is
    /// taken from the TLS files, if there are any.
    pub(super) fn load_credentials(
        &self,
        environment: &Environment,
        machine: &Hosted,
        cluster: Option<Uuid>,
    ) -> Result<(Credentials, Arc<dyn Services>), ServerError> {
        let files = &*environment.files;
        let cluster = match (cluster, &self.settings.tls) {
            (None, Some(tls_files)) => tls_files.cluster()?,
            _ => cluster,
        };
        let credentials = Credentials::load(files, self, cluster.unwrap_or_default())?;

        // A standalone server generates its `s3-secret` only when it starts. Until that file
        // exists, load the services without S3.
        let mut config = self.clone();
        let generates_secret = self.standalone.as_ref().is_some_and(|it| it.generates_secret);
        if generates_secret
            && let Some(s3) = &self.s3
            && files.status(&s3.secret).is_none()
        {
            config.s3 = None;
        }

        let data = &self.settings.data;
        let s3_tls = credentials.s3.clone();
        let services = (machine.load_services)(environment, &config, data, None, s3_tls)?;
        Ok((credentials, services))
    }
}
