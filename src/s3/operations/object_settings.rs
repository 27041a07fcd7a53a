//! The S3 operations that read and change the tags and the ACL of an object. The only ACLs are
//! `private` and `public-read`, so an ACL is represented by the flag `is_public`.
//!
//! Tags and ACLs need the same feature level as bucket settings. `has_settings` and
//! `require_settings` check that the cluster has reached that level.

use http02::StatusCode;
use jangada_files::internal::MAX_TAGS;
use jangada_files::{Access, Attributes, Command, Tags};

use super::Call;
use super::idempotency::Change;
use crate::codes::{S3Result, s3_error};
use crate::documents::{acl, tagging};
use crate::error::OrS3;
use crate::response::{Response, empty};

impl Call<'_> {
    pub(super) async fn get_object_acl(&self) -> S3Result<Response> {
        Ok(acl::show(self.attributes(Access::Read).await?.has_public_acl()))
    }

    pub(super) async fn get_object_tagging(&self) -> S3Result<Response> {
        Ok(tagging::show(&self.attributes(Access::Read).await?.tags()))
    }

    pub(super) async fn put_object_acl(&self, body: &[u8]) -> S3Result<Response> {
        let is_public = acl::parse(self.head, body)?;
        let allowed = self.check_tags_and_acl(&Tags::new(), is_public).await;
        self.amend(body, allowed, |file| Command::SetAcl { file, is_public }).await?;
        Ok(empty(StatusCode::OK))
    }

    pub(super) async fn put_object_tagging(&self, body: &[u8]) -> S3Result<Response> {
        let tags = tagging::parse(body, MAX_TAGS)?;
        let is_public = false;
        let allowed = self.check_tags_and_acl(&tags, is_public).await;
        self.amend(body, allowed, |file| Command::SetTags { file, tags }).await?;
        Ok(empty(StatusCode::OK))
    }

    pub(super) async fn delete_object_tagging(&self) -> S3Result<Response> {
        self.amend(&[], Ok(()), |file| Command::SetTags { file, tags: Tags::new() }).await?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Checks that the object can have these tags and this ACL. `public-read` is refused where it
    /// would have no effect, so that an application does not hand out links that nobody can open.
    pub(super) async fn check_tags_and_acl(&self, tags: &Tags, is_public: bool) -> S3Result {
        if is_public || !tags.is_empty() {
            Box::pin(self.require_settings()).await?;
        }
        if is_public {
            let bucket = &self.head.bucket;
            let settings = Box::pin(self.settings(Access::Write)).await?;
            if !settings.public_acls && !settings.lets_everybody_read(&self.head.key) {
                return Err(s3_error!(
                    AccessControlListNotSupported,
                    "the bucket does not allow ACLs: run `jangada bucket set {bucket} --public-acls`"
                ));
            }
        }
        Ok(())
    }

    /// For an operation that keeps the object's ACL, fails if the request asks for a different ACL.
    /// `name` is the name of the object's file.
    pub(super) async fn require_present_acl(&self, name: &str) -> S3Result {
        if acl::requested(self.head).is_none() {
            return Ok(());
        }
        let reader = self.reader(Access::Write);
        let object = Box::pin(reader.details(name)).await.or_s3()?;
        acl::require_unchanged(self.head, object.attributes.has_public_acl())
    }

    /// Sends a command that changes the object's tags or ACL. `build_command` gets the reference to
    /// the object's file. `allowed` is the result of `check_tags_and_acl`, and `body` identifies
    /// the request in its idempotency key.
    async fn amend(
        &self,
        body: &[u8],
        allowed: S3Result,
        build_command: impl FnOnce(String) -> Command,
    ) -> S3Result {
        // If the feature level is too low for tags and ACLs, the only allowed request is for no
        // tags and a private ACL. Every object has those already, so send no command, and only
        // check that the object exists and is writable.
        if allowed.is_ok() && !self.has_settings().await? {
            return self.attributes(Access::Write).await.map(drop);
        }

        // The leading `/` makes the store read the reference as a name, and never as a UUID.
        let command = build_command(format!("/{}", self.lookup_name()?));
        let prepared =
            allowed.and_then(|()| Ok(Change { writer: self.writer()?, command, pinned: None }));
        self.change(body, prepared).await.map(drop)
    }

    /// Reads the attributes of the request's object. Fails unless the access key has this access.
    pub(super) async fn attributes(&self, access: Access) -> S3Result<Attributes> {
        Ok(self.reader(access).details(&self.lookup_name()?).await.or_s3()?.attributes)
    }
}
