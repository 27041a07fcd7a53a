//! Lets a simulated S3 user page through the four listings of a bucket. Each page must match the
//! model's page for a single state of the store.

use std::collections::BTreeMap;

use http::Method;
use jangada_s3::internal::signer::{encode, xml_date};
use percent_encoding::percent_decode_str;
use uuid::Uuid;

use super::User;
use super::object::{etag, modified, random_bucket, record};
use super::operation::Operation;
use super::reply::{Expected, Reply};
use crate::history::State;
use crate::users::names;
use crate::violation::Check;

const MAX_PAGES: usize = 5;
/// The reply field that lists the common prefixes, which S3 shows in place of folders.
const FOLDERS: &str = "CommonPrefixes/Prefix";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// `ListObjects`.
    Version1,
    /// `ListObjectsV2`.
    Version2,
    /// `ListObjectVersions`.
    Versions,
    /// `ListMultipartUploads`.
    Uploads,
}

/// A request for one page.
#[derive(Clone)]
struct Page {
    kind: Kind,
    bucket: &'static str,
    prefix: &'static str,
    delimiter: &'static str,
    limit: usize,
    /// Whether the request asks for URL-encoded keys.
    is_encoded: bool,
    /// The position after which the page begins: the last listed key, and its upload ID. The ID
    /// orders several uploads with the same key. An item that is not an upload has the ID
    /// `Uuid::max()`, so that the next page begins with a later key.
    after: (String, Uuid),
    /// The names and values of the query parameters that convey `after` to the server. From the
    /// second page on, the values come from the server's previous reply.
    markers: Vec<(&'static str, String)>,
}

impl User<'_> {
    /// Requests up to `MAX_PAGES` pages of a random listing, and checks each page.
    pub(super) async fn list(&mut self) -> Check {
        let rng = &mut *self.rng;
        let kind = *rng.pick(&[Kind::Version1, Kind::Version2, Kind::Versions, Kind::Uploads]);
        let start = if rng.chance(0.2) { names::key(rng) } else { String::new() };
        // The query parameter that makes the first page begin after the key `start`.
        let parameter = if kind == Kind::Version2 { "start-after" } else { kind.marker().0 };
        let mut page = Page {
            kind,
            bucket: random_bucket(rng),
            prefix: rng.pick::<&str>(&["", "", "", "a", "dir", "dir/", "ação/"]),
            delimiter: rng.pick::<&str>(&["", "", "/", "/", "ir", "+"]),
            limit: *rng.pick(&[1, 2, 3, 1000]),
            is_encoded: rng.chance(0.5),
            markers: vec![(parameter, start.clone())],
            after: (start, Uuid::max()),
        };
        for _ in 0..MAX_PAGES {
            match self.call(page.clone().operation()).await? {
                Some(reply) if reply.last("IsTruncated") == "true" => page.advance(&reply),
                _ => break,
            }
        }
        Ok(())
    }
}

impl Kind {
    /// Returns the query parameter that continues a listing, and the reply field that has its
    /// value.
    fn marker(self) -> (&'static str, &'static str) {
        match self {
            Self::Version1 => ("marker", "NextMarker"),
            Self::Version2 => ("continuation-token", "NextContinuationToken"),
            Self::Versions | Self::Uploads => ("key-marker", "NextKeyMarker"),
        }
    }

    /// Returns the XML path of the field `name` of the listed items, such as `Contents/Key`.
    fn field(self, name: &str) -> String {
        match self {
            Self::Version1 | Self::Version2 => format!("Contents/{name}"),
            Self::Versions => format!("Version/{name}"),
            Self::Uploads => format!("Upload/{name}"),
        }
    }
}

