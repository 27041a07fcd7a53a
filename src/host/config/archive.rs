//! Parses the settings that begin with `archive`, and reads the files that they name.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use easy_ext::ext;
use jangada_archive::internal::{Archive, Credentials, Key, Location, Plan, Retention, Retrying};
use jangada_text::{duration, months_or_minutes, trim};

use super::file::read_text;
use super::layers::Layers;
use super::values::{is_word, path, scrub_period};
use super::{ConfigError, ConfigErrorExt};
use crate::environment::{Environment, FileStatus};

pub(super) const DEFAULT_KEEP: &str = "all for 1d, 1h for 7d, 1d for 90d";
const DAY: Duration = Duration::from_secs(86_400);
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of retained restore points, because each new point rewrites the list of all.
const MAX_POINTS: u64 = 100_000;
/// The maximum size of the key file and of the credentials file.
const MAX_FILE_BYTES: u64 = 16 << 10;

/// The settings of the archive.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct ArchiveSettings {
    /// The location of the archive, as in `s3://BUCKET/PREFIX`.
    pub url: String,
    /// The file with the archive's encryption key. The key is the same on all servers.
    pub key: PathBuf,
    /// The file with the credentials for the object store. If this is `None`, the file
    /// `archive-credentials` next to the key file is used, if it exists.
    pub credentials: Option<PathBuf>,
    /// The time between two restore points. The default is a minute.
    pub interval: Duration,
    /// The retention rules for restore points, as in `all for 1d, 1h for 7d`.
    pub keep: String,
    /// How long a pruned restore point stays readable. The default is a day.
    pub grace: Duration,
}

/// An archive that is ready for use. Its object store has not been contacted yet.
pub struct OpenArchive {
    /// The archive.
    pub archive: Archive,
    /// The credentials that were found.
    pub credentials: Credentials,
    pub(crate) key: Key,
}

impl ArchiveSettings {
    /// Returns the default settings for an archive at `url`, whose encryption key is in the file
    /// `key`.
    pub fn new(url: impl Into<String>, key: impl Into<PathBuf>) -> Self {
        Self {
            url: url.into(),
            key: key.into(),
            credentials: None,
            interval: Duration::from_secs(60),
            keep: DEFAULT_KEEP.to_owned(),
            grace: DAY,
        }
    }

    /// Validates the interval and the retention rules, and returns them in parsed form.
    pub(crate) fn plan(&self) -> Result<Plan, ConfigError> {
        if !(MIN_INTERVAL..=DAY).contains(&self.interval) {
            return Err(ConfigError("`archive-interval` must be from 100ms to 1d".to_owned()));
        }
        let invalid = |why| ConfigError(format!("`archive-keep` = `{}`: {why}", self.keep));

        // The unit in `1M` can mean months or minutes, so the rules can have several
        // interpretations. Take the first interpretation that does not keep too many restore
        // points.
        let fits = |retention: &Retention| retention.most_points(self.interval) <= MAX_POINTS;
        let Some(retention) = Retention::readings(&self.keep).into_iter().find(fits) else {
            // Report a syntax error first, if there is one.
            self.keep.parse::<Retention>().map_err(invalid)?;
            return Err(invalid(format!(
                "this rule could keep over {MAX_POINTS} restore points: keep fewer, or raise \
                 `archive-interval`. Note that `1M` means one minute: write `monthly` for a month"
            )));
        };
        Ok(Plan { interval: self.interval, retention, grace: self.grace })
    }
}

