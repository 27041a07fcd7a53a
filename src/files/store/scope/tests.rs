//! Most tests here compare two stores that differ only outside a scope. A client with that scope must
//! get the same responses from both, and must change nothing outside it.

use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use crate::internal::{
    Author, PageQuery, Scope, TokenId, expire_locks, raise_level, renews, timed,
};
use crate::testing::objects::{complete, copy, label, move_to, put, set_attributes, typed};
use crate::testing::{Harness, acquire, append, create, delete, rename, uuid};
use crate::*;

const SCOPE: Scope<'_> = Scope::new("app/\nlogs/app-\nshared/app/");
const OWN: [&str; 6] =
    ["app/a", "app/dir/b", "logs/app-1", "logs/app-2/c", "shared/app/d", "shared/app/e/f"];
const FOREIGN: [&str; 7] =
    ["app", "app2/secret", "a/secret", "logs/secret", "logs/secret2/a", "shared/secret/a", "z"];

/// Returns a store with the files of the scope, and with others if it `has_others`.
fn store(has_others: bool) -> Harness {
    let mut it = Harness::new();
    it.store = it.store.with_level(FeatureLevel::SCOPES);
    for (number, name) in (1..).zip(OWN) {
        it.run_as(Via::Http, "app", create(number, name, 0)).unwrap();
    }
    it.append("app/a", b"own").unwrap();
    it.run(acquire(20, "app/lock"), b"").unwrap();
    it.begin("app/upload");
    let quota = || Box::new(BucketChange { quota: Some(1000), ..BucketChange::default() });
    it.configure("app", *quota()).unwrap();
    let upload = Multipart::new("secret/upload", uuid(121));
    let others = (101..).zip(FOREIGN).map(|(number, name)| create(number, name, 0)).chain([
        acquire(120, "secret/lock"),
        Command::BeginMultipart { upload, attributes: Box::default() },
        Command::ConfigureBucket { name: "shared".into(), change: quota() },
        rename("z", "secret"),
        delete("a/secret"),
        // A name is looked up before a uuid, so this file could hide `app/a`.
        create(122, &uuid(1).to_string(), 0),
    ]);
    for command in others {
        // Both logs have the same indexes.
        let done = it.run_as(Via::Http, "secret", if has_others { command } else { delete("/") });
        assert_eq!(done.is_ok(), has_others);
    }
    it
}

impl Harness {
    fn ask(&self, query: &Query) -> Reply {
        Answer::decode(&self.store.query(&SCOPE.confine_query(&query.encode())))
    }

    fn apply_in(&mut self, scope: Scope<'_>, payload: &[u8]) -> Reply {
        self.apply(timed(scope.confine_command(payload), Timestamp::from_seconds(99)))
    }

    fn send(&mut self, command: Command) -> Reply {
        let request = Author::new(Via::Http, "app", None).attribute(self.request(command, b""));
        self.apply_in(SCOPE, &request)
    }

    /// Describes everything outside the scope.
    fn outside(&self) -> String {
        let files = &self.store.files;
        let others = files.catalogue.iter().filter(|(_, it)| !SCOPE.covers(it.name.as_str()));
        let others = Vec::from_iter(others.map(|(uuid, file)| files.details(uuid, file)));
        let settings = [files.buckets.checksum(), files.access_keys.checksum()];
        let upload = files.multiparts.with_id(uuid(121));
        format!("{others:?} {settings:?} {:?} {upload:?}", files.limits)
    }
}

fn references() -> Vec<String> {
    let names = OWN.into_iter().chain(FOREIGN).chain(["secret", "app/none", "0000", "app/../z"]);
    let names = names.flat_map(|name| [name.to_owned(), format!("/{name}")]);
    names.chain(uuids().map(|uuid| uuid.to_string())).collect()
}

fn uuids() -> impl Iterator<Item = Uuid> {
    [1, 2, 20, 101, 103, 107, 120, 121, 122, 999].into_iter().map(uuid)
}

fn lock_tokens() -> impl Iterator<Item = LockToken> {
    (1..30).map(|index| LockToken::new(Uuid::nil(), index))
}

