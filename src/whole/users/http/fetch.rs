//! Lets a simulated user read a file with a raw `GET` or `HEAD`, with ranges and preconditions. The
//! response is compared with a model of what RFC 9110 and the manual prescribe.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use http::Response;
use jangada_client::internal::api::Version;
use jangada_client::internal::api::attributes::format_time;
use jangada_files::Timestamp;
use serde_json::to_string;

use super::User;
use super::change::{Condition, hash};
use super::curl::{Curl, date, etag};
use super::reads::View;
use crate::history::{File, State};
use crate::violation::Check;

/// The response headers that are compared with the model, by the prefixes of their names.
const COMPARED: [&str; 8] = [
    "etag",
    "content-length",
    "content-range",
    "content-type",
    "x-jangada-hash",
    "x-jangada-body-hash",
    "x-jangada-meta-",
    "x-jangada-mod",
];

/// The parameters of one read request.
struct Fetch {
    name: String,
    /// The consistency of the read, and the log index at which it reads, if any.
    view: View,
    is_head: bool,
    /// Whether the request asks for the file's metadata (`/stat`) instead of its content.
    is_stat: bool,
    condition: Condition,
    /// The value of `If-Modified-Since`, in Unix time.
    modified_since: Option<i64>,
    range: Option<ByteRange>,
    /// The value of `If-Range`: `range` applies only if the file has this version.
    if_range: Option<Version>,
    /// Whether the request asks for the hash of the response's body, with `Prefer: hash`.
    wants_hash: bool,
}

/// The value of a `Range` header.
#[derive(Clone, Copy)]
enum ByteRange {
    /// From this offset to the end.
    From(u64),
    /// From the first offset to the second, inclusive.
    Between(u64, u64),
    /// This many bytes at the end.
    Last(u64),
    /// Several ranges. HTTP allows a server to ignore such a header, and jangada does.
    Several,
}

/// The parts of a response that are compared with the model.
#[derive(PartialEq, Debug)]
struct Page {
    status: u16,
    headers: BTreeMap<String, String>,
    body_hash: String,
}

impl User<'_> {
    /// Sends a random read. Checks that the response equals the model's response for one of the
    /// states of the store that the read may see.
    pub(super) async fn fetch(&mut self) -> Check {
        let fetch = self.random_fetch();
        let curl = self.with_condition(fetch.request(), fetch.condition);
        let call = self.begin(&curl);
        let outcome =
            self.send(&curl).await?.map(|response| (Page::of(&response), index_of(&response)));

        // The closure gets each state that the read may see, and must accept at least one. `answer`
        // is the response, or the error code of a refusal.
        self.account_for_read(call, fetch.view, &outcome, |state, answer| match answer {
            Ok((page, index)) => {
                // Unless the request names a log index, the state must be the one at the index that
                // the response reports.
                let has_right_index = fetch.view.at.is_some() || self.is_state_at(state, *index);
                has_right_index && fetch.response_in(state).as_ref() == Ok(page)
            }
            Err(found) => fetch.response_in(state).is_err_and(|(status, code)| {
                // The response to a `HEAD` has no body, and so no error code.
                found == code || (fetch.is_head && found == format!("http_{status}"))
            }),
        })
    }

    /// Returns whether `state` is the state of the store at `index`, the log index that a response
    /// reports. Returns `false` if the response has reported none.
    ///
    /// `state.index` may be below `index`, because an entry that changes nothing makes no new
    /// state.
    pub(super) fn is_state_at(&self, state: &State, index: Option<u64>) -> bool {
        index.is_some_and(|index| self.cluster.history.state_at(index).index == state.index)
    }

    fn random_fetch(&mut self) -> Fetch {
        let name = self.random_used_name();
        let offset = self.random_offset(&name);
        let length = self.random_offset(&name);
        Fetch {
            view: self.random_view(),
            is_head: self.rng.chance(0.15),
            is_stat: self.rng.chance(0.2),
            condition: self.random_condition(&name, true),
            modified_since: self.rng.chance(0.1).then(|| self.random_second()),
            range: match self.rng.below(12) {
                0 | 1 => Some(ByteRange::From(offset)),
                2 | 3 => Some(ByteRange::Between(offset, offset + length)),
                4 | 5 => Some(ByteRange::Last(length)),
                6 => Some(ByteRange::Several),
                _ => None,
            },
            if_range: self.rng.chance(0.2).then(|| self.random_version(&name)),
            wants_hash: self.rng.chance(0.3),
            name,
        }
    }
}

impl Fetch {
    /// Builds the request, except for the header of `condition`, which the caller adds.
    fn request(&self) -> Curl {
        let method = if self.is_head { "HEAD" } else { "GET" };
        let curl = Curl::file(method, &self.name, if self.is_stat { "/stat" } else { "" });
        let range = self.range.map(|range| match range {
            ByteRange::From(first) => format!("bytes={first}-"),
            ByteRange::Between(first, last) => format!("bytes={first}-{last}"),
            ByteRange::Last(length) => format!("bytes=-{length}"),
            ByteRange::Several => "bytes=0-0,2-3".to_owned(),
        });
        let headers = [
            ("range", range),
            ("if-range", self.if_range.map(etag)),
            ("if-modified-since", self.modified_since.map(|it| date(it).to_owned())),
            ("prefer", self.wants_hash.then(|| "hash".to_owned())),
        ];

        let mut curl = self.view.add_to(curl);
        for (name, value) in headers {
            if let Some(value) = value {
                curl = curl.header(name, value);
            }
        }
        curl
    }

