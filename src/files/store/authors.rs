//! Answers the queries about who made a change. A *stamp* is the author and the time of a change.
//! Each file has the stamp of its last change. The *history*, the store's record of recent changes,
//! has the stamps of recent log entries.

use uuid::Uuid;

use super::FileStore;
use crate::protocol::author::{Attribution, Author, Via};
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::scope::Scope;
use crate::tables::stamp::Stamp;

impl FileStore {
    /// Returns a page of the changes after the log index `after`, with their authors.
    pub(super) fn attributed_changes(
        &self,
        scope: Option<Scope<'_>>,
        after: u64,
        limit: usize,
    ) -> Reply {
        let (changes, next) =
            self.history.changes(scope.unwrap_or(Scope::ALL), after, limit, self.applied)?;

        // Add the authors of the log entries that this page covers. A client with a scope is
        // limited to certain name prefixes, and sees an author only if `changes` has a change by
        // that entry.
        let is_shown =
            |index| scope.is_none() || changes.binary_search_by_key(&index, |it| it.index).is_ok();
        let entries = self.history.stamps_after(after).take_while(|entry| entry.index <= next);
        let entries = entries.filter(|entry| is_shown(entry.index));
        let attributions = entries.filter_map(|entry| {
            // `act` describes the command, if the entry is an administrative one.
            let act = entry.act.as_deref().map(str::to_owned);
            Some(Attribution { act, ..self.attribution(entry.index, &entry.stamp)? })
        });
        Ok(Answer::AttributedChanges { attributions: attributions.collect(), changes, next })
    }

    /// Returns who made the change to this file at the log index `index`, if that is still known.
    pub(super) fn author_of(&self, uuid: Uuid, index: u64) -> Option<Attribution> {
        // If this was the file's last change, the file has the stamp, even if it was removed since.
        let file =
            self.files.catalogue.get(uuid).or_else(|| Some(self.history.last_removed(uuid)?));
        if let Some(file) = file
            && file.index() == index
        {
            return self.attribution(index, file.stamp.as_ref()?);
        }

        // Only the history has the stamp of an earlier change. Take its first stamp from `index`
        // on. That stamp is from a later entry if the history has none for `index`.
        let entry = self.history.stamps_after(index.checked_sub(1)?).next()?;
        if entry.index != index {
            return None;
        }
        self.attribution(index, &entry.stamp)
    }

