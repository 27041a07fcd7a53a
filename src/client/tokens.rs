//! The calls that create, list and revoke the tokens of the HTTP API. All need the role `admin`.

use http::Method;

use super::api::{NewToken, TOKENS, TokenInfo, TokenList, encode};
use super::call::Client;
use super::error::{Error, if_available};
use crate::api::Overview;
use crate::call::request::Request;

impl Client {
    /// Creates a token with these roles, and an optional limit of requests per second. Returns the
    /// token's secret, which is generated locally; the servers receive only its hash. A role such
    /// as `prefix=app/` gives the token a scope: the token can then access only names that begin
    /// with one of its prefixes, which must be percent-encoded.
    ///
    /// # Errors
    /// See [`Error`]. Refused if a token has this name, or the server lacks the setting `tokens`.
    pub async fn create_token(
        &self,
        name: &str,
        roles: &[&str],
        rate: Option<u32>,
    ) -> Result<String, Error> {
        let secret = format!("{}{}", self.new_uuid().simple(), self.new_uuid().simple());
        let hash = format!("blake3:{}", blake3::hash(secret.as_bytes()));
        let token = NewToken {
            name: name.to_owned(),
            roles: roles.iter().map(ToString::to_string).collect(),
            hash,
            rate,
        };
        self.on_all_servers(self.call_recent_route(Request::idempotent(TOKENS).json(&token)), None)
            .await?
            .without_content()?;
        Ok(secret)
    }

    /// Returns the cluster's tokens and those in one server's token file, sorted by name.
    pub async fn tokens(&self) -> Result<Vec<TokenInfo>, Error> {
        Ok(self.call_recent_route(Request::get(TOKENS)).await?.json::<TokenList>()?.tokens)
    }

    /// Revokes a token, even one that is defined in the servers' token files. Its watches and
    /// native connections are closed.
    ///
    /// # Errors
    /// See [`Error`]. Refused if it is the last token with the role `admin`.
    pub async fn revoke_token(&self, name: &str) -> Result<(), Error> {
        let mut request = Request::idempotent(format!("{TOKENS}/{}", encode(name)));
        request.method = Method::DELETE;
        self.on_all_servers(self.call_recent_route(request), Some(name)).await?.without_content()
    }

    /// Awaits `change`, a request that changes the tokens, and then makes the change take effect
    /// on every member. Returns the result of `change`.
    ///
    /// A server reloads the tokens from the leader whenever it is asked to list them, so this
    /// method asks each member for the list. It logs a warning for each member that cannot be
    /// asked. If the change revokes a token, `revoked` is the token's name, and a member that
    /// still lists that name also causes a warning.
    pub(super) async fn on_all_servers<T>(
        &self,
        change: impl Future<Output = Result<T, Error>>,
        revoked: Option<&str>,
    ) -> Result<T, Error> {
        // Build `members`, a client whose endpoints are the cluster's members. Do so before the
        // change, which may revoke the token of this client. The *roster* has the list of members,
        // and the endpoint of each member that this client knows how to reach.
        let members = match self.roster().await {
            Ok(roster) => {
                let members_without_endpoint = roster
                    .status
                    .members
                    .iter()
                    .filter(|member| roster.endpoints.iter().all(|(id, _)| *id != member.id));
                for server in members_without_endpoint {
                    log::warn!(
                        "cannot confirm that S{} has applied the token change: server is not among \
                         the endpoints",
                        server.id
                    );
                }
                self.of_members(&roster)
            }
            // The token may not look up the members, so use the configured endpoints instead.
            Err(error) if error.code() == "forbidden" => self.clone(),
            Err(error) => return Err(error),
        };

        let outcome = change.await?;

        // Have each member load the change. `unauthorized` is expected if this client has revoked
        // its own token.
        let list_tokens = |endpoint| async move {
            self.call_once(&endpoint, Request::get(TOKENS)).await?.json::<TokenList>()
        };
        for (endpoint, listed) in members.ask_all(list_tokens).await {
            match listed {
                Ok(listed) if listed.tokens.iter().any(|token| Some(&*token.name) == revoked) => {
                    log::warn!(
                        "the token file of {endpoint} has another token of this name: to revoke \
                         that one too, repeat the command with only this server in --endpoints"
                    );
                }
                Err(error) if error.code() != "unauthorized" => {
                    log::warn!(
                        "{endpoint} has not confirmed the token change, and will apply it only \
                         when it reaches the other servers: {error}"
                    );
                }
                _ => {}
            }
        }
        Ok(outcome)
    }
}

/// Methods of [`Client`] that are internal to jangada's crates, and not part of the public API.
#[easy_ext::ext(ClientScopeExt)]
pub impl Client {
    /// Returns the name prefixes to which this client's token is restricted. The list is empty if
    /// the token may use all names.
    async fn scope(&self) -> Result<Vec<String>, Error> {
        Ok(self.overview().await?.map(|it| it.prefixes).unwrap_or_default())
    }

    /// Returns a server's description of itself and of this client's token. Returns `None` if the
    /// server is too old to have the route, or if the token may not read.
    async fn overview(&self) -> Result<Option<Overview>, Error> {
        let answer = if_available(self.call(Request::get("/v1/overview")).await)?;
        answer.map(|it| it.json()).transpose()
    }
}