    /// Returns the response that a server must send if the store is in `state`. For a refusal,
    /// returns its HTTP status and its error code.
    fn response_in(&self, state: &State) -> Result<Page, (u16, &'static str)> {
        let file = state.file(&self.name).ok_or((404, "no_such_file"))?;
        let mut page = Page { status: 200, headers: BTreeMap::new(), body_hash: hash(b"") };
        page.set("etag", Some(etag(file.version())));
        if self.is_not_modified(file)? {
            return Ok(Page { status: 304, ..page });
        }

        // The body is the file's metadata as JSON, or else its content or the requested range.
        let details = self.view.details_of(&self.name, file);
        page.set("x-jangada-hash", details.file.hash.as_ref());
        let mut body = file.content.clone();
        if self.is_stat {
            body = (to_string(&details).expect("invariant: metadata serializes") + "\n").into();
            page.set("content-type", Some("application/json"));
        } else {
            if let Some(Range { start, end }) = self.range_of(file)? {
                page.status = 206;
                body = body.slice(start as usize..end as usize);
                let range = format!("bytes {start}-{}/{}", end - 1, file.size());
                page.set("content-range", Some(range));
            }
            page.set_attributes(file);
            page.set(
                "x-jangada-body-hash",
                (self.wants_hash && !self.is_head).then(|| hash(&body)),
            );
        }

        // The response to a `HEAD` has the same length header, but an empty body.
        page.set("content-length", Some(body.len()));
        Ok(if self.is_head { page } else { Page { body_hash: hash(&body), ..page } })
    }

    /// Evaluates the preconditions in the order of RFC 9110, section 13.2.2. Returns whether the
    /// response is 304 Not Modified, or the refusal if a precondition fails.
    fn is_not_modified(&self, file: &File) -> Result<bool, (u16, &'static str)> {
        let holds = self.condition.holds(Some(file));
        // An HTTP date cannot express a time before 1970.
        let modified = file.attributes.modified.map(Timestamp::seconds).filter(|it| *it >= 0);
        match self.condition {
            // These two are sent as `If-None-Match`, which overrides `If-Modified-Since`.
            Condition::Absent | Condition::IsNot(_) => Ok(!holds),
            _ if holds => match (modified, self.modified_since) {
                (Some(modified), Some(since)) => Ok(modified <= since),
                _ => Ok(false),
            },
            _ => Err((412, "precondition_failed")),
        }
    }

    /// Returns the byte range of a partial response (RFC 9110, section 14.1.2), or `None` for the
    /// whole content.
    fn range_of(&self, file: &File) -> Result<Option<Range<u64>>, (u16, &'static str)> {
        let applies = !self.is_head && self.if_range.is_none_or(|it| it == file.version());
        let requested = if applies { self.range } else { None };
        let size = file.size();
        let range = match requested {
            None | Some(ByteRange::Several) => return Ok(None),
            // For an empty file, a request for the last bytes gets the whole, empty content.
            Some(ByteRange::Last(1..)) if size == 0 => return Ok(None),
            Some(ByteRange::Last(length)) => size.saturating_sub(length)..size,
            Some(ByteRange::From(first)) => first..size,
            Some(ByteRange::Between(first, last)) => first..size.min(last + 1),
        };
        if range.is_empty() { Err((416, "range_not_satisfiable")) } else { Ok(Some(range)) }
    }
}

impl Page {
    /// Extracts the compared parts from a real response.
    fn of(response: &Response<Bytes>) -> Self {
        let status = response.status().as_u16();
        let mut page = Self { status, headers: BTreeMap::new(), body_hash: hash(response.body()) };
        for (name, value) in response.headers() {
            if COMPARED.iter().any(|prefix| name.as_str().starts_with(prefix)) {
                page.set(name.as_str(), Some(String::from_utf8_lossy(value.as_bytes())));
            }
        }
        page
    }

    /// Sets a header, unless `value` is `None`.
    fn set(&mut self, name: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.headers.insert(name.to_owned(), value.to_string().trim().to_owned());
        }
    }

    /// Sets the headers in which a server sends the attributes of a file.
    fn set_attributes(&mut self, File { attributes, .. }: &File) {
        // The server never sends a multipart type, because a browser could be tricked into running
        // the parts.
        let media_type = attributes.content_type.as_deref().filter(|it| !it.contains("multipart/"));
        self.set("content-type", media_type.or(Some("application/octet-stream")));
        self.set("x-jangada-modified", attributes.modified.map(format_time));
        self.set("x-jangada-mode", attributes.mode.map(|mode| format!("{mode:04o}")));

        // Metadata values are percent-encoded: `%`, control characters and non-ASCII bytes.
        let escape = |byte: u8| match byte {
            b'%' | ..b' ' | 0x7f.. => format!("%{byte:02X}"),
            _ => char::from(byte).to_string(),
        };
        for (name, value) in &attributes.metadata {
            let escaped: String = value.bytes().map(escape).collect();
            self.set(&format!("x-jangada-meta-{name}"), Some(escaped));
        }
    }
}

/// Returns the log index of the state that a response says it reflects.
fn index_of(response: &Response<Bytes>) -> Option<u64> {
    response.headers().get("x-jangada-index")?.to_str().ok()?.parse().ok()
}
