//! Shows the restore points of an archive to the page of `jangada browse`, and restores from them.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use actix_web::HttpResponse;
use actix_web::body::BodySize;
use actix_web::http::Method;
use bytes::Bytes;
use futures_util::StreamExt;
use jangada_archive::internal::{Archive, Files, Points};
use jangada_client::internal::api::attributes::format_time;
use jangada_client::internal::prelude::*;
use jangada_client::internal::{Expired, RestoreOptions};
use jangada_client::{Client, Error};
use jangada_files::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use super::streams::{Pieces, attachment, parse};

/// How long the list of restore points is cached. The page polls every two seconds, but each
/// request to an object store may cost money.
const POINTS_LIFETIME: Duration = Duration::from_secs(10);
/// The number of entries in one page of a listing.
const PAGE_SIZE: usize = 100;

/// An archive, with caches of what was last read from it.
pub(super) struct Past {
    archive: Archive,
    /// The list of restore points, and when it was read.
    points: Mutex<Option<(Instant, Arc<Points>)>>,
    /// The ID and the files of the restore point that was opened last. Only one is kept in memory.
    open: Mutex<Option<(String, Arc<Files>)>>,
}

/// The query parameters of the archive routes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameters {
    /// The ID of a restore point.
    point: String,
    /// A file, or a folder with a trailing slash. The empty name stands for all files.
    name: String,
    /// The last entry on the previous page of a listing.
    after: String,
    /// Whether a restore may replace files that have changed in the cluster.
    replace: bool,
}

impl Past {
    pub(super) fn new(archive: Archive) -> Self {
        Self { archive, points: Mutex::default(), open: Mutex::default() }
    }

    /// Handles a request whose path is `archive/` followed by `route`.
    pub(super) async fn respond(
        &self,
        client: &Client,
        method: &Method,
        route: &str,
        query: &str,
    ) -> Result<HttpResponse, Error> {
        let Parameters { point, name, after, replace } = parse(query)?;
        match (method, route) {
            (&Method::GET, "points") => {
                let points = self.points().await?;
                // Omit the restore points of custom state machines, which have no files.
                let of_files = points.iter().filter(|it| it.machine().is_none());
                Ok(HttpResponse::Ok().json(Vec::from_iter(of_files.map(|it| &it.summary))))
            }
            (&Method::GET, "files") => {
                Ok(HttpResponse::Ok().json(listing(&*self.files(point).await?, &name, &after)))
            }
            (&Method::GET, "content") => content(&*self.files(point).await?, &name),
            (&Method::POST, "restore") => {
                let is_folder = name.is_empty() || name.ends_with('/');
                let is_selected = |it: &str| it == name || (is_folder && it.starts_with(&name));
                let files = self.files(point).await?.only(&is_selected);
                Ok(restore(client.clone(), files, replace))
            }
            _ => Err(Error::InvalidRequest("the archive API has no such route".to_owned())),
        }
    }

    /// Returns the restore points, from the cache if it is fresh.
    async fn points(&self) -> Result<Arc<Points>, Error> {
        let mut cache = self.points.lock().await;
        if let Some((read_at, points)) = &*cache
            && read_at.elapsed() < POINTS_LIFETIME
        {
            return Ok(points.clone());
        }
        let points = Arc::new(self.archive.points().await?);
        *cache = Some((Instant::now(), points.clone()));
        Ok(points)
    }

    /// Returns the files of a restore point, from the cache if it is the one that was opened last.
    async fn files(&self, id: String) -> Result<Arc<Files>, Error> {
        let mut open = self.open.lock().await;
        // Free the files of another restore point before loading these.
        open.take_if(|(cached_id, _)| *cached_id != id);
        if let Some((_, files)) = &*open {
            return Ok(files.clone());
        }
        let points = self.archive.points().await?;
        let point = points.named(&id).ok_or_else(|| {
            Error::InvalidRequest(format!(
                "the restore point `{id}` is not in the archive, and may have been pruned: choose \
                 another one"
            ))
        })?;
        // The empty name selects all files, and the closure ignores the progress.
        let files = Arc::new(point.files("", &|_| {}).await?);
        *open = Some((id, files.clone()));
        Ok(files)
    }
}

