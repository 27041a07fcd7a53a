//! These handlers create, list and revoke tokens, and save and restore all credentials. All changes
//! are idempotent, so they need no idempotency key.
//!
//! A token is either replicated in the store or listed in the server's token file. Each server
//! authenticates requests with its own copy of the replicated tokens, which can be stale. The
//! helpers here decide when that copy must be refreshed from the leader:
//!
//! - A stale copy may lack a new token. `load_tokens` refreshes it before a request is
//!   authenticated.
//! - A stale copy may lack a revocation. A request whose token was accepted on such a copy is
//!   *doubtful*, and `confirm_token` checks its token again with the leader.

use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{Credentials, NewToken, TokenList, check_credential_name};
use jangada_engine::{ClientError, Consistency};
use jangada_files::{AccessKey, Answer, BearerToken, Command, FeatureLevel, Query, Refusal};
use jangada_host::internal::prelude::*;
use jangada_host::internal::{AuthContext, Call, Code, Problem, Token, json, parse_json};

use super::sender::unexpected;
use crate::api::FileApi;

/// How long a request waits for the tokens of the leader before it is authenticated without them.
const LOAD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

impl FileApi {
    /// Responds with the tokens that are not revoked.
    pub(crate) async fn tokens(&self) -> Result<HttpResponse, Problem> {
        let valid = self.all_tokens().await?.into_iter().filter(|token| !token.is_revoked);
        Ok(json(HttpResponse::Ok(), &TokenList { tokens: valid.map(Into::into).collect() }))
    }

    /// Adds a token. The request has only the hash of the token's secret.
    pub(crate) async fn create_token(
        &self,
        Call { request, payload, .. }: Call<'_>,
    ) -> Result<HttpResponse, Problem> {
        let NewToken { name, roles, hash, rate } =
            parse_json(&self.worker.small_body(request, payload).await?)?;
        check_credential_name("token", &name).map_err(|why| Problem::new(Code::BadBody, why))?;

        let mut token = BearerToken::default();
        token.name = name;
        token.roles = roles.join(",");
        token.hash = hash;
        token.rate = rate;
        let token = canonical(&token)?;

        if self.all_tokens().await?.iter().any(|other| names_conflict(other, &token)) {
            return Err(Problem::new(
                Code::NameExists,
                format!(
                    "a token named `{}` already exists: choose another name, or revoke it first",
                    token.name
                ),
            ));
        }
        self.change_tokens(request, Command::AddToken { token }).await?;
        Ok(HttpResponse::NoContent().finish())
    }

    /// Revokes every token with this name.
    pub(crate) async fn revoke_token(
        &self,
        request: &HttpRequest,
        name: &str,
    ) -> Result<HttpResponse, Problem> {
        let mut named = self.all_tokens().await?;
        named.retain(|token| token.name == name);
        if named.is_empty() {
            return Err(Problem::new(
                Code::NoSuchFile,
                format!("there is no token `{}`; see `jangada token list`", name.escape_debug()),
            ));
        }
        for token in named.into_iter().filter(|token| !token.is_revoked) {
            self.change_tokens(request, self.revocation(Box::new(token))).await?;
        }
        Ok(HttpResponse::NoContent().finish())
    }

    /// Responds with all access keys and tokens, for a backup.
    pub(crate) async fn credentials(&self, token: Option<&Token>) -> Result<HttpResponse, Problem> {
        let keys = self.store.reader(Consistency::Linearizable).access_keys().await?;
        self.large_json(token, &Credentials { keys, tokens: self.all_tokens().await? })
    }

    /// Adds the access keys and tokens from a backup, and revokes the tokens that the backup lists
    /// as revoked.
    pub(crate) async fn restore_credentials(
        &self,
        Call { request, payload, auth }: Call<'_>,
    ) -> Result<HttpResponse, Problem> {
        let Credentials { keys, tokens } =
            parse_json(&self.worker.small_body(request, payload).await?)?;
        for key in keys {
            self.restore_key(request, key).await?;
        }
        for token in tokens {
            // Do not revoke the sender's own token, or the rest of its restore would be refused.
            if token.is_revoked
                && auth.token.as_ref().is_some_and(|own| own.to_record().hash == token.hash)
            {
                let detail = format!(
                    "this token is revoked in the backup, but the restore itself uses it: \
                     afterwards, run `jangada token revoke {}`",
                    auth.owner()
                );
                return Err(Problem::new(Code::Refused, detail));
            }
            self.restore_token(request, &token).await?;
        }
        Ok(HttpResponse::NoContent().finish())
    }

    /// Returns whether this server's copy of the tokens may be stale, so that the server could
    /// accept a revoked token.
    fn may_lack_revocations(&self) -> bool {
        self.shared.config.tokens.as_ref().is_some_and(|tokens| !tokens.is_current())
    }

    /// Returns whether this server is ready, but has not yet loaded the tokens of the leader.
    pub(crate) fn may_lack_tokens(&self) -> bool {
        self.may_lack_revocations() && self.shared.admin.ready().is_ok()
    }

