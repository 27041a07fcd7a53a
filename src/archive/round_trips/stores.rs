//! Runs the real S3 client against every combination of a store's misbehaviour and the requests
//! that it affects. Two rules must hold:
//!
//! 1. An archive that is reported as healthy can be restored.
//! 2. A message about an error of the store names that error, such as `AccessDenied`. It does not
//!    claim that an object is missing or corrupted.

use std::future::ready;

use http::{Method, Request, Response};
use jangada_client::internal::FailureKind;
use percent_encoding::percent_decode_str;

use super::*;
use crate::store::{RetryTimeouts, Retrying, simulated_s3};

/// The bucket's name, "orange", contains "range" on purpose. Code that detects a range error by
/// searching a message for that word would fail these tests.
const URL: &str = "s3://orange/archive?endpoint=http://store.invalid";

/// How a store responds to a request for a range that extends past the end of the object.
#[derive(Clone, Copy, Debug, Default)]
enum LongRange {
    /// It shortens the range to the object's size, as Amazon does.
    #[default]
    Shortens,
    SendsWholeObject,
    /// It sends the whole object for any range.
    IgnoresAllRanges,
    /// It sends the right bytes, but with the status 200.
    SaysOk,
    /// It responds with this HTTP status and S3 error code.
    Refuses(u16, &'static str),
    /// It sends the bytes that exist, but its `Content-Range` repeats the range of the request.
    RepeatsRange,
    PadsWithZeros,
    /// It closes the connection.
    BreaksOff,
}

/// How a store fails.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The store responds with this HTTP status and S3 error code.
    Error(u16, &'static str),
    /// A proxy sends this HTTP status, without an S3 error code.
    Status(u16),
    /// A proxy sends its login page, with the status 200.
    WebPage,
    /// The store responds with success, and does nothing.
    Ignores,
    /// The store flips a bit in each byte that it returns.
    Alters,
}

/// The requests that a fault affects.
#[derive(Clone, Copy, Debug)]
enum Target {
    All,
    Listings,
    /// The puts of the objects whose names have this prefix.
    Puts(&'static str),
    /// The reads of existing objects whose names have this prefix. This models an error such as a
    /// failed server-side decryption, which a read of a missing object does not trigger.
    Reads(&'static str),
}

#[derive(Clone, Copy, Debug, Default)]
struct Behaviour {
    long_range: LongRange,
    fault: Option<(Fault, Target)>,
}

/// An S3 store with one bucket.
struct S3Store {
    store: Arc<Store>,
    behaviour: Arc<Mutex<Behaviour>>,
}

type Exchanged = Result<Response<Bytes>, (FailureKind, String)>;

fn response(status: u16, body: impl Into<Bytes>) -> Response<Bytes> {
    let body = body.into();
    let builder = Response::builder().status(status).header("etag", "\"1\"");
    builder.header("content-length", body.len()).body(body).unwrap()
}

fn error(status: u16, code: &str) -> Response<Bytes> {
    let prolog = r#"<?xml version="1.0" encoding="UTF-8"?>"#;
    response(status, format!("{prolog}<Error><Code>{code}</Code><Message>No.</Message></Error>"))
}

fn listing(rows: &str) -> Response<Bytes> {
    let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
    response(200, format!(r#"<ListBucketResult xmlns="{namespace}">{rows}</ListBucketResult>"#))
}

impl S3Store {
    fn exchange(&self, request: &Request<Bytes>) -> Exchanged {
        let behaviour = *lock(&self.behaviour);
        let name = request.uri().path().strip_prefix("/orange/archive/");
        let fault = behaviour.fault.filter(|(_, target)| self.is_hit(*target, request, name));
        let serve = || match name {
            Some(name) => self.serve_object(request, name, behaviour.long_range),
            None => Ok(self.serve_listing(request)),
        };

        let mut response = match fault.map(|(fault, _)| fault) {
            None => serve()?,
            Some(Fault::Error(status, code)) => error(status, code),
            Some(Fault::Status(status)) => response(status, "no route"),
            Some(Fault::WebPage) => response(200, "<!DOCTYPE html><html>Please log in.</html>"),
            Some(Fault::Ignores) if name.is_none() => listing(""),
            Some(Fault::Ignores) => response(200, ""),
            Some(Fault::Alters) => serve()?.map(|body| body.iter().map(|it| it ^ 1).collect()),
        };
        if request.method() == Method::HEAD {
            response.body_mut().clear();
        }
        Ok(response)
    }

    /// Returns whether `request` belongs to `target`. `name` is the requested object, or `None` for
    /// a listing.
    fn is_hit(&self, target: Target, request: &Request<Bytes>, name: Option<&str>) -> bool {
        match (target, name) {
            (Target::All, _) | (Target::Listings, None) => true,
            (Target::Puts(prefix), Some(name)) => {
                request.method() == Method::PUT && name.starts_with(prefix)
            }
            (Target::Reads(prefix), Some(name)) => {
                request.method().is_safe()
                    && name.starts_with(prefix)
                    && self.store.bucket.objects().contains_key(name)
            }
            _ => false,
        }
    }

    fn serve_listing(&self, request: &Request<Bytes>) -> Response<Bytes> {
        let mut parameters = request.uri().query().unwrap().split('&');
        let prefix = parameters.find_map(|it| it.strip_prefix("prefix=")).unwrap();
        let prefix = percent_decode_str(prefix).decode_utf8_lossy();

        let mut rows = String::new();
        for (name, object) in &*self.store.bucket.objects() {
            let key = format!("archive/{name}");
            if key.starts_with(&*prefix) {
                rows += &format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    object.len()
                );
            }
        }
        listing(&rows)
    }

    fn serve_object(
        &self,
        request: &Request<Bytes>,
        name: &str,
        long_range: LongRange,
    ) -> Exchanged {
        let mut objects = self.store.bucket.objects();
        if request.method() == Method::PUT {
            objects.insert(name.to_owned(), request.body().clone());
            return Ok(response(200, ""));
        }
        if request.method() == Method::DELETE {
            objects.remove(name);
            return Ok(response(204, ""));
        }

        let Some(object) = objects.get(name).cloned() else { return Ok(error(404, "NoSuchKey")) };
        let Some(range) = request.headers().get("range") else { return Ok(response(200, object)) };
        let (first, last) = range.to_str().unwrap()["bytes=".len()..].split_once('-').unwrap();
        long_range.respond(&object, first.parse().unwrap(), last.parse().unwrap())
    }
}

impl LongRange {
    /// Responds to a request for the bytes from `first` up to and including `last`.
    fn respond(self, object: &Bytes, first: usize, last: usize) -> Exchanged {
        let size = object.len();
        let existing = object.slice(first.min(size)..size.min(last + 1));
        let partial = |status, last, body: Bytes| {
            let mut partial = response(status, body);
            let range = format!("bytes {first}-{last}/{size}");
            partial.headers_mut().insert("content-range", range.parse().unwrap());
            partial
        };

        Ok(match self {
            Self::IgnoresAllRanges => response(200, object.clone()),
            _ if last < size => partial(206, last, existing),
            Self::Shortens | Self::SaysOk if first >= size => error(416, "InvalidRange"),
            Self::Shortens => partial(206, size - 1, existing),
            Self::SaysOk => partial(200, size - 1, existing),
            Self::SendsWholeObject => response(200, object.clone()),
            Self::Refuses(status, code) => error(status, code),
            Self::RepeatsRange => partial(206, last, existing),
            Self::PadsWithZeros => {
                let mut padded = existing.to_vec();
                padded.resize(last + 1 - first, 0);
                partial(206, last, padded.into())
            }
            Self::BreaksOff => {
                return Err((FailureKind::MaybeApplied, "the connection was closed".to_owned()));
            }
        })
    }
}

impl Fault {
    /// Returns the text that every message about this fault must contain, or `None` if the fault is
    /// silent.
    fn name(self) -> Option<String> {
        match self {
            Self::Error(_, code) => Some(code.to_owned()),
            Self::Status(status) => Some(format!("HTTP status {status}")),
            Self::WebPage => Some("web page".to_owned()),
            Self::Ignores | Self::Alters => None,
        }
    }
}

/// A cluster whose archive is in an [`S3Store`].
struct Trial {
    cluster: Cluster,
    behaviour: Arc<Mutex<Behaviour>>,
}

/// Returns a new client, which knows nothing of the store yet.
fn client_of(store: &Arc<Store>, behaviour: &Arc<Mutex<Behaviour>>) -> Arc<dyn Bucket> {
    let s3 = S3Store { store: store.clone(), behaviour: behaviour.clone() };
    let client = simulated_s3(URL, Arc::new(move |it| Box::pin(ready(s3.exchange(&it)))));
    Arc::new(Retrying::new(client, Box::new(|| None), RetryTimeouts::of(Duration::from_secs(1))))
}

impl Trial {
    async fn start(long_range: LongRange) -> Self {
        let behaviour = Arc::new(Mutex::new(Behaviour { long_range, fault: None }));
        let cluster = Cluster::start_behind("all for 1d", |it, _| client_of(&it, &behaviour)).await;
        Self { cluster, behaviour }
    }

    fn reader(&self) -> Archive {
        Archive::new(
            client_of(&self.cluster.store, &self.behaviour),
            self.cluster.archive.key.clone(),
        )
    }

    /// Restores the last point with a new client. Returns an error message if anything is lost or
    /// fails.
    async fn restore(&self) -> Result<Contents, String> {
        let points = self.reader().points().await.map_err(|it| it.to_string())?;
        if let Some((_, fault)) = points.faults.first() {
            return Err(fault.clone());
        }

        let point = points.iter().next_back().ok_or("there is no point")?;
        let files = point.files("", &|_| {}).await.map_err(|it| it.to_string())?;
        if let Some(why) = files.loss.as_ref().or(files.lost.values().next()) {
            return Err(why.clone());
        }

        let mut contents = Contents::new();
        for file in &files.files {
            let pieces = files.chunks.stream(&file.extents).try_concat().await;
            let content = pieces.map_err(|it| it.to_string())?.concat();
            contents.insert(file.details.info.name.to_string(), content.into());
        }
        Ok(contents)
    }

    /// Verifies all points with a new client.
    async fn verify(&self) -> Result<Verdict, Error> {
        let reader = self.reader();
        let points = reader.points().await?;
        reader.verify(&Vec::from_iter(points.iter()), &|_, _| {}).await
    }

    /// Checks the two rules at the top of this file for one fault. If `has_point` is set, the
    /// archive gets a restore point before the fault begins.
    async fn run(fault: Fault, target: Target, has_point: bool) {
        let case = format!("{fault:?} for {target:?}, with a point before: {has_point}");
        // Asserts that a message names the fault, and does not blame anything else.
        let assert_is_named = |message: &str| {
            let Some(name) = fault.name() else { return };
            assert!(message.contains(&name), "{case}: {message}");
            for word in
                ["missing", "empty", "emptied", "corrupt", "another key", "disappeared", "copy of"]
            {
                assert!(!message.contains(word), "{case}: {message}");
            }
        };

        let mut trial = Self::start(LongRange::Shortens).await;
        if has_point {
            trial.cluster.put("first", 100).await;
            trial.cluster.point().await;
        }
        lock(&trial.behaviour).fault = Some((fault, target));
        trial.cluster.put("second", 17_000).await;

        // Get the archiver's status twice: after it has run on its own schedule, and after a run
        // on request, which checks more thoroughly.
        sleep(INTERVAL * 6).await;
        let scheduled = trial.cluster.progress.status().unwrap();
        let requested = trial.cluster.round().await;
        for message in scheduled.error.iter().chain(&scheduled.warning) {
            assert_is_named(message);
        }
        for message in requested.error.iter().chain(&requested.warning) {
            assert_is_named(message);
        }

        // If the archiver reports no error, a restore must succeed.
        let restored = trial.restore().await;
        if requested.error.is_none() {
            assert!(restored == Ok(trial.cluster.files.clone()), "{case}: {:?}", restored.err());
        } else if let Err(why) = restored
            && has_point
        {
            assert_is_named(&why);
        }

        // The scheduled runs must notice every fault that the requested run notices. The exception
        // is an empty listing: the archiver tests listings only at the start, on request, and
        // hourly.
        let is_seen_at_once = !matches!((fault, target), (Fault::Ignores, Target::Listings));
        assert!(
            !is_seen_at_once || scheduled.error.is_some() == requested.error.is_some(),
            "{case}"
        );

        // Verification and the check at a server's start must name the fault, too.
        match trial.verify().await {
            Err(error) => assert_is_named(&error.to_string()),
            Ok(verdict) if fault.name().is_some() && !verdict.faults.is_empty() => {
                assert!(verdict.has_only_store_errors(), "{case}: {verdict:?}");
                for fault in &verdict.faults {
                    assert_is_named(fault);
                }
            }
            Ok(_) => {}
        }
        if let Err(error) = trial.reader().check_within(Duration::from_secs(2), Uuid::nil()).await {
            assert_is_named(&error.to_string());
        }

        // The archive recovers together with its store.
        lock(&trial.behaviour).fault = None;
        let status = trial.cluster.round().await;
        assert_eq!(status.error, None, "{case}");
        assert!(trial.restore().await == Ok(trial.cluster.files.clone()), "{case}");
    }
}

const TARGETS: [Target; 9] = [
    Target::All,
    Target::Listings,
    Target::Puts(""),
    Target::Puts("packs/"),
    Target::Puts("catalogues/"),
    Target::Reads(""),
    Target::Reads("packs/"),
    Target::Reads("catalogues/"),
    Target::Reads("format"),
];

/// Runs a trial for every combination of a fault and a target, with and without an earlier point.
fn sweep(faults: &[Fault], targets: &[Target]) {
    for &fault in faults {
        for &target in targets {
            for has_point in [false, true] {
                in_virtual_time(Trial::run(fault, target, has_point));
            }
        }
    }
}

#[test]
fn refusals_are_reported_under_their_names() {
    let refusals = [
        Fault::Error(403, "AccessDenied"),
        Fault::Error(403, "InvalidObjectState"),
        Fault::Error(400, "KMS.DisabledException"),
        Fault::Error(416, "InvalidRange"),
    ];
    sweep(&refusals, &TARGETS);
}

#[test]
fn outages_are_reported_under_their_names() {
    let outages = [
        Fault::Error(500, "InternalError"),
        Fault::Error(503, "SlowDown"),
        Fault::Error(200, "InternalError"),
    ];
    sweep(&outages, &TARGETS);
}

#[test]
fn the_responses_of_a_proxy_are_not_taken_for_objects() {
    sweep(&[Fault::Status(404), Fault::Status(502), Fault::WebPage], &TARGETS);
}

#[test]
fn a_store_that_fails_silently_does_not_look_healthy() {
    let puts = ["", "packs/", "catalogues/"].map(Target::Puts);
    sweep(&[Fault::Ignores], &puts);
    sweep(&[Fault::Ignores], &[Target::Listings]);
    sweep(&[Fault::Alters], &["", "packs/", "catalogues/"].map(Target::Reads));
}

#[test]
fn the_check_at_the_start_reads_what_it_has_written() {
    in_virtual_time(async {
        let trial = Trial::start(LongRange::Shortens).await;
        trial.cluster.archiver.abort();
        for fault in [
            (Fault::Error(403, "AccessDenied"), Target::Reads("")),
            (Fault::Alters, Target::Reads("")),
            (Fault::Ignores, Target::Puts("")),
        ] {
            trial.cluster.store.bucket.objects().clear();
            lock(&trial.behaviour).fault = Some(fault);
            // Check twice. On an empty bucket, the check tests the store with the object `format`.
            // Once that object exists, the check uses a separate test object.
            for _ in 0..2 {
                assert!(trial.reader().check(Uuid::nil()).await.is_err(), "{fault:?}");
            }
        }
    });
}

#[test]
fn a_store_that_spoils_all_packs_is_not_sent_them_again_and_again() {
    for fault in [Fault::Alters, Fault::Error(403, "AccessDenied")] {
        in_virtual_time(async move {
            let mut trial = Trial::start(LongRange::Shortens).await;
            lock(&trial.behaviour).fault = Some((fault, Target::Reads("packs/")));
            trial.cluster.put("file", 100).await;
            sleep(INTERVAL * 50).await;

            assert!(trial.cluster.progress.status().unwrap().error.is_some());
            let packs = trial.cluster.objects().into_keys().filter(|it| it.starts_with("packs/"));
            assert!(packs.count() <= 2, "{fault:?}");
        });
    }
}

#[test]
fn nothing_depends_on_how_a_store_treats_a_range_that_is_too_long() {
    for long_range in [
        LongRange::Shortens,
        LongRange::SendsWholeObject,
        LongRange::IgnoresAllRanges,
        LongRange::SaysOk,
        LongRange::Refuses(416, "InvalidRange"),
        LongRange::Refuses(400, "InvalidArgument"),
        LongRange::Refuses(500, "InternalError"),
        LongRange::RepeatsRange,
        LongRange::PadsWithZeros,
        LongRange::BreaksOff,
    ] {
        in_virtual_time(async move {
            let mut trial = Trial::start(long_range).await;
            for size in [10, 40_000] {
                trial.cluster.put(&size.to_string(), size).await;
                assert_eq!(trial.cluster.round().await.error, None, "{long_range:?}");
                assert!(trial.restore().await == Ok(trial.cluster.files.clone()), "{long_range:?}");
            }
            let verdict = trial.verify().await.unwrap();
            assert!(verdict.faults.is_empty() && verdict.warnings.is_empty(), "{verdict:?}");

            // In a truncated pack, the ranges of chunks also extend past the end of the object.
            let pack = trial.cluster.points().await.pop().unwrap().packs().pop().unwrap();
            let intact = trial.cluster.objects()[&pack].clone();
            for length in [0, 30, intact.len() - 1] {
                trial.cluster.store.bucket.objects().insert(pack.clone(), intact.slice(..length));
                let faults = Vec::from_iter(trial.verify().await.unwrap().faults);
                let expected = format!("the object {pack} is corrupted or has been altered");
                assert_eq!(faults, [expected], "{long_range:?}, {length}");
            }
            assert_eq!(trial.cluster.round().await.error, None, "{long_range:?}");
            assert!(trial.restore().await == Ok(trial.cluster.files.clone()), "{long_range:?}");
        });
    }
}