/// Returns one page of the files and folders that are directly in `folder`. The page begins behind
/// the entry named `after`.
fn listing(Files { files, lost, loss, .. }: &Files, folder: &str, after: &str) -> Value {
    // If the archive is corrupted, warn about it. `lost` has the lost files whose names are known,
    // each with the reason. `loss` is a message about any other loss in the restore point, such as
    // files whose names are unknown. Prefer that message, and otherwise describe the `lost` files
    // in this folder.
    let mut lost = lost.iter().filter(|(name, _)| name.starts_with(folder));
    let loss = loss.clone().or_else(|| {
        let (name, why) = lost.next()?;
        Some(format!("`{name}` and {} other files in this folder are lost: {why}", lost.count()))
    });

    // The files are sorted by name. The first page starts at the first name in `folder`, and a
    // later page behind `after`. The files in a subfolder are adjacent, and become one entry.
    let start = files.partition_point(|it| it.details.info.name.as_str() <= folder.max(after));
    let mut rest = &files[start..];
    let mut entries: Vec<Value> = Vec::new();
    while let Some(first) = rest.first().map(|it| &it.details)
        && let Some(relative_name) = first.info.name.as_str().strip_prefix(folder)
    {
        if entries.len() == PAGE_SIZE {
            let last_name = &entries[PAGE_SIZE - 1]["name"];
            return json!({ "entries": entries, "next": last_name, "loss": loss });
        }

        let first_component = relative_name.split_inclusive('/').next().unwrap_or_default();
        let name = format!("{folder}{first_component}");
        let is_folder = name.ends_with('/');
        let count = if is_folder {
            rest.partition_point(|it| it.details.info.name.as_str().starts_with(&name))
        } else {
            1
        };
        let size: u64 = rest[..count].iter().map(|it| it.details.info.size).sum();
        let modified = first.attributes.modified.filter(|_| !is_folder).map(format_time);
        let mode = first.attributes.metadata.get("mode").filter(|_| !is_folder);
        let entry = json!({ "name": name, "size": size, "modified": modified, "mode": mode });
        // If the previous page ended with the subfolder `a/`, then `a/x` sorts behind `after`, and
        // yields the entry `a/` again. Skip that duplicate.
        if name != after {
            entries.push(entry);
        }
        rest = &rest[count..];
    }

    json!({ "entries": entries, "loss": loss })
}

/// Streams a file of a restore point as a download.
fn content(files: &Files, name: &str) -> Result<HttpResponse, Error> {
    let file = files.named(name).ok_or_else(|| {
        Error::InvalidRequest(
            "the restore point has no such file: try another restore point".to_owned(),
        )
    })?;
    let (sender, pieces) = mpsc::channel(1);
    let chunks = files.chunks.clone();
    let extents = file.extents.clone();
    actix_rt::spawn(async move {
        let mut stream = chunks.stream(&extents);
        while let Some(batch) = stream.next().await {
            let piece = batch.map(|it| it.concat().into());
            if sender.send(piece).await.is_err() {
                break;
            }
        }
    });
    Ok(attachment(name, "", Pieces(BodySize::Sized(file.details.info.size), pieces)))
}

/// Restores files into the cluster. The response is a stream of JSON lines: the progress, and then
/// the report. The restore stops if the page disconnects.
fn restore(client: Client, files: Files, replace: bool) -> HttpResponse {
    let (sender, pieces) = mpsc::channel(1);
    actix_rt::spawn(async move {
        let line = |value: Value| Ok(Bytes::from(format!("{value}\n")));
        // Skip a progress line if the page has not read the previous one yet.
        let progress =
            |done, total| drop(sender.try_send(line(json!({ "done": done, "total": total }))));
        let loss = files.loss.clone();
        let work = async {
            let source = files.into_backup(Arc::new(|_| {})).await?;
            // Refuse the restore if a bucket's lifecycle rules would delete restored files at once.
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
            let expiry = Some((Timestamp::from_seconds(now), Expired::Refuse));
            let options = RestoreOptions { replace, expiry, ..RestoreOptions::default() };
            let plan = client.plan_restore(&source, options).await?;
            Ok::<_, Error>(client.carry_out(plan, progress).await?.0)
        };

        let mut last_line = tokio::select! {
            biased;
            () = sender.closed() => return,
            done = work => match done {
                Ok(report) => json!(report),
                Err(error) => json!({ "error": error.to_string() }),
            },
        };
        // Add the message about what corruption has destroyed in the restore point, if anything.
        last_line["loss"] = loss.into();
        drop(sender.send(line(last_line)).await);
    });
    HttpResponse::Ok().content_type("application/jsonl").body(Pieces(BodySize::Stream, pieces))
}
