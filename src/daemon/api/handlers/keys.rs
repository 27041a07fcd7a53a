//! These handlers create, list and revoke the access keys of S3 clients.
//!
//! An access key has an ID, a name (its `label`), rights (its `grants`) and a secret. There are two
//! kinds of keys:
//!
//! - A *replicated* key is created through this API. The store replicates everything but the key's
//!   secret, which each server derives from the ID and the setting `s3-secret`.
//! - A *chosen* key is written in a server's settings. The API cannot create or revoke it.
//!
//! The `S3Port` is the part of a server that speaks S3. It holds `s3-secret` and the chosen keys.

use actix_web::dev::Payload;
use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{AccessKey, AccessKeys, KeyRequest, Link, LinkRequest};
use jangada_client::internal::prelude::*;
use jangada_engine::{ClientError, Consistency};
use jangada_files::{Access, Command};
use jangada_host::internal::{AuthContext, Code, Problem, json, parse_json};
use uuid::Uuid;

use super::sender::Sender;
use crate::api::FileApi;
use crate::api::answers::refuse_or_replay;
use crate::s3::S3Port;

impl FileApi {
    /// Creates an access key, and responds with its ID and its secret.
    pub(crate) async fn create_key(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        // `sender.request_id` is the request's `Idempotency-Key`, if it has one.
        let sender = Sender::of(request, auth, None)?;
        let body = self.worker.small_body(request, payload).await?;
        let wanted: KeyRequest = parse_json(&body)?;
        wanted.check().map_err(|why| Problem::new(Code::BadBody, why))?;

        let reader = self.store.reader(Consistency::Linearizable);
        let mut keys = reader.access_keys().await?;
        // Do not fail yet if the S3 port is unusable: an earlier attempt may have created the key.
        let port = self.port_for(&keys);
        let new_uuid = || self.shared.config.environment.new_uuid();

        // A retry must find the key that an earlier attempt has created. The first half of the
        // key's ID is therefore a hash of the `Idempotency-Key` and the body. (`uuid_for_lock`
        // computes such a hash; no lock is involved.) The second half is random, so that no request
        // can recreate a revoked key.
        let request_uuid =
            sender.request_id.map_or_else(new_uuid, |id| id.uuid_for_lock("", &body));
        let id_prefix = format!("JG{}", letters(request_uuid));
        let is_from_this_request = |key: &jangada_files::AccessKey| key.id.starts_with(&id_prefix);

        // Create the key, unless an earlier attempt has done so.
        if !keys.iter().any(is_from_this_request) {
            let is_name_taken = keys
                .iter()
                .cloned()
                .chain(self.chosen_keys())
                .any(|other| other.label == wanted.name);
            let checked_port = match port.clone() {
                Ok(_) if is_name_taken => {
                    let detail = format!("there is a key named `{}`: revoke it first", wanted.name);
                    Err(Problem::new(Code::NameExists, detail))
                }
                other => other,
            };
            match checked_port {
                Ok(port) => {
                    let id = format!("{id_prefix}{}", letters(new_uuid()));
                    let mut key = port.secret.new_key(&id);
                    key.grants = wanted.grants();
                    key.label = wanted.name;
                    let put = Command::PutAccessKey { key, replace: false };
                    self.change(request, sender, put).await?
                }
                Err(problem) => {
                    // Refuse, unless the idempotency key already has a saved response.
                    let idempotency_key =
                        sender.request_id.map(|id| id.key_for_access_key(&wanted.name));
                    refuse_or_replay(&self.store.writer()?, idempotency_key, problem).await?
                }
            };

            // Read the new key back. It has been created by now, so report a failed read as an
            // unknown outcome. A refusal would tell the client that nothing has changed.
            let unknown =
                |error: ClientError| Problem::new(Code::OutcomeUnknown, error.to_string());
            keys = reader.access_keys().await.map_err(unknown)?;
        }

        // The key can be missing if the store has only replayed the response of an earlier attempt.
        // Either that attempt's key was revoked, or its body, and so its ID prefix, was different.
        let key = keys.into_iter().find(is_from_this_request).ok_or_else(|| {
            let detail = "the access key that was created with this `Idempotency-Key` has been \
                          revoked since, or was created with other rights";
            Problem::new(Code::Refused, detail)
        })?;

        // The key's secret is not replicated. This server derives it from its own `s3-secret`, so
        // check that the key was created with that same setting.
        let port = port.and_then(|_| self.port_for(std::slice::from_ref(&key))).map_err(|problem| {
            let detail = format!(
                "the access key was created, but this server cannot return its secret; repeat the \
                 request on another server: {}",
                problem.detail
            );
            Problem::new(Code::OutcomeUnknown, detail)
        })?;

        let mut response = HttpResponse::Created();
        response.insert_header((CACHE_CONTROL, "no-store"));
        Ok(json(response, &AccessKey::new(&key, port.secret_of(&key))))
    }

