//! Parses the settings that begin with `archive`, and reads the files that they name.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use easy_ext::ext;
use jangada_archive::internal::{Archive, Credentials, Key, Location, Plan, Retention};
use jangada_text::{duration, trim};

use super::values::{is_word, path};
use super::{ConfigError, ConfigErrorExt, Layers, read_text};
use crate::environment::Environment;

pub(super) const DEFAULT_KEEP: &str = "all for 1d, 1h for 7d, 1d for 90d";
const DAY: Duration = Duration::from_secs(86_400);
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Each point rewrites the list of all.
const MAX_POINTS: u64 = 100_000;
const MAX_FILE_BYTES: u64 = 16 << 10;

/// The settings of the archive.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct ArchiveSettings {
    /// Where it is, as in `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The file with its key. It is the same on all servers.
    pub key: PathBuf,
    /// The file with the credentials, if that is not `archive-credentials` beside the key.
    pub credentials: Option<PathBuf>,
    /// The time between two points. The default is a minute.
    pub interval: Duration,
    /// Which points are kept, as in `all for 1d, 1h for 7d`.
    pub keep: String,
    /// How long a retired point stays readable. The default is a day.
    pub grace: Duration,
}

/// An archive whose store has not been contacted.
pub struct OpenArchive {
    /// The archive.
    pub archive: Archive,
    /// The credentials that were found.
    pub credentials: Credentials,
    pub(crate) key: Key,
}

impl ArchiveSettings {
    /// An archive at this URL, with the key in this file.
    pub fn new(url: impl Into<String>, key: impl Into<PathBuf>) -> Self {
        let (url, key, keep) = (url.into(), key.into(), DEFAULT_KEEP.to_owned());
        Self { url, key, credentials: None, interval: Duration::from_secs(60), keep, grace: DAY }
    }

    pub(crate) fn plan(&self) -> Result<Plan, ConfigError> {
        if !(MIN_INTERVAL..=DAY).contains(&self.interval) {
            return Err(ConfigError("`archive-interval` must be from 100ms to 1d".to_owned()));
        }
        let wrong = |why| ConfigError(format!("`archive-keep` = `{}`: {why}", self.keep));
        let retention: Retention = self.keep.parse().map_err(wrong)?;
        if retention.most_points(self.interval) > MAX_POINTS {
            return Err(wrong(format!(
                "that may be over {MAX_POINTS} points: keep fewer, or raise `archive-interval`"
            )));
        }
        Ok(Plan { interval: self.interval, retention, grace: self.grace })
    }
}

/// The methods of [`ArchiveSettings`] that are for the other crates, and not for programs.
#[ext(ArchiveSettingsExt)]
pub impl ArchiveSettings {
    /// Reads the key and the credentials. Without a file for those, it may be told to take them
    /// `from_variables` of the process.
    fn open(
        &self,
        environment: &Environment,
        from_variables: bool,
    ) -> Result<OpenArchive, ConfigError> {
        let wrong = |why: String| ConfigError(format!("the archive cannot be used: {why}"));
        let name = self.key.file_name().unwrap_or_default().as_encoded_bytes();
        if name.len() >= 32
            && name.iter().all(u8::is_ascii_hexdigit)
            && environment.files.status(&self.key).is_none()
        {
            return Err(wrong("`archive-key` takes the path of a file, not the key".to_owned()));
        }
        let (location, key): (Location, Key) =
            (self.url.parse().map_err(wrong)?, parse_file(environment, &self.key)?);
        let beside = Some(self.key.with_file_name(Credentials::FILE));
        let file =
            self.credentials.clone().or(beside.filter(|it| environment.files.status(it).is_some()));
        let credentials = match (&location, file) {
            (Location::Folder(_), _) => Credentials::default(),
            (_, Some(file)) => {
                parse_file::<Credentials>(environment, &file)?.relative_to(&file.with_file_name(""))
            }
            (_, None) => {
                Credentials::from_variables(|it| from_variables.then(|| std::env::var(it).ok())?)
                    .relative_to(Path::new(""))
            }
        };
        let bucket =
            (environment.buckets)(&location, &credentials).map_err(|it| wrong(it.to_string()))?;
        Ok(OpenArchive { archive: Archive::new(bucket, key.clone()), credentials, key })
    }
}

fn parse_file<T: FromStr<Err = String>>(
    environment: &Environment,
    path: &Path,
) -> Result<T, ConfigError> {
    read_text(&*environment.files, path, MAX_FILE_BYTES)?
        .parse()
        .map_err(|why| ConfigError::in_file(path, why))
}

/// Returns the value of a setting as it may be printed.
pub(super) fn without_secret(key: &str, value: &str) -> String {
    match Location::secret_in(value).filter(|it| key == "archive" && !it.is_empty()) {
        Some(secret) => value.replacen(&format!("{secret}@"), "***@", 1),
        None => value.to_owned(),
    }
}

impl Layers {
    /// The settings of the archive, unless it is off.
    pub(super) fn archive(&self) -> Result<Option<ArchiveSettings>, ConfigError> {
        let url_or_off = |text: &str| match is_word(text, "off") {
            true => Ok(None),
            false => text.parse::<Location>().map(|_| Some(trim(text).to_owned())),
        };
        let Some(url) = self.required("archive", url_or_off)? else { return Ok(None) };
        let key = self.get("archive-key", path)?.ok_or_else(|| {
            let why = "`archive` needs `archive-key`: make a file with `openssl rand -hex 32 \
                       > FILE`, give it to all servers, and keep a copy elsewhere";
            ConfigError(why.to_owned())
        })?;
        let settings = ArchiveSettings {
            url,
            key,
            credentials: self.get("archive-credentials", path)?,
            interval: self.required("archive-interval", duration)?,
            keep: self.required("archive-keep", |text| Ok(text.to_owned()))?,
            grace: self.required("archive-grace", duration)?,
        };
        settings.plan().map(|_| Some(settings))
    }
}
