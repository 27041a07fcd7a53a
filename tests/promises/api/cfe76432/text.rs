//! `jangada_text` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_text: {
        Error, Limits, Line, Lines, boolean, duration, duration_range, expand_home, is_blank,
        is_standard, is_unit_of_time, list, name, plain_blanks, read, read_from, resolve, size,
        trim, words,
    }
}

structs! {
    Limits { bytes: u64, line: usize };
    Line { number: usize, text: String, guessed: bool, unfinished: bool };
}

variants! {
    Error {
        Io(io::Error), TooLarge(u64), LongLine(usize, usize), Binary(usize), BrokenUtf16(usize),
    }
}

implements! {
    for Error { From<io::Error> + Send + StdError + Sync + Unpin }
    for Limits { Value + Copy }
    for Line { Value }
    impl[R: RefUnwindSafe] for Lines<R> { RefUnwindSafe }
    impl[R: Send] for Lines<R> { Send }
    impl[R: Sync] for Lines<R> { Sync }
    impl[R: Unpin] for Lines<R> { Unpin }
    impl[R: UnwindSafe] for Lines<R> { UnwindSafe }
    impl[R: io::Read] for Lines<R> { Iterator<Item = Result<Line, Error>> }
    for io::Error { From<Error> }
}

functions! {
    fn boolean(text: &str) -> Result<bool, String>;
    fn duration(text: &str) -> Result<Duration, String>;
    fn duration_range(text: &str) -> Result<(Duration, Duration), String>;
    fn expand_home(path: &Path) -> PathBuf;
    fn is_blank(character: char) -> bool;
    fn is_standard(path: &Path) -> bool;
    fn is_unit_of_time(word: &str) -> bool;
    fn list(text: &str) -> impl Iterator<Item = &str> + Send;
    fn name(path: &Path) -> Cow<'_, str>;
    fn plain_blanks(text: &str) -> String;
    fn read(path: &Path, limit: u64) -> Result<String, Error>;
    fn read_from(input: impl io::Read, limit: u64) -> Result<String, Error>;
    fn resolve(folder: &Path, path: &Path) -> PathBuf;
    fn size(text: &str) -> Result<u64, String>;
    fn trim(text: &str) -> &str;
    fn words(text: &str) -> impl Iterator<Item = &str> + Send;
}

functions! { Error:
    fn line(it: &Error) -> Option<usize>;
    fn is_not_found(it: &Error) -> bool;
}

functions! { Lines:
    fn open(path: &Path, limits: Limits) -> Result<Lines<Box<dyn io::Read + Send>>, Error>;
    fn new[R: io::Read](input: R, limits: Limits) -> Lines<R>;
}

mod twins {
    use super::super::prelude::*;

    names! {
        jangada_text::twins: { composed, describe, spellings }
    }

    functions! {
        fn composed(name: &str) -> Cow<'_, str>;
        fn describe(twin: &str) -> String;
        fn spellings(name: &str) -> Vec<String>;
    }
}