fn queries() -> Vec<Query> {
    let offset = 0;
    let limit = 100;
    let mut all = vec![Query::Checksum, Query::Uploads, Query::Usage, Query::Level];
    all.extend([Query::AccessKeys { id: None }, Query::Tokens { known: None }]);
    all.extend([Query::Locks { after: 0 }, Query::Buckets { after: None }]);
    all.extend([Query::Changes { after: 0, limit }, Query::AttributedChanges { after: 0, limit }]);
    for file in references() {
        let file = || file.clone();
        all.extend([Query::Stat { file: file() }, Query::Stat { file: file() }.with_locks()]);
        all.push(Query::Fetch { file: file(), offset, limit });
        all.push(Query::Get { file: file(), span: Span::From(0), limit });
        all.push(Query::Turn { name: file(), place: None, wait: Duration::ZERO });
        for index in [5, 18, 24] {
            all.push(Query::StatAt { file: file(), index });
            all.push(Query::ReadAt { file: file(), index, offset, limit });
            all.push(Query::AttributesAt { file: file(), index });
            all.push(Query::LayoutAt { file: file(), index });
        }
    }
    for uuid in uuids() {
        all.extend([Query::Read { uuid, offset, limit }, Query::Layout { uuid }]);
        all.extend((1..4).map(|revision| Query::ReadRevision { uuid, revision, offset, limit }));
        all.extend((0..25).map(|index| Query::Author { uuid, index }));
        let uploads = ["app/upload", "secret/upload"].map(|name| Multipart::new(name, uuid));
        all.extend(uploads.map(|upload| Query::Parts { upload, after: 0, limit }));
    }
    for name in ["app", "shared", "logs", "secret"].map(String::from) {
        let query = || Box::new(Query::Level);
        all.push(Query::InBucket { bucket: name.clone(), query: query() });
        let key = String::new();
        let access = Access::Read;
        all.push(Query::Granted { key, bucket: name.clone(), access, query: query() });
        all.push(Query::Bucket { name });
    }
    all.extend(listings());
    all
}

fn listings() -> Vec<Query> {
    let mut all = Vec::new();
    let starts = ["", "app/", "app/dir/", "logs/", "logs/app-2/", "logs/b", "shared/app/d"];
    for after in starts.into_iter().map(|it| Some(it.to_owned())).chain([None]) {
        for limit in [1, 2, 100] {
            all.push(Query::List { after: after.clone(), limit });
        }
        for prefix in ["", "a", "app", "app/", "app/d", "logs/", "logs/s", "s", "shared/"] {
            all.push(Query::FolderSize { prefix: prefix.to_owned(), after: after.clone() });
            for (limit, delimiter) in [(1, "/"), (1, ""), (100, "/"), (100, "e")] {
                let after = after.clone();
                let delimiter = Some(delimiter.to_owned());
                let selection = Selection { after, limit, delimiter, ..Selection::new(prefix) };
                all.push(Query::Browse(selection.clone()));
                all.push(Query::Multiparts { selection, after_id: None });
            }
        }
    }
    all
}

fn commands() -> Vec<Command> {
    let own = Multipart::new("app/upload", uuid(10));
    let new = || create(50, "app/new", 0);
    let mut all = vec![
        Command::SetCapacity { file_bytes: Some(1), store_bytes: None, files: None },
        Command::PutAccessKey { key: AccessKey::new("key", [0; 32]), replace: false },
        Command::AddToken { token: Box::default() },
    ];
    for file in references() {
        let name = &*file;
        let file = || file.clone();
        all.extend([create(50, name, 0), put(50, name, 0, typed("a/b")), acquire(50, name)]);
        all.extend([append(name), delete(name), set_attributes(name, typed("a/b"))]);
        all.extend([rename(name, "app/new"), rename("app/a", name)]);
        all.extend([move_to(name, "app/a"), move_to("app/a", name)]);
        all.extend([copy(name, 50, "app/new", None), copy("app/a", 50, name, None)]);
        for (file, name) in [(file(), "app/new".to_owned()), ("app/a".to_owned(), file())] {
            let uuid = uuid(50);
            let attributes = None;
            let tags = None;
            let is_public = false;
            all.push(Command::CopyObject { file, uuid, name, attributes, tags, is_public });
        }
        all.push(Command::SetAcl { file: file(), is_public: true });
        all.push(Command::SetTags { file: file(), tags: Tags::new() });
        all.push(Command::DeleteEach { files: vec![Deletion::new("app/a"), Deletion::new(name)] });
        all.push(Command::CopyPart {
            upload: own.clone(),
            label: label(1),
            file: file(),
            range: None,
        });
        all.extend([new().if_revision(name, 0), new().if_version(name, Vec::new(), true)]);
        all.push(new().when(vec![Condition::File { file: file(), test: Test::Absent }]));
        all.push(delete(name).if_revision("app/a", 2));
        all.push(Command::batch([(new(), &b""[..]), (delete(name), b"")]).0);
    }
    for token in lock_tokens() {
        all.extend([Command::Release { token }, new().if_lock(token)]);
    }
    for name in ["app", "app/dir", "shared", "shared/secret", "logs", "secret"].map(String::from) {
        all.push(Command::RenameFolder { folder: name.clone(), name: "app/new".into() });
        all.push(Command::RenameFolder { folder: "app/dir".into(), name: name.clone() });
        all.push(new().when(vec![Condition::Bucket { name: name.clone() }]));
        all.push(Command::ConfigureBucket { name: name.clone(), change: Box::default() });
        all.push(Command::DeleteBucket { name });
    }
    for upload in ["app/upload", "secret/upload"].map(|name| Multipart::new(name, uuid(121))) {
        let label = label(1);
        let staged = None;
        all.push(Command::PutPart { upload: upload.clone(), label, at: 0, size: 0, staged });
        all.extend([complete(&upload, [1]), Command::AbortMultipart { upload }]);
    }
    all
}

