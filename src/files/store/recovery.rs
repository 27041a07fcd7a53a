//! Executes the commands that change access keys, and those that maintain the records for disaster
//! recovery. There are two kinds of such records:
//!
//! - A *procedure* marks an operator's multi-step command, such as a restore, as unfinished.
//! - A *revocation* marks access that an administrator has removed, so that a restore does not
//!   grant that access again.

use super::execute::{Entry, Files};
use crate::protocol::access_keys::AccessKey;
use crate::protocol::author::Via;
use crate::protocol::bucket::BucketSettings;
use crate::protocol::level::FeatureLevel;
use crate::protocol::recovery::{Procedure, Revocation};
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::tables::stamp::Stamp;
use crate::tables::tokens::declined;

impl Files {
    /// Adds an access key or, with `replace`, changes an existing key. Forgets any earlier
    /// revocation of the key's ID.
    pub(super) fn put_access_key(
        &mut self,
        entry: Entry<'_>,
        key: AccessKey,
        replace: bool,
    ) -> Reply {
        let revocation = Revocation::AccessKey(key.id.clone());
        self.access_keys.put(key, replace, entry.time)?;
        self.revocations.remove(&revocation);
        Ok(Answer::Done)
    }

    pub(super) fn revoke_access_key(&mut self, entry: Entry<'_>, id: String) -> Reply {
        self.access_keys.revoke(&id)?;
        self.remember(entry, Revocation::AccessKey(id));
        Ok(Answer::Done)
    }

    /// Records a revocation. Does nothing if the cluster's feature level is too low to store one.
    pub(super) fn remember(&mut self, entry: Entry<'_>, revocation: Revocation) {
        if entry.level >= FeatureLevel::RECOVERY {
            self.revocations.insert(revocation, entry.index);
        }
    }

    /// Records a revocation that a client reports, as a restore does for the revocations of an
    /// earlier cluster. Does nothing if the store currently grants that access.
    pub(super) fn record_revocation(&mut self, entry: Entry<'_>, revocation: Revocation) -> Reply {
        self.require_http("revocations")?;
        revocation.check_fields()?;

        let is_granted = match &revocation {
            // The key is granted if it exists.
            Revocation::AccessKey(id) => self.access_keys.label_of(id).is_some(),
            // All public access to the bucket was removed. Test whether anything in it is public.
            Revocation::PublicAccess(name) => {
                self.buckets.get(name).is_some_and(BucketSettings::is_public)
            }
            // The servers' configuration made the whole bucket public, and that was then limited
            // or deleted. The empty prefix tests whether everybody may read the whole bucket.
            Revocation::PublicSetting(name) | Revocation::DeletedPublicBucket(name) => {
                self.buckets.get(name).is_some_and(|settings| settings.lets_everybody_read(""))
            }
        };
        if !is_granted {
            self.remember(entry, revocation);
        }
        Ok(Answer::Done)
    }

    pub(super) fn record_procedure(&mut self, procedure: Procedure) -> Reply {
        self.require_http("procedures")?;
        self.procedures.record(procedure)?;
        Ok(Answer::Done)
    }

    pub(super) fn finish_procedure(&mut self, name: &str) -> Reply {
        self.require_http("procedures")?;
        self.procedures.remove(name);
        Ok(Answer::Done)
    }

