//! Parses the URL of an archive, and the credentials for its object store.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use jangada_client::Endpoint;
use jangada_text::trim;
use percent_encoding::percent_decode_str;

/// The quotation marks that are stripped from credentials and keys, including typographic ones.
pub(crate) const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

const FORMS: &str = "write `s3://BUCKET/PREFIX`, `https://HOST/BUCKET/PREFIX` or `file:///FOLDER`";
const PARAMETERS: &str = "only `region=NAME` and, for `s3://`, `endpoint=URL` and \
                          `addressing=virtual` may follow the `?`";

/// Where an archive is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Location {
    /// A directory on this host.
    Folder(PathBuf),
    /// A bucket of an S3 store.
    S3(S3Location),
}

/// A folder in a bucket of an S3 store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct S3Location {
    /// The object store's address. If `None`, it comes from the credentials, and defaults to Amazon
    /// S3.
    pub(super) endpoint: Option<Endpoint>,
    /// The region. If `None`, it comes from the credentials, and defaults to `us-east-1`.
    pub(super) region: Option<String>,
    pub(super) bucket: String,
    /// The folder in the bucket, without a `/` at either end.
    pub(super) prefix: String,
    pub(super) addressing: Addressing,
}

/// Where a request names its bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Addressing {
    /// In the path.
    Path,
    /// In the host name, which is `BUCKET.ENDPOINT`.
    VirtualHost,
    /// The URL has the form `https://HOST/A/B`. Either `A` is the bucket, or `HOST` includes the
    /// bucket and `A/B` is the prefix. Objects have the same URLs in both cases, but listings
    /// differ. So the client finds out which case applies when it lists a folder.
    Unknown,
}

/// The `AWS_*` variables that configure an S3 client, from a file or from the environment.
#[derive(Default)]
pub struct Credentials(BTreeMap<&'static str, String>);

impl Location {
    /// Returns the part `ID:SECRET` of a URL such as `https://ID:SECRET@HOST`, if it has one.
    /// No message may quote that part. The secret may contain a `/`, and an `@` in the prefix, as
    /// in `s3://box/me@home`, is not mistaken for credentials.
    pub fn secret_in(url: &str) -> Option<&str> {
        let (_, rest) = url.split_once("://")?;
        let authority = rest.split('/').next()?;
        let (secret, _) = rest.rsplit_once('@')?;

        // The URL has an `@` somewhere. `authority`, the text before the first `/`, tells whether
        // credentials precede that `@`:
        //
        // - `id:secret@host` in `https://id:secret@host/box`: yes, because it contains the `@`.
        // - `id:sec` in `https://id:sec/ret@host`: yes, because it has a `:` but is no valid host.
        // - `host:9000` in `https://host:9000/box/me@home`: no, because it is a valid host.
        // - `box` in `s3://box/me@home`: no, because it has neither an `@` nor a `:`.
        let may_be_credentials = authority.contains(['@', ':']);
        let is_host =
            !authority.contains('@') && format!("http://{authority}").parse::<Endpoint>().is_ok();
        (may_be_credentials && !is_host).then_some(secret)
    }

    /// Returns whether this location is `directory` or lies inside it, even through symbolic links
    /// or bind mounts. Neither path has to exist yet.
    pub fn is_inside(&self, directory: &Path) -> bool {
        let Self::Folder(folder) = self else { return false };
        let folder = resolve(folder);
        let directory = resolve(directory);
        if folder.starts_with(&directory) {
            return true;
        }

        // A bind mount gives a directory a second path, so also compare device and inode numbers.
        let inode_of = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
        let Some(directory_inode) = inode_of(&directory) else { return false };
        folder.ancestors().any(|ancestor| inode_of(ancestor) == Some(directory_inode))
    }
}

/// Makes a path absolute, and follows the links in the part of it that exists.
fn resolve(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path).as_deref().unwrap_or(path).components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let decoded = |it| percent_decode_str(it).decode_utf8_lossy().into_owned();
        let parse_endpoint = |url: String| url.parse::<Endpoint>().map_err(|it| it.to_string());
        let (scheme, rest) = trim(text).split_once("://").ok_or(FORMS)?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, after_authority) = path.split_once('/').unwrap_or((path, ""));

        // The scheme decides whether the URL begins with an endpoint or with the bucket.
        let (mut endpoint, path) = match &*scheme.to_ascii_lowercase() {
            "file" if authority.is_empty() && !after_authority.is_empty() => {
                return Ok(Self::Folder(decoded(rest).into()));
            }
            "file" => {
                return Err(
                    "a directory needs an absolute path, as in `file:///mnt/archive`".into()
                );
            }
            _ if Self::secret_in(text).is_some() => {
                return Err("the URL must not contain credentials: put them in the file \
                            `archive-credentials`"
                    .into());
            }
            "s3" => (None, path),
            "http" | "https" => {
                (Some(parse_endpoint(format!("{scheme}://{authority}"))?), after_authority)
            }
            _ => return Err(FORMS.into()),
        };

        let is_word = |word: &str| {
            !word.is_empty()
                && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };

        // The parameters `endpoint` and `addressing` are allowed only if the URL has no endpoint of
        // its own.
        let mut region = None;
        let mut addressing =
            if endpoint.is_some() { Addressing::Unknown } else { Addressing::Path };
        for parameter in query.split_terminator('&') {
            match parameter.split_once('=') {
                Some(("region", value)) if is_word(value) => region = Some(value.to_owned()),
                Some(("endpoint", value)) if endpoint.is_none() => {
                    endpoint = Some(parse_endpoint(decoded(value))?);
                }
                Some(("addressing", "virtual")) if addressing != Addressing::Unknown => {
                    addressing = Addressing::VirtualHost;
                }
                _ => return Err(PARAMETERS.into()),
            }
        }

        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !is_word(bucket) {
            return Err(format!("the URL names no bucket: {FORMS}"));
        }
        Ok(Self::S3(S3Location {
            endpoint,
            region,
            bucket: bucket.to_owned(),
            prefix: decoded(prefix.trim_matches('/')),
            addressing,
        }))
    }
}