    /// Converts the stamp of the log entry at `index` into the form that clients get. Returns
    /// `None` if the stamp has no author.
    fn attribution(&self, index: u64, stamp: &Stamp) -> Option<Attribution> {
        let Author { via, name, address, .. } = stamp.author()?;
        // The stamp of an S3 request names the access key, whose label serves as the author's name.
        let (name, key) = match via {
            Via::S3 => {
                (self.files.access_keys.label_of(name).unwrap_or_default(), Some(name.to_owned()))
            }
            _ => (name, None),
        };
        Some(Attribution {
            index,
            time: stamp.time,
            via,
            name: name.to_owned(),
            key,
            address,
            act: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::protocol::envelope::{timed, without_author};
    use crate::testing::{Harness, append, create, delete, rename, uuid};
    use crate::{BearerToken, Command, HistoryLimits, Refusal, Timestamp};

    fn by(harness: &mut Harness, name: &str, command: Command) -> Reply {
        harness.run_as(Via::Http, name, command)
    }

    fn author(harness: &Harness, name: &str) -> Option<String> {
        let file = harness.stat(name).unwrap();
        harness.store.author_of(file.uuid, file.index).map(|it| it.name)
    }

    fn token(name: &str, roles: &str) -> Box<BearerToken> {
        Box::new(BearerToken {
            name: name.into(),
            roles: roles.into(),
            hash: format!("#{name}"),
            ..BearerToken::default()
        })
    }

    fn add(name: &str, roles: &str) -> Command {
        Command::AddToken { token: token(name, roles) }
    }

    fn revoke(name: &str) -> Command {
        Command::RevokeToken { token: token(name, "admin"), administrators: vec!["#file".into()] }
    }

    #[test]
    fn a_file_knows_its_last_author_even_after_a_snapshot() {
        let mut harness = Harness::new();
        by(&mut harness, "ada", create(1, "a", 0)).unwrap();
        let created = harness.stat("a").unwrap().index;
        by(&mut harness, "bob", rename("a", "b")).unwrap();
        by(&mut harness, "eve", Command::batch([(append("b"), &b""[..]), (delete("none"), b"")]).0)
            .unwrap_err();
        assert_eq!(harness.store.author_of(uuid(1), created).unwrap().name, "ada");
        harness.restart_from_snapshot();
        assert_eq!(author(&harness, "b").unwrap(), "bob");
        by(&mut harness, &"é".repeat(200), append("b")).unwrap();
        assert_eq!(author(&harness, "b").unwrap(), "é".repeat(64));
        harness.append("b", b"by nobody").unwrap();
        assert_eq!(author(&harness, "b"), None);
    }

    #[test]
    fn a_client_can_neither_choose_its_author_nor_hide() {
        let mut harness = Harness::new();
        let request = harness.request(create(1, "a", 0), b"");
        let eve = Author::new(Via::Native, "eve", None);
        let honest = eve.attribute(request.clone());
        assert_eq!(
            eve.attribute(Author::new(Via::Http, "admin", None).attribute(request.clone())),
            honest
        );
        assert_eq!(eve.attribute(timed(request.clone(), Timestamp::from_seconds(1))), honest);
        let padded = Bytes::from([&[request[0] | 0x80, 0], &request[1..]].concat());
        assert!(harness.apply(eve.attribute(padded)).is_err());
        assert_eq!(without_author(honest), request);
    }

    #[test]
    fn the_history_has_administrative_acts_and_admits_what_it_has_forgotten() {
        let mut harness = Harness::new();
        harness.store =
            harness.store.with_history(HistoryLimits { changes: 2, ..HistoryLimits::default() });
        let start = harness.log.len() as u64;
        by(&mut harness, "ada", create(1, "a", 0)).unwrap();
        by(&mut harness, "bob", add("ci", "read")).unwrap();
        by(&mut harness, "eve", add("ci", "write")).unwrap_err();
        by(&mut harness, "cyd", delete("a")).unwrap();
        assert_eq!(
            harness.store.attributed_changes(None, start, 9),
            Err(Refusal::HistoryGone { first: start + 1 })
        );
        let Ok(Answer::AttributedChanges { attributions, .. }) =
            harness.store.attributed_changes(None, start + 1, 9)
        else {
            panic!()
        };
        let found: Vec<_> = attributions.iter().map(|it| (&*it.name, it.act.as_deref())).collect();
        assert_eq!(found, [("bob", Some("add the token ci (read)")), ("cyd", None)]);
    }

    #[test]
    fn the_last_administrator_stays_and_a_revoked_token_does_not_return() {
        let mut harness = Harness::new();
        assert!(harness.run_as(Via::Native, "eve", add("eve", "admin")).is_err());
        for (command, refusal) in [
            (revoke("file"), Some("is the last token")),
            (add("new", "read,admin"), None),
            (add("new", "read,admin"), None),
            (revoke("file"), None),
            (revoke("file"), None),
            (revoke("new"), Some("is the last token")),
            (add("file", "admin"), Some("has been revoked")),
        ] {
            match (by(&mut harness, "ada", command), refusal) {
                (Ok(_), None) => harness.restart_from_snapshot(),
                (Err(found), Some(part)) if found.to_string().contains(part) => {}
                other => panic!("{other:?}"),
            }
        }
        assert!(by(&mut harness, "file", create(1, "a", 0)).is_err());
        by(&mut harness, "new", create(1, "a", 0)).unwrap();
    }

    #[test]
    fn revocations_never_run_out_and_those_of_token_files_are_kept() {
        let mut harness = Harness::new();
        by(&mut harness, "ada", revoke("in-a-file")).unwrap();
        for name in (0..1001).map(|number| number.to_string()) {
            by(&mut harness, "ada", add(&name, "read")).unwrap();
            by(&mut harness, "ada", revoke(&name)).unwrap();
        }
        let tokens = &harness.store.files.tokens;
        assert!(tokens.iter().len() == 1000 && tokens.is_revoked("#in-a-file"));
    }
}
