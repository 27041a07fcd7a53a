//! Provides the environment variables that S3 clients need for a cluster of `jangada cluster`. For
//! a local cluster, it also creates the first access key.

use std::fs;
use std::time::Duration;

use jangada::client::{AccessKey, Client, Error, KeyRequest, Options};
use jangada_console::internal::ServerFolder;
use jangada_daemon::internal::replace;

use tokio::time::{Instant, sleep};

use super::folder::{Folder, POLL_INTERVAL, UP, lock, read_settings, url, url_at};
use super::{Result, at};
use crate::cli::variables;

/// The file with the first access key, as JSON.
const KEY: &str = "s3-key.json";
/// The name of that access key in the cluster.
const KEY_NAME: &str = "cluster-env";
/// How long to wait for servers that have just been started.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the environment variables that point S3 clients at these URLs.
pub(super) fn addresses(urls: &[String]) -> Vec<(&'static str, String)> {
    let Some(first) = urls.first() else { return Vec::new() };
    vec![
        ("AWS_ENDPOINT_URL", first.clone()),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("JANGADA_S3_ENDPOINTS", urls.join(",")),
    ]
}

/// Returns a server's S3 URL, if it serves S3.
pub(super) fn url_of(server: &ServerFolder) -> Result<Option<String>> {
    Ok(read_settings(server)?.s3.map(|s3| url_at(server, "s3", &s3.address)))
}

/// Returns the environment variables for S3 clients, or none if the cluster does not serve S3. They
/// include an access key with all permissions. The first call creates that key, which needs a
/// running majority.
pub(super) async fn variables(folder: &Folder) -> Result<Vec<(&'static str, String)>> {
    let urls = folder.servers.iter().filter_map(|server| url_of(server).transpose());
    let mut variables = addresses(&urls.collect::<Result<Vec<_>>>()?);
    if !variables.is_empty() {
        // Insert the key's variables after `AWS_ENDPOINT_URL`.
        let key = first_key(folder).await?;
        variables.splice(1..1, variables::s3_key_variables(&key));
    }
    Ok(variables)
}

/// Returns the saved access key, or creates and saves one.
async fn first_key(folder: &Folder) -> Result<AccessKey> {
    let path = folder.path().join(KEY);
    let _setup_lock = lock(folder.path())?;
    if path.exists() {
        let text = fs::read(&path).map_err(at(&path))?;
        let unreadable = |why| {
            format!(
                "cannot read the S3 access key in {}: {why}; remove the file to get a new key",
                path.display()
            )
        };
        return serde_json::from_slice(&text).map_err(unreadable);
    }
    let key =
        create_key(folder).await.map_err(|why| format!("cannot create an S3 access key: {why}"))?;
    replace(&path, &serde_json::to_string(&key).expect("invariant: keys serialize"))?;
    Ok(key)
}

/// Creates an access key with all permissions in the running cluster.
async fn create_key(folder: &Folder) -> std::result::Result<AccessKey, Box<dyn std::error::Error>> {
    let mut endpoints = Vec::new();
    for server in &folder.servers {
        endpoints.push(url(server)?.parse()?);
    }
    let client = Client::new(Options { endpoints, timeout: TIMEOUT, ..Options::default() })?;

    // List the existing keys.
    let deadline = Instant::now() + TIMEOUT;
    let existing_keys = loop {
        match client.keys().await {
            // Retry while `cluster up` is running, because it may still be starting the servers.
            Err(Error::Unavailable(_))
                if folder.path().join(UP).exists() && Instant::now() < deadline =>
            {
                sleep(POLL_INTERVAL).await;
            }
            keys => break keys?,
        }
    };

    // Revoke earlier keys with this name. Their secrets are lost, because the file with the saved
    // key does not exist.
    for lost_key in existing_keys.iter().filter(|key| key.name == KEY_NAME) {
        client.revoke_key(&lost_key.id).await?;
    }

    let mut request = KeyRequest::new(KEY_NAME);
    request.admin.push("*".to_owned());
    Ok(client.create_key(&request).await?)
}