impl Credentials {
    /// The name of the credentials file that is looked for next to the archive key.
    pub const FILE: &str = "archive-credentials";

    /// The variables that are read. The first two are required in a credentials file.
    const NAMES: [&str; 8] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_REGION",
        "AWS_DEFAULT_REGION",
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_S3",
        "AWS_CA_BUNDLE",
    ];

    /// Reads the credentials through `variable`, which looks up one variable. Empty values are
    /// ignored.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name| Some((name, trim(&variable(name)?).to_owned()));
        Self(
            Self::NAMES
                .into_iter()
                .filter_map(value)
                .filter(|(_, value)| !value.is_empty())
                .collect(),
        )
    }

    /// Makes the path in `AWS_CA_BUNDLE` absolute. A relative path is resolved against `folder`.
    #[must_use]
    pub fn relative_to(mut self, folder: &Path) -> Self {
        if let Some(path) = self.0.get_mut("AWS_CA_BUNDLE")
            && let Ok(absolute) = std::path::absolute(folder.join(&path))
        {
            *path = absolute.display().to_string();
        }
        self
    }

    /// Returns the value of a variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

/// Parses shell-style assignments, or one profile of `~/.aws/credentials`. An error never
/// quotes the text.
impl FromStr for Credentials {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut values = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(trim)) {
            if line.is_empty() || line.starts_with(['#', ';', '[']) {
                continue;
            }
            let (name, value) = line.split_once('=').ok_or_else(|| {
                format!("line {number} does not have the form `AWS_ACCESS_KEY_ID=...`")
            })?;

            // Strip what shells put in front of a name: `export`, `set` or `$env:`. Then normalize
            // the name, so that a profile's `region` becomes `AWS_REGION`.
            let name = trim(name).rsplit([' ', '\t', '\u{a0}', ':']).next().unwrap_or_default();
            let name = format!("AWS_{}", name.to_ascii_uppercase().trim_start_matches("AWS_"));
            // Strip a trailing comment and quotes from the value.
            let value = trim(value.split(" #").next().unwrap_or_default()).trim_matches(QUOTES);

