//! Implements `jangada doctor --dismiss NAME`, which removes a finding that cannot clear by itself.
//!
//! A *finding* is a problem that `jangada doctor` reports. One that must be dismissed has one of
//! two sources:
//!
//! - An *incident* is a past event, such as a disk that lost data. A server records it locally, so
//!   the dismissal is sent to every member.
//! - A *procedure* is a multi-step command, such as a restore. Its record is in the replicated
//!   store, so one request removes it.

use easy_ext::ext;
use jangada_files::Procedure as Record;

use super::Finding;
use crate::api::{DISMISS, Dismissal, Incident};
use crate::call::Client;
use crate::call::request::Request;
use crate::error::{Error, Refusal};
use crate::procedure::{ClientProcedureExt, Procedure};

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientDismissalExt)]
pub impl Client {
    /// Dismisses the finding with this name, and returns it. Requires the role `admin`.
    async fn dismiss(&self, name: &str) -> Result<Finding, Error> {
        let findings = self.diagnose().await?;
        let Some(finding) = findings.into_iter().find(|it| it.name.as_deref() == Some(name)) else {
            let detail = format!(
                "no finding has the name `{}`; `jangada doctor` prints the name of each finding \
                 that can be dismissed",
                name.escape_debug()
            );
            return Err(Refusal::predicted(404, "no_such_file", detail));
        };

        // Dismiss the finding at every member first. These requests need the role `admin`, so a
        // token without that role fails here, before any replicated record is removed. Members that
        // are down or too old are skipped.
        let dismissal = &Dismissal { name: name.to_owned() };
        let dismiss_at = |endpoint| async move {
            let request = Request::idempotent(DISMISS).json(dismissal);
            self.call_once(&endpoint, request).await?.without_content()
        };
        let roster = self.roster().await?;
        for (_, outcome) in self.of_members(&roster).ask_all(dismiss_at).await {
            match outcome {
                Err(error) if error.code() != "no_such_route" && !error.is_outage() => {
                    return Err(error);
                }
                _ => {}
            }
        }

        // Remove the replicated record, if there is one. An unfinished procedure has a record, and
        // so does an incident that concerns the whole cluster. `Incident::of_record` recognizes
        // such an incident by its name. Marking the procedure as finished removes the record.
        let may_have_record =
            finding.code == "unfinished" || Incident::of_record(&Record::new(name)).is_some();
        if may_have_record && self.has_procedure(name).await? {
            Procedure::new(self, name).try_finish().await?;
        }
        Ok(finding)
    }
}

impl Client {
    /// Returns whether an unfinished procedure has this name. A custom state machine has no
    /// procedures.
    async fn has_procedure(&self, name: &str) -> Result<bool, Error> {
        match self.unfinished_procedures().await {
            Err(error) if error.code() == "other_machine" => Ok(false),
            found => Ok(found?.iter().any(|procedure| procedure.name == name)),
        }
    }
}