    /// Loads the tokens of the leader, so that a new token is not refused as unknown.
    pub(crate) async fn load_tokens(&self) {
        _ = tokio::time::timeout(LOAD_TIMEOUT, self.all_tokens()).await;
    }

    /// Returns whether this request is a change that needs `confirm_token` before it is made.
    ///
    /// Normally a command names the token of its author, and the store refuses the command if that
    /// token is revoked. But a new server leaves the author out until it has learnt that the
    /// cluster's feature level supports authors (`keeps_authors`). If that server has also missed a
    /// revocation, neither the server nor the store would stop the change.
    pub(crate) fn is_doubtful_change(&self, request: &HttpRequest) -> bool {
        !request.method().is_safe()
            && !self.shared.admin.keeps_authors()
            && self.may_lack_revocations()
    }

    /// Returns whether this request is a read that needs `confirm_token`, because this server may
    /// have missed a revocation. Stale reads and the overview are exempt, because they do not go
    /// through the leader.
    pub(crate) fn is_doubtful_read(&self, request: &HttpRequest) -> bool {
        request.method().is_safe()
            && self.may_lack_revocations()
            && request.path() != "/v1/overview"
            && !request.query_string().split('&').any(|it| it == "consistency=stale")
    }

    /// Fails unless the sender's token is valid at the leader.
    pub(crate) async fn confirm_token(&self, auth: &AuthContext) -> Result<(), Problem> {
        // Refreshing this server's copy marks the sender's token as withdrawn if it was revoked.
        self.all_tokens().await?;
        if auth.token.as_deref().is_some_and(Token::is_withdrawn) {
            Err(Problem::new(Code::Unauthorized, "the token has been revoked"))
        } else {
            Ok(())
        }
    }

    /// Adds an access key from a backup, unless it exists. The key is renamed if its name is taken.
    async fn restore_key(&self, request: &HttpRequest, mut key: AccessKey) -> Result<(), Problem> {
        // Fail unless this server has an S3 port with the `s3-secret` that the key was derived
        // from.
        self.port_for(std::slice::from_ref(&key))?;
        let present = self.store.reader(Consistency::Linearizable).access_keys().await?;
        // The `label` of a key is its name.
        if present.iter().any(|other| other.label == key.label) {
            key.label = restored_name(&key.label, &key.id);
        }
        match self.writer(request)?.add_access_key(key).await {
            Err(ClientError::Refused(Refusal::AccessKeyExists { .. })) => Ok(()),
            added => Ok(added?),
        }
    }

    /// Adds a token from a backup, or revokes it if the backup lists it as revoked.
    async fn restore_token(
        &self,
        request: &HttpRequest,
        saved: &BearerToken,
    ) -> Result<(), Problem> {
        let mut token = canonical(saved)?;
        let present = self.all_tokens().await?;
        let existing = present.iter().find(|other| other.hash == token.hash);

        // Find out whether this cluster may accept the token, now or later.
        let may_be_accepted = match existing {
            Some(existing) => !existing.is_revoked,
            // A token without a creation time comes from a token file. This cluster may have the
            // same file as the cluster that was backed up, or get it later.
            None => saved.created.is_none(),
        };
        match (existing, saved.is_revoked) {
            // The backup lists the token as revoked, but this cluster may accept it.
            (_, true) if may_be_accepted => {
                self.change_tokens(request, self.revocation(token)).await
            }
            // Record the revocation of an unknown token, so that restoring an older backup does not
            // bring the token back.
            (None, true) if self.remembers_revocations().await? => {
                // `canonical` has dropped the creation time, which shows that the token does not
                // come from a token file.
                token.created = saved.created;
                self.change_tokens(request, self.revocation(token)).await
            }
            // The token is valid in the backup, and unknown to this cluster.
            (None, false) => {
                if present.iter().any(|other| names_conflict(other, &token)) {
                    token.name = restored_name(&token.name, &token.hash);
                }
                self.change_tokens(request, Command::AddToken { token }).await
            }
            // Nothing is left to do: the cluster already knows the token, or it cannot record the
            // revocation of an unknown one.
            _ => Ok(()),
        }
    }

    /// Returns whether the revocation of a token that the cluster never had can be recorded.
    async fn remembers_revocations(&self) -> Result<bool, Problem> {
        Ok(self.shared.config.tokens.is_some() && self.has_level(FeatureLevel::RECOVERY).await?)
    }