/// The methods of [`ArchiveSettings`] that only jangada's own crates use. They are not public API.
#[ext(ArchiveSettingsExt)]
pub impl ArchiveSettings {
    /// Reads the key and the credentials, and opens the archive. If there is no credentials file,
    /// `from_variables` allows taking them from the environment variables of the process. The
    /// credentials are read again whenever a request fails.
    fn open(
        &self,
        environment: &Environment,
        from_variables: bool,
    ) -> Result<OpenArchive, ConfigError> {
        let unusable = |why: String| ConfigError(format!("the archive cannot be used: {why}"));

        // Catch a key that was given in place of its path, before an error message can quote it.
        let name = self.key.file_name().unwrap_or_default().as_encoded_bytes();
        let looks_like_key = name.len() >= 32 && name.iter().all(u8::is_ascii_hexdigit);
        if looks_like_key && environment.files.status(&self.key).is_none() {
            return Err(unusable("`archive-key` takes the path of a file, not the key".to_owned()));
        }
        let location: Location = self.url.parse().map_err(unusable)?;
        let key: Key = parse_file(environment, &self.key)?;

        // By default, the credentials are in a file next to the key.
        let default_file = self.key.with_file_name(Credentials::FILE);
        let has_default_file = environment.files.status(&default_file).is_some();
        let file = self.credentials.clone().or(has_default_file.then_some(default_file));
        let source =
            CredentialSource { environment: environment.clone(), location, file, from_variables };
        let (credentials, mut last_version) = source.read()?;
        // `environment.buckets` creates a client for the object store.
        let client = (environment.buckets)(&source.location, &credentials)
            .map_err(|error| unusable(error.to_string()))?;

        // `Retrying` calls this function after a failed request. It returns a new client if the
        // credentials have changed, and `None` to keep the old client.
        let reopen = move || {
            // If the file cannot be read, perhaps because it is half written, keep the old client.
            // The next failed request reads the file again.
            let (credentials, version) = source.read_again()?;
            if version == last_version {
                return None;
            }
            let client = (source.environment.buckets)(&source.location, &credentials).ok()?;
            log::info!("the credentials of the archive were reloaded");
            last_version = version;
            Some(client)
        };
        let bucket = Retrying::new(client, Box::new(reopen), environment.archive_timeouts.clone());
        Ok(OpenArchive { archive: Archive::new(Arc::new(bucket), key.clone()), credentials, key })
    }
}

/// Where the credentials of an archive come from.
struct CredentialSource {
    environment: Environment,
    location: Location,
    /// The credentials file, if there is one.
    file: Option<PathBuf>,
    /// Whether the credentials may come from environment variables if there is no file.
    from_variables: bool,
}

/// The text of the credentials, and the file status of the CA bundle that they name. Comparing two
/// of these values shows whether either has changed.
type CredentialVersion = (String, Option<FileStatus>);

impl CredentialSource {
    /// Reads the credentials. An archive in a local folder needs none. A relative path in a
    /// credentials file is resolved against the directory of that file.
    fn read(&self) -> Result<(Credentials, CredentialVersion), ConfigError> {
        let credentials = match (&self.location, &self.file) {
            (Location::Folder(_), _) => Credentials::default(),
            (_, Some(file)) => parse_file::<Credentials>(&self.environment, file)?
                .relative_to(&file.with_file_name("")),
            (_, None) => Credentials::from_variables(|name| {
                if self.from_variables { std::env::var(name).ok() } else { None }
            })
            .relative_to(Path::new("")),
        };

        let bundle = credentials.get("AWS_CA_BUNDLE");
        let bundle_status = bundle.and_then(|file| self.environment.files.status(file.as_ref()));
        let version = (credentials.to_string(), bundle_status);
        Ok((credentials, version))
    }