#[test]
fn no_query_reveals_anything_outside_the_scope() {
    let alone = store(false);
    let shared = store(true);
    for query in queries() {
        assert_eq!(shared.ask(&query), alone.ask(&query), "{query:?}");
    }
    let page =
        |number| PageQuery { uuid: uuid(number), offset: 0, end: 9, limit: 9, is_first: true };
    let mut shared = shared;
    shared.append("app", b"secret").unwrap();
    let read = |number| shared.store.query(&SCOPE.confine_query(&page(number).encode()));
    assert_eq!([read(1), read(101)], ["own", ""]);
}

#[test]
fn a_listing_has_all_files_of_the_scope() {
    let alone = store(false);
    let shared = store(true);
    for query in listings().into_iter().chain([Query::Usage, Query::Locks { after: 0 }]) {
        match &query {
            Query::FolderSize { prefix, .. } if SCOPE.require_part_of(prefix).is_err() => {
                shared.ask(&query).unwrap_err();
            }
            _ => assert_eq!(shared.ask(&query), alone.query(&query), "{query:?}"),
        }
    }
}

#[test]
fn no_command_reveals_or_changes_anything_outside_the_scope() {
    let before = store(true).outside();
    let mut done = 0;
    for command in commands() {
        let mut alone = store(false);
        let mut shared = store(true);
        let reply = shared.send(command.clone());
        assert_eq!(reply, alone.send(command.clone()), "{command:?}");
        assert_eq!(shared.outside(), before, "{command:?}");
        done += usize::from(reply.is_ok());
    }
    assert!(done > 150, "only {done} commands have succeeded");
}

#[test]
fn a_file_of_the_scope_is_found_by_its_uuid_and_a_foreign_uuid_has_no_name() {
    let mut it = store(true);
    assert!(matches!(it.send(rename(&uuid(1).to_string(), "app/b")), Ok(Answer::Renamed { .. })));
    assert_eq!(it.cat("app/b").unwrap(), b"own");
    let refusal = it.send(create(102, "app/new", 0)).unwrap_err().to_string();
    assert!(refusal.contains("outside the token's scope") && !refusal.contains("secret"));
}

#[test]
fn a_rename_across_the_border_hides_the_other_name_and_its_history() {
    let mut it = store(true);
    it.append("secret", b"hidden").unwrap();
    let start = it.log.len() as u64;
    it.rename("secret", "app/in").unwrap();
    it.rename("app/a", "secret").unwrap();
    let Ok(Answer::Changes { changes, .. }) = it.ask(&Query::Changes { after: start, limit: 9 })
    else {
        panic!("no changes")
    };
    let seen = changes.iter().map(|it| format!("{} {:?}", it.name, it.kind));
    assert_eq!(
        Vec::from_iter(seen),
        ["app/in Created { size: 6, replaced: None }", "app/a Deleted { size: 3 }"]
    );
    it.ask(&Query::StatAt { file: uuid(107).to_string(), index: start }).unwrap_err();
    it.ask(&Query::ReadRevision { uuid: uuid(107), revision: 1, offset: 0, limit: 9 }).unwrap_err();
    it.ask(&Query::Read { uuid: uuid(1), offset: 0, limit: 9 }).unwrap_err();
}

