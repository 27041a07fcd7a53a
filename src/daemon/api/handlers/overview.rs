//! These handlers summarize the file store for a user interface such as `jangada browse`: the sizes
//! of folders, all locks, the free space, and what the sender may do.

use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{Holder, HolderPage, Overview};
use jangada_client::internal::prelude::*;
use jangada_engine::Consistency;
use jangada_files::internal::Scope;
use jangada_files::{Answer, Excerpt, Query};
use jangada_host::internal::{AuthContext, Problem, Role, Token, json, query};
use serde::Deserialize;

use super::sender::unexpected;
use crate::api::FileApi;
use crate::api::headers::prefer::with_wait;

/// Parameters of a request for the size of a folder.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FolderSizeParameters {
    /// The name prefix of the files that are counted.
    prefix: String,
    /// If this is given, the response also has the sizes of one page of subfolders, whose names
    /// sort after this text. The empty string selects the first page.
    after: Option<String>,
    consistency: Consistency,
}

/// Parameters of the list of locks.
#[derive(Default, Deserialize)]
#[serde(default)]
struct HoldersParameters {
    /// The value of `next` in the previous page. That is the log index at which the last lock of
    /// that page was acquired, because locks are listed from oldest to newest.
    after: u64,
}

impl FileApi {
    /// Responds with the name, the roles and the scope of the sender's token, the free space on the
    /// servers' disks, and this server's S3 URL. The *scope* is the set of name prefixes that the
    /// token may access.
    pub(crate) async fn overview(&self, auth: &AuthContext) -> Result<HttpResponse, Problem> {
        let roles =
            [Role::Read, Role::Write, Role::Admin].into_iter().filter(|role| auth.has_role(*role));
        let scope = auth.token.as_deref().and_then(Token::scope).map(Scope::new);
        let overview = Overview {
            token: auth.token.is_some().then(|| auth.owner().to_owned()),
            roles: roles.map(|role| role.to_string()).collect(),
            prefixes: scope.into_iter().flat_map(Scope::prefixes).map(str::to_owned).collect(),
            free_bytes: self.shared.admin.free_bytes(),
            s3: self.s3.as_ref().map(|port| port.url.clone()),
        };
        Ok(json(HttpResponse::Ok(), &overview))
    }

    /// Responds with the size of the files whose names begin with the parameter `prefix`.
    pub(crate) async fn folder_size(&self, request: &HttpRequest) -> Result<HttpResponse, Problem> {
        let FolderSizeParameters { prefix, after, consistency } = query::from_request(request)?;
        let found = with_wait(self.reader(request, consistency), request)
            .query(Query::FolderSize { prefix, after })
            .await?;
        let Answer::FolderSize(size) = found.answer else { return Err(unexpected()) };
        Ok(json(HttpResponse::Ok(), &size))
    }

    /// Responds with one page of the list of all locks.
    pub(crate) async fn holders(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
    ) -> Result<HttpResponse, Problem> {
        let HoldersParameters { after } = query::from_request(request)?;
        let found = with_wait(self.reader(request, Consistency::Linearizable), request)
            .query(Query::Locks { after })
            .await?;
        let Answer::Locks { locks, more } = found.answer else { return Err(unexpected()) };

        let to_holder = |Excerpt { file, bytes, .. }| {
            file.lock.map(|lock| {
                Holder::new(file.info.name.as_str().to_owned(), &bytes, lock.token, lock.ttl)
            })
        };
        let locks: Vec<_> = locks.into_iter().filter_map(to_holder).collect();
        let next = if more { locks.last().map(|lock| lock.token.index()) } else { None };
        self.large_json(token, &HolderPage { locks, next })
    }
}