    /// Rereads the credentials, unless they come from a pipe or device, which can be read only
    /// once.
    fn read_again(&self) -> Option<(Credentials, CredentialVersion)> {
        let is_stream = self.file.as_ref().is_some_and(|it| self.environment.files.is_stream(it));
        if is_stream { None } else { self.read().ok() }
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

/// Returns the value of a setting with any secret masked, so that it can be printed.
pub(super) fn without_secret(key: &str, value: &str) -> String {
    if key == "s3-secret-key" {
        return "***".to_owned();
    }

    // The URL of the archive may contain credentials, before an `@`.
    match Location::secret_in(value) {
        Some(secret) if key == "archive" && !secret.is_empty() => {
            value.replacen(&format!("{secret}@"), "***@", 1)
        }
        _ => value.to_owned(),
    }
}

/// Parses `archive-grace`. A value such as `2M` could mean months or minutes. It is read as months
/// of 31 days, because the longer grace period deletes less.
fn grace(text: &str) -> Result<Duration, String> {
    match months_or_minutes(text) {
        Some(number) => Ok(duration(&format!("{number}d"))?.saturating_mul(31)),
        None => duration(text),
    }
}

/// Returns a warning for each setting with a time such as `2M`, which could mean months or minutes.
/// The warning says how the server reads it.
pub(super) fn months_warnings(layers: &Layers) -> Vec<String> {
    // Find the duration that the server has parsed from each setting, if the setting is valid.
    let plan = layers.archive().ok().flatten().and_then(|settings| settings.plan().ok());
    let span = plan.as_ref().map(|plan| Duration::from_millis(plan.retention.longest_span()));
    let scrub = layers.required("scrub", scrub_period).ok().flatten();
    let times =
        [("archive-keep", span), ("archive-grace", plan.map(|plan| plan.grace)), ("scrub", scrub)];

    let warning = |(key, time): (&'static str, Option<Duration>)| {
        let (text, _) = layers.0.get(key)?;
        let time = time?;

        // The test below finds only an uppercase `M`, but some programs also take a lowercase `m`
        // for months. Hardly anybody wants 24 minutes or less for these settings, so `6m` may well
        // be meant as months, whereas `30m` is probably not. So if the time is that short, convert
        // the text to uppercase, and the test finds `m` too.
        let spelled =
            if time <= Duration::from_secs(24 * 60) { text.to_uppercase() } else { text.clone() };
        let is_ambiguous = |word| word == "M" || months_or_minutes(word).is_some();
        if !spelled.split([' ', ',']).any(is_ambiguous) {
            return None;
        }

        let meaning = match time.as_secs() / DAY.as_secs() {
            0 => format!("{} minutes", time.as_secs() / 60),
            days => format!("{days} days"),
        };
        Some(format!(
            "`{key}` = `{text}`: the unit can mean months or minutes, and this server reads \
             the setting as {meaning}. Write `min` for minutes, or a number of days"
        ))
    };
    times.into_iter().filter_map(warning).collect()
}

impl Layers {
    /// Returns the settings of the archive, or `None` if the archive is off.
    pub(super) fn archive(&self) -> Result<Option<ArchiveSettings>, ConfigError> {
        let url_or_off = |text: &str| {
            if is_word(text, "off") {
                Ok(None)
            } else {
                text.parse::<Location>().map(|_| Some(trim(text).to_owned()))
            }
        };
        let Some(url) = self.required("archive", url_or_off)? else { return Ok(None) };
        let key = self.get("archive-key", path)?.ok_or_else(|| {
            let why = "`archive` needs `archive-key`: generate a key file with `openssl rand -hex \
                       32 > FILE`, give it to all servers, and keep a copy elsewhere";
            ConfigError(why.to_owned())
        })?;
        let settings = ArchiveSettings {
            url,
            key,
            credentials: self.get("archive-credentials", path)?,
            interval: self.required("archive-interval", duration)?,
            keep: self.required("archive-keep", |text| Ok(text.to_owned()))?,
            grace: self.required("archive-grace", grace)?,
        };
        settings.plan()?;
        Ok(Some(settings))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_capital_m_is_read_so_that_it_deletes_least_and_gets_a_warning() {
        for (key, value, meaning) in [
            ("archive-keep", "all for 2M", "62 days"),
            ("archive-keep", "1M for 60M", "1860 days"),
            ("archive-keep", "ALL FOR 90 M", "2790 days"),
            ("archive-grace", "1M", "31 days"),
            ("scrub", "1M", "1 minutes"),
            ("archive-keep", "all for 6m", "6 minutes"),
            ("archive-keep", "all for 6min", ""),
            ("archive-keep", "5m for 1d", ""),
            ("archive-grace", "1H30M", ""),
        ] {
            let flags = [("archive", "file:///a"), ("archive-key", "key"), (key, value)];
            let flags = BTreeMap::from(flags.map(|(key, value)| (key, value.to_owned())));
            let layers = Layers::new(&flags, |_| None, None).unwrap();
            let warnings = months_warnings(&layers).concat();
            assert!(layers.archive().is_ok(), "{value}");
            assert!(
                warnings.contains(meaning) && warnings.is_empty() == meaning.is_empty(),
                "{warnings}"
            );
        }
    }
}
