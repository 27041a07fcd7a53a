//! These handlers read and set the limits of the store. Other handlers use the checks here to
//! refuse a write before its body is sent, if it would exceed a limit or needs a higher feature
//! level.
//!
//! The cluster's *feature level* determines which features it may use. It only ever rises, so the
//! API caches it in `FileApi::level`, and looks it up again only if the cached level is too low.

use actix_web::dev::Payload;
use actix_web::{HttpRequest, HttpResponse};
use jangada_client::internal::api::{NewLimits, StoreLimits};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Client, ClientError, Consistency};
use jangada_files::{Answer, ByteSize, CHUNK_BYTES, Command, FeatureLevel, Query, Refusal, Usage};
use jangada_host::internal::{AuthContext, Code, Problem, json, parse_json};
use jangada_raft::Refusal::DiskFull;

use super::sender::{Sender, unexpected};
use crate::api::FileApi;
use crate::api::headers::prefer::with_wait;

/// Whether a write replaces the content of its file or appends to it.
#[derive(Clone, Copy)]
pub(crate) enum Growth {
    Replace,
    Append,
}

impl FileApi {
    pub(crate) async fn limits(&self, request: &HttpRequest) -> Result<HttpResponse, Problem> {
        let usage =
            with_wait(self.reader(request, Consistency::Linearizable), request).capacity().await?;
        Ok(json(HttpResponse::Ok(), &StoreLimits::from(usage)))
    }

    pub(crate) async fn set_limits(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        let body = self.worker.small_body(request, payload).await?;
        let NewLimits { file_bytes, store_bytes, files, .. } = parse_json(&body)?;
        let command = Command::SetCapacity { file_bytes, store_bytes, files };
        let sender = Sender::of(request, auth, None)?;
        let done = self.change_as_requested(request, sender, command, &body).await?;
        let Answer::Usage(usage) = done.answer else { return Err(unexpected()) };
        Ok(json(HttpResponse::Ok(), &StoreLimits::from(usage)))
    }

    /// Refuses a write of `length` bytes before its body is sent, if it would exceed a limit or
    /// does not fit on the disks.
    ///
    /// The check is only an optimization, because the store checks the change itself, too. It
    /// passes if the body is at most one chunk, or if the cluster does not respond.
    pub(crate) async fn check_limits(
        &self,
        request: &HttpRequest,
        file: &str,
        growth: Growth,
        length: u64,
    ) -> Result<(), Problem> {
        if length <= CHUNK_BYTES as u64 {
            return Ok(());
        }

        let check = async |consistency| {
            exceeded_limit(&self.reader(request, consistency), file, growth, length).await
        };
        // Check with a stale read first, because it is fast. Its result may be outdated, so refuse
        // the write only if a linearizable read confirms the problem.
        if check(Consistency::Stale).await.is_some()
            && let Some(problem) = check(Consistency::Linearizable).await
        {
            return Err(problem);
        }

        match self.store.check_free_space(length).await {
            Some(reason) => Err(Problem::new(Code::StoreFull, reason)),
            None => Ok(()),
        }
    }

    /// Replaces `problem` with a `StoreFull` that lists the full disks, if full disks may have
    /// caused the problem. Otherwise returns `problem` unchanged.
    ///
    /// Full disks can cause two problems. One is a `StoreFull` that mentions a full disk. The other
    /// is `UploadLost`: a chunk of an upload that waits for free space is not acknowledged, so the
    /// upload appears to be lost. That error would suggest a retry, which cannot help while the
    /// disks are full.
    pub(crate) async fn with_full_disks(&self, problem: Problem) -> Problem {
        let may_be_due_to_full_disk = problem.code == Code::UploadLost
            || (problem.code == Code::StoreFull && problem.detail.contains(&DiskFull.to_string()));
        if !may_be_due_to_full_disk {
            return problem;
        }
        match self.store.full_disks().await {
            Some(disks) => Problem::new(Code::StoreFull, format!("{}; {disks}", problem.detail)),
            None => problem,
        }
    }

    /// Returns whether the cluster's feature level is high enough to store file attributes.
    pub(crate) async fn keeps_attributes(&self) -> Result<bool, Problem> {
        self.has_level(FeatureLevel::ATTRIBUTES).await
    }

    /// Returns whether the cluster's feature level is at least `needed`. Asks the cluster only if
    /// the cached level is too low.
    pub(super) async fn has_level(&self, needed: FeatureLevel) -> Result<bool, Problem> {
        if self.level.get() >= needed {
            return Ok(true);
        }
        // Box the future of this rare case. It would otherwise be inlined into the future of every
        // write.
        Box::pin(self.has_reached_level(needed)).await
    }