#[test]
fn only_locks_of_the_scope_are_renewed_and_no_operation_of_a_server_passes() {
    let mut it = store(true);
    let renewed = lock_tokens().filter(|token| it.apply_in(SCOPE, &renew(*token)).is_ok());
    assert_eq!(Vec::from_iter(renewed.map(LockToken::index)), [9]);
    assert!(renews(&SCOPE.confine_command(&renew(LockToken::new(Uuid::nil(), 9)))));
    let before = it.store.state_hash();
    let wider = Scope::new("secret/").confine_command(&renew(LockToken::new(Uuid::nil(), 19)));
    let nested = Bytes::from([&SCOPE.confine_command(b""), &wider[..]].concat());
    for payload in
        [expire_locks(vec![(uuid(120), 19)]), raise_level(FeatureLevel::SCOPES), wider, nested]
    {
        it.apply_in(SCOPE, &payload).unwrap_err();
    }
    assert_eq!(it.store.state_hash(), before);
}

#[test]
fn a_native_client_reaches_only_its_own_sessions_and_keys() {
    let mut it = store(true);
    let [own, other] = ["own", "other"].map(|hash| SCOPE.with_owner(TokenId::of(hash)));
    let key = IdempotencyKey { client: 5, serial: 1, fingerprint: 7 };
    let request = |session, command| Request { session, serial: 99, acknowledged: 0, command };
    it.apply(request(1, append("secret")).encode_keyed(key, b"x")).unwrap();
    let Ok(Answer::SessionOpened { session }) = it.apply_in(own, &open_session()) else { panic!() };
    let recall = |it: &Harness, scope: Scope<'_>, session| {
        [Query::RecallKey(key), Query::RecallSerial { session, serial: 99 }]
            .map(|query| Answer::decode(&it.store.query(&scope.confine_query(&query.encode()))))
    };
    assert_eq!(recall(&it, own, 1), [Ok(Answer::Unanswered), Ok(Answer::Unanswered)]);
    for (scope, session) in [(own, 1), (other, session)] {
        for payload in [request(session, append("app/a")).encode(b""), close_session(session)] {
            assert!(matches!(it.apply_in(scope, &payload), Err(Refusal::SessionExpired { .. })));
        }
    }
    let payload = request(session, append("app/a")).encode_keyed(key, b"!");
    let first = it.apply_in(own, &payload);
    it.restart_from_snapshot();
    assert_eq!(it.apply_in(own, &payload), first);
    assert_eq!(recall(&it, own, session), [first.clone(), first]);
    assert_eq!(it.cat("app/a").unwrap(), b"own!");
}

#[test]
fn the_envelope_and_the_numbers_of_an_owner_are_a_format() {
    let scope = Scope::new("a/\nb/").with_owner(TokenId::of("blake3:00"));
    let request = Request { session: 1, serial: 2, acknowledged: 2, command: delete("a/b") };
    let payload = Author::new(Via::Native, "app", None).attribute(request.encode(b""));
    let payload = timed(scope.confine_command(&payload), Timestamp::from_seconds(1));
    let written = format!("{}\n{:016x}\n", payload.escape_ascii(), scope.session(1));
    assert_eq!(written, include_str!("../../../../tests/golden/scoped-entry-level-5.txt"));
}

#[test]
fn a_long_list_of_roles_needs_the_level_of_scopes() {
    let roles = format!("read,prefix={}", "a".repeat(200));
    let token = Box::new(BearerToken { roles, ..BearerToken::default() });
    let mut it = Harness::new();
    it.run_as(Via::Http, "admin", Command::AddToken { token: token.clone() }).unwrap_err();
    it.apply(raise_level(FeatureLevel::SCOPES)).unwrap();
    it.run_as(Via::Http, "admin", Command::AddToken { token: token.clone() }).unwrap();
    it.restart_from_snapshot();
    assert_eq!(it.store.files.tokens.iter().next().unwrap().roles, token.roles);
}