            let previous = values.insert(name, value.to_owned());
            if previous.is_some() {
                return Err(format!("line {number} repeats a name: keep only one profile"));
            }
        }

        let found = Self::from_variables(|name| values.get(name).cloned());
        // The key ID and the secret are required.
        match Self::NAMES[..2].iter().find(|name| found.get(name).is_none()) {
            Some(name) => Err(format!("the line `{name}=...` is missing")),
            None => Ok(found),
        }
    }
}

/// Formats the content of a credentials file, including the secret.
impl fmt::Display for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, value)| writeln!(f, "{name}={value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_forms_of_a_bucket_agree() {
        for (url, addressing) in [
            ("http://store:3900/box/a%20b/c/?region=garage", Addressing::Unknown),
            (" S3://box/a b/c?endpoint=http://store:3900&region=garage\n", Addressing::Path),
        ] {
            let expected = S3Location {
                endpoint: "http://store:3900".parse().ok(),
                region: Some("garage".into()),
                bucket: "box".into(),
                prefix: "a b/c".into(),
                addressing,
            };
            assert_eq!(url.parse(), Ok(Location::S3(expected)));
        }
    }

    #[test]
    fn a_wrong_url_is_explained() {
        for (url, words) in [
            ("/mnt/archive", "file:///FOLDER"),
            ("file://archive", "absolute path"),
            ("https://store", "names no bucket"),
            ("s3://store:9000/box", "names no bucket"),
            ("https://id:secret@store/box", "archive-credentials"),
            ("https://id:sec/ret@store/box", "archive-credentials"),
            ("s3://box?regoin=a", "`region=NAME`"),
        ] {
            assert!(url.parse::<Location>().unwrap_err().contains(words), "{url}");
        }
    }

    #[test]
    fn a_folder_is_inside_a_directory_by_any_way() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        std::fs::create_dir_all(path("data/log")).unwrap();
        std::os::unix::fs::symlink("data/log", path("link")).unwrap();

        for (folder, directory, expected) in [
            ("data", "data", true),
            ("data/new/archive", "data", true),
            ("link/archive", "data", true),
            ("data/log/archive", "link", true),
            ("new/archive", "new", true),
            ("new/../data/archive", "data", true),
            ("data/../archive", "data", false),
            ("data-archive", "data", false),
            ("", "data", false),
        ] {
            let found = Location::Folder(path(folder)).is_inside(&path(directory));
            assert_eq!(found, expected, "{folder} in {directory}");
        }
    }

    #[test]
    fn an_at_sign_in_a_prefix_is_no_secret() {
        for url in ["s3://box/me@home", "http://[::1]:9000/box/me@home", "file:///a:b/me@home"] {
            assert!(url.parse::<Location>().is_ok() && Location::secret_in(url).is_none(), "{url}");
        }
    }

    #[test]
    fn credentials_are_read_from_a_script_or_a_profile() {
        let clean = "AWS_ACCESS_KEY_ID=id\nAWS_REGION=eu\nAWS_SECRET_ACCESS_KEY=a/b=\n";
        for text in [
            "export AWS_ACCESS_KEY_ID='id'\r\nexport AWS_SECRET_ACCESS_KEY=\"a/b=\"\nAWS_REGION=eu",
            "set AWS_ACCESS_KEY_ID=id # prod\n$env:AWS_SECRET_ACCESS_KEY='a/b='\nAWS_REGION=eu",
            "[default]\n# old\naws_access_key_id = id\naws_secret_access_key = a/b=\nregion = eu\n",
        ] {
            assert_eq!(text.parse::<Credentials>().unwrap().to_string(), clean);
        }
        assert!(clean[21..].parse::<Credentials>().is_err_and(|it| it.contains("KEY_ID")));
        let with_authority: Credentials = format!("{clean}ca_bundle=ca.pem").parse().unwrap();
        assert_eq!(
            with_authority.relative_to("/etc".as_ref()).get("AWS_CA_BUNDLE"),
            Some("/etc/ca.pem")
        );
        assert!(clean.repeat(2).parse::<Credentials>().is_err_and(|it| it.contains("line 4")));
    }
}