    /// Fails unless the entry that is being applied was submitted through the HTTP API. Only that
    /// API checks for the role `admin`; the native port has no such role. `subject` names, for the
    /// refusal, what the command manages.
    pub(super) fn require_http(&self, subject: &str) -> Result<(), Refusal> {
        // The catalogue's stamp has the author of the entry that is being applied.
        let author = self.catalogue.stamp.as_ref().and_then(Stamp::author);
        match author.map(|author| author.via) {
            Some(Via::Http) => Ok(()),
            _ => Err(declined("forbidden", format!("{subject} are managed through the HTTP API"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::prelude::*;
    use crate::protocol::operation::raise_level;
    use crate::testing::Harness;
    use crate::{BucketChange, Command, Query};

    fn at_level(level: FeatureLevel) -> Harness {
        let mut harness = Harness::new();
        harness.apply(raise_level(level)).unwrap();
        harness
    }

    fn add_key(harness: &mut Harness, id: &str) {
        let key = AccessKey::new(id, [0; 32]);
        harness.run_timed(Command::PutAccessKey { key, replace: false }, b"").unwrap();
    }

    fn add_and_revoke_key(harness: &mut Harness, id: &str) {
        add_key(harness, id);
        harness.run_timed(Command::RevokeAccessKey { id: id.to_owned() }, b"").unwrap();
    }

    fn revocations(harness: &mut Harness) -> Vec<Revocation> {
        harness.restart_from_snapshot();
        let Ok(Answer::Revocations(all)) = harness.query(&Query::Revocations) else { panic!() };
        all
    }

    fn public() -> BucketSettings {
        BucketSettings { public_acls: true, ..BucketSettings::default() }
    }

    #[test]
    fn a_revoked_key_is_remembered_until_it_is_added_again() {
        let mut harness = at_level(FeatureLevel::RECOVERY);
        add_and_revoke_key(&mut harness, "KEY");
        assert_eq!(revocations(&mut harness), [Revocation::AccessKey("KEY".into())]);

        add_key(&mut harness, "KEY");
        let revocation = Revocation::AccessKey("KEY".into());
        harness.run_as(Via::Http, "admin", Command::RecordRevocation { revocation }).unwrap();
        assert_eq!(revocations(&mut harness), []);
    }

    /// The servers of release 0.1.2 must have the same state.
    #[test]
    fn nothing_is_remembered_at_an_earlier_level() {
        let mut harness = at_level(FeatureLevel::SCOPES);
        add_and_revoke_key(&mut harness, "KEY");
        assert_eq!(revocations(&mut harness), []);
    }

    #[test]
    fn the_oldest_revocation_makes_room() {
        let mut harness = at_level(FeatureLevel::RECOVERY);
        for number in (0..=1000).rev() {
            add_and_revoke_key(&mut harness, &number.to_string());
        }

        let all = revocations(&mut harness);
        assert_eq!(all.len(), 1000);
        assert!(!all.contains(&Revocation::AccessKey("1000".into())));
    }

    #[test]
    fn a_deleted_bucket_is_remembered_if_it_was_made_private_or_declared_public() {
        let mut harness = at_level(FeatureLevel::RECOVERY);
        let private = public().with_private_mark(BucketChange::from(BucketSettings::default()));
        let declared = BucketSettings::default().declare_public();
        let limited = BucketChange { public_read: Some(vec!["a/".into()]), ..declared.clone() };
        let changes = [
            ("public", public().into()),
            ("private", private),
            ("limited", limited),
            ("declared", declared.clone()),
        ];
        for (name, change) in changes {
            harness.configure(name, change).unwrap();
            harness.run_timed(Command::DeleteBucket { name: name.to_owned() }, b"").unwrap();
        }
        let expected = [
            Revocation::PublicAccess("private".into()),
            Revocation::PublicSetting("limited".into()),
            Revocation::DeletedPublicBucket("declared".into()),
            Revocation::DeletedPublicBucket("limited".into()),
        ];
        assert_eq!(revocations(&mut harness), expected);

        for name in ["private", "limited", "declared"] {
            harness.configure(name, declared.clone()).unwrap();
        }
        assert_eq!(revocations(&mut harness), []);
    }

    #[test]
    fn a_procedure_stays_until_a_server_finishes_it() {
        let mut harness = at_level(FeatureLevel::RECOVERY);
        let procedure = Procedure { name: "restore".into(), point: "a.1".into(), failures: 2 };
        let record = Command::RecordProcedure { procedure: Box::new(procedure.clone()) };
        let finish = Command::FinishProcedure { name: "restore".into() };
        harness.run_as(Via::Http, "admin", record).unwrap();
        harness.run_timed(finish.clone(), b"").unwrap_err();

        harness.restart_from_snapshot();
        assert_eq!(harness.query(&Query::Procedures), Ok(Answer::Procedures(vec![procedure])));

        harness.run_as(Via::Http, "admin", finish).unwrap();
        assert_eq!(harness.query(&Query::Procedures), Ok(Answer::Procedures(Vec::new())));
    }
}