    /// Returns the replicated tokens and those of the token file, sorted by name.
    ///
    /// As a side effect, this refreshes the server's copy of the replicated tokens. From then on,
    /// the server accepts exactly the valid tokens in the result.
    async fn all_tokens(&self) -> Result<Vec<BearerToken>, Problem> {
        let mut all = Vec::new();
        // Replicated tokens need the same feature level as bucket settings.
        if self.has_level(FeatureLevel::BUCKET_SETTINGS).await? {
            let found = self
                .store
                .reader(Consistency::Linearizable)
                .query(Query::Tokens { known: None })
                .await?;
            let Answer::Tokens { tokens, .. } = found.answer else { return Err(unexpected()) };
            if let Some(local_copy) = &self.shared.config.tokens {
                local_copy.set_replicated(found.index.0, &tokens);
            }
            all = tokens;
        }

        // A replicated token overrides a token of the file with the same hash.
        let mut in_file = self.tokens_in_file();
        in_file.retain(|token| all.iter().all(|other| other.hash != token.hash));
        all.append(&mut in_file);
        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    fn tokens_in_file(&self) -> Vec<BearerToken> {
        self.shared.config.tokens.as_ref().map(|tokens| tokens.in_file()).unwrap_or_default()
    }

    /// Returns the command that revokes `token`.
    ///
    /// The store refuses to revoke the last administrator token. It cannot see this server's token
    /// file, so the command lists the administrator tokens in that file.
    fn revocation(&self, token: Box<BearerToken>) -> Command {
        let administrators =
            self.tokens_in_file().into_iter().filter(BearerToken::is_administrator);
        Command::RevokeToken { token, administrators: administrators.map(|it| it.hash).collect() }
    }

    /// Proposes a command that adds or revokes a token, and refreshes this server's copy.
    async fn change_tokens(&self, request: &HttpRequest, command: Command) -> Result<(), Problem> {
        if self.shared.config.tokens.is_none() {
            let detail = "token authentication is off on this server: create the first token with \
                          `jangada token admin read,write,admin --file FILE`, and set `tokens` to \
                          that file on all servers";
            return Err(Problem::new(Code::Refused, detail));
        }

        // A token with a *scope*, which restricts it to certain name prefixes, needs a higher
        // feature level than other tokens.
        let has_scope = |token| Token::from_record(token).is_ok_and(|it| it.scope().is_some());
        let level = match &command {
            Command::AddToken { token } if has_scope(token) => FeatureLevel::SCOPES,
            _ => FeatureLevel::BUCKET_SETTINGS,
        };
        self.require_level(level).await?;
        self.writer(request)?.propose(command).await?;
        // If the refresh fails, the server still learns of the change shortly afterwards.
        let _ = self.all_tokens().await;
        Ok(())
    }
}

/// Validates a token, and returns it with its roles and its hash in canonical form.
fn canonical(token: &BearerToken) -> Result<Box<BearerToken>, Problem> {
    let invalid = |why| Problem::new(Code::BadBody, format!("the token is not valid: {why}"));
    Ok(Box::new(Token::from_record(token).map_err(invalid)?.to_record()))
}

/// Returns whether `other` is a different, valid token with the same name as `token`.
fn names_conflict(other: &BearerToken, token: &BearerToken) -> bool {
    other.name == token.name && other.hash != token.hash && !other.is_revoked
}

/// Returns a new name for a restored key or token whose original name is taken, such as
/// `ci-restored-3fa9`. The digits are a hash of `identity`, so a retry chooses the same name.
fn restored_name(name: &str, identity: &str) -> String {
    format!("{name}-restored-{}", &blake3::hash(identity.as_bytes()).to_hex()[..4])
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;
    use std::sync::Arc;
    use std::time::Duration;

    use actix_web::http::StatusCode;
    use actix_web::test::TestRequest;
    use bytes::Bytes;
    use jangada_engine::internal::prelude::*;
    use jangada_engine::{ClockKind, Order, Servers, run};
    use jangada_files::Via;
    use jangada_files::internal::Author;
    use jangada_host::internal::Worker;
    use jangada_host::{Limits, Tokens, hash_token};

    use super::*;
    use crate::api::testing::{self, StubAdmin, shared_with};

    #[test]
    fn a_revoked_token_cannot_read_if_the_server_catches_up_during_the_request() {
        let status = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let tokens = Tokens::parse(&format!("app read {}", hash_token("secret"))).unwrap();
            let tokens = Arc::new(tokens);
            let admin = StubAdmin::at_level(FeatureLevel::SCOPES);
            tokens.set_current(false);
            admin.set_ready(false);
            let mut shared = shared_with(Limits::default(), Arc::new(admin));
            Arc::get_mut(&mut shared).unwrap().config.tokens = Some(Arc::clone(&tokens));
            let api = Rc::new(FileApi::new(Worker::new(shared), sandbox.client(), None));
            let revocation = api.revocation(Box::new(tokens.in_file().remove(0)));
            sandbox
                .client()
                .by(Author::new(Via::Http, "", None))
                .propose(revocation)
                .await
                .unwrap();

            sandbox.order(Order::Pause(Servers::All)).await.unwrap();
            let request = TestRequest::with_uri("/v1/files");
            let request = request.insert_header(("authorization", "Bearer secret"));
            let read = api.answer(request.to_http_request(), Bytes::new().into());
            let read = actix_web::rt::spawn(read);
            // Until the token is accepted, and the read waits for the leader.
            tokio::time::sleep(Duration::from_millis(1)).await;
            tokens.set_current(true);
            sandbox.order(Order::Resume(Servers::All)).await.unwrap();
            read.await.unwrap().status()
        });
        assert_eq!(status.unwrap(), StatusCode::UNAUTHORIZED);
    }
}