    /// Refreshes the cached feature level, and returns whether it is now at least `needed`.
    ///
    /// There are two sources, and either can lag behind. The *recorded* level is what this server
    /// knows locally. The *applied* level is what the leader's file store reports.
    async fn has_reached_level(&self, needed: FeatureLevel) -> Result<bool, Problem> {
        self.level.set(self.recorded_level().await?);
        if self.level.get() < needed {
            // This server may have missed a completed raise of the level, or may not have heard
            // from any leader yet. Ask the leader.
            let result = self.store.reader(Consistency::Linearizable).query(Query::Level).await;
            let applied_level = match result.map(|response| response.answer) {
                Ok(Answer::Level(level)) => level,
                // A server of the first release does not know the query.
                Ok(_) | Err(ClientError::Refused(_)) => FeatureLevel::FIRST,
                Err(error) => return Err(error.into()),
            };
            // The leader's answer can be too low: a new cluster records its level at once, but the
            // file store applies it only when the first session opens. So read the recorded level
            // again, and use the higher of the two.
            self.level.set(self.recorded_level().await?.max(applied_level));
        }
        Ok(self.level.get() >= needed)
    }

    /// Returns the highest feature level that this server knows of, without asking the leader.
    async fn recorded_level(&self) -> Result<FeatureLevel, Problem> {
        Ok(FeatureLevel::new(self.shared.admin.level().await?.level).max(self.level.get()))
    }

    /// Fails unless the cluster's feature level is high enough to store file attributes. Handlers
    /// call this before they read a body or add anything to the Raft log.
    pub(crate) async fn require_attributes(&self) -> Result<(), Problem> {
        self.require_level(FeatureLevel::ATTRIBUTES).await
    }

    /// Fails with `NeedsLevel` unless the cluster's feature level is at least `needed`.
    pub(crate) async fn require_level(&self, needed: FeatureLevel) -> Result<(), Problem> {
        if self.has_level(needed).await? {
            return Ok(());
        }
        let level = self.level.get();
        Err(ClientError::Refused(Refusal::NeedsLevel { needed, level }).into())
    }
}

/// Returns the problem if a write of `length` bytes to `file` would exceed a limit. Returns `None`
/// if the write fits, or if the cluster does not respond.
async fn exceeded_limit(
    client: &Client,
    file: &str,
    growth: Growth,
    length: u64,
) -> Option<Problem> {
    let Usage { capacity, files, bytes, .. } = client.capacity().await.ok()?;
    let old_size =
        match client.query(Query::Stat { file: file.to_owned() }).await.map(|it| it.answer) {
            Ok(Answer::Stat(info)) => Some(info.size),
            Err(ClientError::Refused(Refusal::NoSuchFile { .. })) => None,
            _ => return None,
        };

    // `size` is the size of the file after the write. `kept_bytes` is the part of the store's
    // current usage that the write does not replace.
    let (size, kept_bytes) = match growth {
        Growth::Replace => (length, bytes.saturating_sub(old_size.unwrap_or(0))),
        // An append to a missing file fails for another reason, so there is no limit to report.
        Growth::Append => (length.saturating_add(old_size?), bytes),
    };

    // Check the limits of the store first, and the quota of the bucket last. `Problem::by_store`
    // marks a `StoreFull` as an exceeded limit, which is final, unlike a temporarily full disk.
    let (code, what) = if size > capacity.file_bytes {
        let limit = ByteSize(capacity.file_bytes);
        (
            Code::TooLarge,
            format!("the file would have {size} bytes; the limit of a file is {limit}"),
        )
    } else if kept_bytes.saturating_add(length) > capacity.store_bytes {
        let used = ByteSize(bytes);
        let limit = ByteSize(capacity.store_bytes);
        (
            Code::StoreFull,
            format!("{length} bytes do not fit: the store has {used} of its limit of {limit}"),
        )
    } else if old_size.is_none() && files >= capacity.files {
        (Code::StoreFull, format!("the store has {files} files; its limit is {}", capacity.files))
    } else {
        // `file` is a name if it begins with `/`, and only a name tells the bucket. Either `?`
        // means that there is no problem to report.
        let refusal = client.excess_over_quota(file.strip_prefix('/')?, size).await?;
        return Some(Problem::by_store(Code::StoreFull, refusal.to_string()));
    };
    Some(Problem::by_store(code, format!("{what} (see `jangada limits`)")))
}
