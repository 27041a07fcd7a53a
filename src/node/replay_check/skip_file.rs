//! If a command makes the state machine fail, it would fail again in every replay of the log. An
//! operator can list such commands in the file `skip` of the data directory, and the node then does
//! not apply them. This module reads that file when the node starts.

use std::io::ErrorKind;
use std::path::Path;

use jangada_host::internal::FileSystem;
use jangada_machine::internal::Skip;

pub(super) const FILE: &str = "skip";
/// The maximum size of the file, which is about 3,000 lines.
const MAX_BYTES: u64 = 64 << 10;

/// Reads the file, if it exists. Each line names one command, and `#` begins a comment.
pub(super) fn read(files: &dyn FileSystem, path: &Path) -> Result<Vec<Skip>, String> {
    if files.locate(path).metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(Vec::new());
    }
    let text = files.read_text(path, MAX_BYTES);
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;

    let mut skips = Vec::new();
    for (number, line) in (1_usize..).zip(text.lines()) {
        let without_comment = line.split('#').next().unwrap_or(line);
        let line = jangada_text::trim(without_comment);
        if line.is_empty() {
            continue;
        }

        // The operator may have copied the quotes from the error message too.
        let skip = line.trim_matches(['`', '"', '\'']).parse::<Skip>().map_err(|()| {
            format!(
                "{}, line {number}: {line:?} names no command; copy the line from the error of the \
                 node that has failed, as in `17.1.c0de`",
                path.display()
            )
        })?;
        skips.push(skip);
    }
    Ok(skips)
}

#[cfg(test)]
mod tests {
    use jangada_host::internal::Environment;

    use super::*;

    #[test]
    fn reads_the_file_as_people_save_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        let read_as = |text: &[u8]| {
            std::fs::write(&path, text).unwrap();
            read(&*Environment::system().files, &path)
                .map(|skips| skips.iter().map(Skip::to_string).collect::<Vec<_>>())
        };
        let saved = read_as(b"\xef\xbb\xbf# 1 May\r\n 17.1.C0DE \r\n\r\n`20.2.00aa` # twice");
        assert_eq!(saved.unwrap(), ["17.1.c0de", "20.2.00aa"]);
        assert!(read_as(b"\n17\n").unwrap_err().contains("line 2: \"17\" names no command"));
        let error = read(&*Environment::system().files, &path.join("below a file")).unwrap_err();
        assert!(error.starts_with("cannot read"), "{error}");
    }
}
