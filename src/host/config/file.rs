//! Reads a configuration file, and explains the mistakes that people make in TOML.

use std::collections::BTreeMap;
use std::path::Path;

use jangada_text::{name, plain_blanks};

use super::keys::{KEYS, Key};
use super::{ConfigError, ConfigErrorExt};
use crate::environment::{Environment, FileSystem};

/// The maximum size of a configuration file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The typographic quotes that word processors insert.
const CURLY: [char; 5] = ['“', '”', '„', '‘', '’'];

/// Reads the configuration file, and returns a map from each setting's name to `(value, origin)`.
/// The value is written as it would be in a flag. The origin is the name of the file.
pub(super) fn read_file(
    files: &dyn FileSystem,
    path: &Path,
) -> Result<BTreeMap<String, (String, String)>, ConfigError> {
    // TOML rejects non-ASCII blanks, such as a no-break space, so replace them with spaces.
    let text = plain_blanks(&read_text(files, path, MAX_FILE_BYTES)?);
    let table: toml::Table = toml::from_str(&text)
        .map_err(|error| ConfigError::in_file(path, explain_syntax_error(&text, &error)))?;

    // The names of settings ignore case, and treat `_` as `-`.
    let mut values = BTreeMap::new();
    for (key, value) in table {
        let key = key.to_ascii_lowercase().replace('_', "-");
        if !KEYS.iter().any(|known| known.name == key) {
            let reason = format!("unknown setting `{key}`{}", hint(&key));
            return Err(ConfigError::in_file(path, reason));
        }

        // Without quotes, TOML would read a secret such as `1_000` or `0x10` as a number, which
        // would change its text.
        if key == "s3-secret-key" && !value.is_str() {
            return Err(ConfigError::in_file(path, format!("`{key}` must be in quotes")));
        }

        let flag_text = as_flag_value(&value).ok_or_else(|| {
            let wanted = "a string, a whole number, true, false, or a list of these";
            ConfigError::in_file(path, format!("`{key}` must be {wanted}"))
        })?;
        let previous = values.insert(key.clone(), (flag_text, name(path).into_owned()));
        if previous.is_some() {
            return Err(ConfigError::in_file(path, format!("`{key}` is set twice")));
        }
    }
    Ok(values)
}

/// Returns the message for a syntax error in the configuration file, whose content is `text`.
fn explain_syntax_error(text: &str, error: &toml::de::Error) -> String {
    // Look for typographic quotes outside comments.
    let has_curly_quotes =
        |line: &str| line.split('#').next().is_some_and(|code| code.contains(CURLY));
    let hint =
        if text.lines().any(has_curly_quotes) { "quotes must be straight: \" or '" } else { "" };

    // The full error quotes the offending line. Leave that line out if the file may hold a secret.
    let full_error = error.to_string();
    let may_hold_secret = text.to_ascii_lowercase().replace('_', "-").contains("secret-key");
    let shown = if may_hold_secret {
        format!("{}: {}\n", full_error.lines().next().unwrap_or_default(), error.message())
    } else {
        full_error
    };
    format!("{shown}{hint}")
}

/// Reads a text file of at most `limit` bytes that a setting names.
pub fn read_text(files: &dyn FileSystem, path: &Path, limit: u64) -> Result<String, ConfigError> {
    files
        .read_text(path, limit)
        .map_err(|error| ConfigError(format!("cannot read {}: {error}", name(path))))
}

/// Returns whether the path is standard input, a pipe or a device, which can be read only once.
pub fn is_stream(path: &Path) -> bool {
    Environment::system().files.is_stream(path)
}

/// Formats a value as a flag would give it: lists separated by commas, tables (of `peers`) as
/// `key=value`. Returns `None` for a float or a date, which no setting takes.
fn as_flag_value(value: &toml::Value) -> Option<String> {
    let join = |values: Option<Vec<String>>| values.map(|values| values.join(","));
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(on) => Some(on.to_string()),
        toml::Value::Array(values) => join(values.iter().map(as_flag_value).collect()),
        toml::Value::Table(table) => {
            let pair =
                |(key, value): (&String, _)| Some(format!("{key}={}", as_flag_value(value)?));
            join(table.iter().map(pair).collect())
        }
        toml::Value::Float(_) | toml::Value::Datetime(_) => None,
    }
}

/// Returns the end of the error message for an unknown setting. It suggests a similar name, if
/// there is one.
pub(super) fn hint(unknown: &str) -> String {
    // The similarity ranges from 0 for unrelated names to 1 for equal names.
    let with_similarity = |key: &Key| (strsim::jaro_winkler(unknown, key.name), key.name);
    let best = KEYS.iter().map(with_similarity).max_by(|a, b| a.0.total_cmp(&b.0));
    match best {
        Some((similarity, name)) if similarity > 0.8 => format!("; did you mean `{name}`?"),
        _ => "; `jangada config show` lists the settings".to_owned(),
    }
}