    /// Returns this server's S3 port. Fails if there is none, or if any of `keys` was derived from
    /// a different `s3-secret`.
    pub(super) fn port_for(&self, keys: &[jangada_files::AccessKey]) -> Result<&S3Port, Problem> {
        let Some(port) = &self.s3 else {
            let detail = "this server has no S3 port: give it the settings `s3` and `s3-secret`, \
                          as `jangada cluster up --s3` does";
            return Err(Problem::new(Code::Refused, detail));
        };
        // `foreign` selects the keys that were created with an `s3-secret` that this server does
        // not have. It cannot derive their secrets. Nor should it add a key of its own beside them,
        // because no server would then accept all keys.
        if let Some(mismatch) = port.secret.mismatch(&port.foreign(keys)) {
            let detail = format!("{}: {mismatch}", self.shared.config.server);
            return Err(Problem::new(Code::Refused, detail));
        }
        Ok(port)
    }

    /// Lists the replicated access keys and those in this server's settings, without secrets.
    pub(crate) async fn keys(&self) -> Result<HttpResponse, Problem> {
        let keys = self.store.reader(Consistency::Linearizable).access_keys().await?;
        let keys = keys.into_iter().chain(self.chosen_keys());
        let mut keys: Vec<_> = keys.map(|key| AccessKey::new(&key, None)).collect();
        keys.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(json(HttpResponse::Ok(), &AccessKeys { keys }))
    }

    /// Returns the access keys that are in this server's settings.
    fn chosen_keys(&self) -> impl Iterator<Item = jangada_files::AccessKey> {
        self.s3.iter().flat_map(|port| port.chosen_keys())
    }

    /// Responds with a presigned S3 URL. The server signs it, because only the servers can derive
    /// the secret of the access key.
    pub(crate) async fn link(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> Result<HttpResponse, Problem> {
        let wanted: LinkRequest = parse_json(&self.worker.small_body(request, payload).await?)?;
        let bucket = wanted.bucket().map_err(|why| Problem::new(Code::BadBody, why))?;

        // Check that the access key may read the bucket, and that the file exists.
        let reader = self.store.reader(Consistency::Linearizable);
        let configured_key = self.chosen_keys().find(|key| key.id == wanted.key);
        let replicated_key = reader.access_key(&wanted.key).await?;
        let key = match configured_key.or(replicated_key) {
            Some(key) if key.access(bucket) >= Some(Access::Read) => key,
            _ => {
                let detail = format!("there is no such access key, or it may not read `{bucket}`");
                return Err(Problem::new(Code::Refused, detail));
            }
        };
        let port = self.port_for(std::slice::from_ref(&key))?;
        reader.stat(&wanted.name).await?;

        let now = self.shared.config.environment.now().as_secs();
        let detail = "`endpoint` must be the URL of the S3 port, such as https://s3.example.org";
        let url = port
            .sign_link(&wanted, &key, now)
            .ok_or_else(|| Problem::new(Code::BadBody, detail))?;
        let mut response = HttpResponse::Ok();
        response.insert_header((CACHE_CONTROL, "no-store"));
        Ok(json(response, &Link { url, expires: now + u64::from(wanted.seconds) }))
    }

    /// Revokes a replicated access key. A key from the settings cannot be revoked.
    pub(crate) async fn revoke_key(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        id: &str,
    ) -> Result<HttpResponse, Problem> {
        if self.chosen_keys().any(|key| key.id == id) {
            let detail = format!(
                "the access key `{id}` is in the settings of the servers: remove it from \
                 `s3-access-key` or `s3-users`, and restart them"
            );
            return Err(Problem::new(Code::Refused, detail));
        }
        let revoke = Command::RevokeAccessKey { id: id.to_owned() };
        self.change(request, Sender::of(request, auth, None)?, revoke).await?;
        Ok(HttpResponse::NoContent().finish())
    }
}

/// Derives nine capital letters and digits from `seed`. An access key ID is `JG` and two such
/// groups, which makes twenty characters, as at Amazon.
fn letters(seed: Uuid) -> String {
    const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let letter = |byte: &u8| char::from(ALPHABET[usize::from(byte % 32)]);
    blake3::hash(seed.as_bytes()).as_bytes()[..9].iter().map(letter).collect()
}