impl Page {
    /// Returns the request for this page, together with its expected reply.
    fn operation(self) -> Operation {
        let mut list = Operation::within(self.bucket, Method::GET, self.bucket);
        let request = list.request.parameter("prefix", self.prefix);
        request.parameter("delimiter", self.delimiter);
        match self.kind {
            Kind::Version1 => request.parameter("max-keys", self.limit),
            Kind::Version2 => request.parameter("list-type", 2).parameter("max-keys", self.limit),
            Kind::Versions => request.parameter("versions", "").parameter("max-keys", self.limit),
            Kind::Uploads => request.parameter("uploads", "").parameter("max-uploads", self.limit),
        };
        if self.is_encoded {
            request.parameter("encoding-type", "url");
        }
        for (name, value) in self.markers.iter().filter(|(_, value)| !value.is_empty()) {
            request.parameter(name, value);
        }
        list.answers(move |state| Some(self.expected(state)))
    }

    /// Returns the items after `self.after`, by key and upload ID. The value is the file's full
    /// name, or `None` for a common prefix.
    fn remaining<'a>(&self, state: &'a State) -> BTreeMap<(&'a str, Uuid), Option<&'a str>> {
        let all: Vec<_> = match self.kind {
            Kind::Uploads => {
                state.uploads.iter().map(|(id, it)| (&it.upload.upload.name, *id)).collect()
            }
            _ => state.files.keys().map(|name| (name, Uuid::max())).collect(),
        };

        // Keep the keys that have the prefix. If the delimiter follows the prefix, cut the key
        // after it: with the delimiter `/`, both `dir/a` and `dir/b` become the common prefix
        // `dir/`.
        let listed = all.into_iter().filter_map(|(name, id)| {
            // `record` returns `BUCKET/`, so this also drops the files of other buckets.
            let key = name.strip_prefix(&record(self.bucket))?;
            Some(match key.strip_prefix(self.prefix)?.split_once(self.delimiter) {
                Some((_, rest)) if !self.delimiter.is_empty() => {
                    ((key.strip_suffix(rest)?, Uuid::max()), None)
                }
                _ => ((key, id), Some(name.as_str())),
            })
        });
        listed.filter(|(position, _)| *position > (&self.after.0, self.after.1)).collect()
    }

    /// Returns the reply that a server must send for this page in `state`.
    fn expected(&self, state: &State) -> Expected {
        let remaining = self.remaining(state);
        let (items, folders): (Vec<_>, Vec<_>) =
            remaining.iter().take(self.limit).partition(|(_, name)| name.is_some());
        let key_in_reply = |key: &str| if self.is_encoded { encode(key) } else { key.to_owned() };
        let field = |name| self.kind.field(name);
        let expected = Expected::status(200)
            .with("IsTruncated", remaining.len() > self.limit)
            .with_all(FOLDERS, folders.iter().map(|((key, _), _)| key_in_reply(key)))
            .with_all(&field("Key"), items.iter().map(|((key, _), _)| key_in_reply(key)));

        if self.kind == Kind::Uploads {
            let ids = items.iter().map(|((_, id), _)| id.simple());
            return expected.with_all(&field("UploadId"), ids);
        }
        let files = || items.iter().filter_map(|(_, name)| state.file((**name)?));
        expected
            .with_all(&field("ETag"), files().map(etag))
            .with_all(&field("Size"), files().map(|it| it.content.len()))
            .with_all(&field("LastModified"), files().map(modified).map(xml_date))
    }

    /// Moves on to the page after `reply`, using the markers in that reply.
    fn advance(&mut self, reply: &Reply) {
        let decoded = |field: &str| {
            if self.is_encoded {
                percent_decode_str(reply.last(field)).decode_utf8_lossy().into_owned()
            } else {
                reply.last(field).to_owned()
            }
        };

        // The page ends with its last item or its last common prefix, whichever sorts later.
        let id = reply.last("Upload/UploadId").parse().unwrap_or(Uuid::max());
        let last_item = (decoded(&self.kind.field("Key")), id);
        let last_folder = (decoded(FOLDERS), Uuid::max());
        self.after = last_item.max(last_folder);

        let markers = [
            self.kind.marker(),
            ("upload-id-marker", "NextUploadIdMarker"),
            ("version-id-marker", "NextVersionIdMarker"),
        ];
        self.markers = markers.map(|(parameter, field)| (parameter, decoded(field))).into();
    }
}
