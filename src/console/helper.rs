//! Provides tab completion, argument hints and keyword highlighting for the line editor.

use std::borrow::Cow;
use std::fs;
use std::sync::{Arc, Mutex};

use jangada_files::escape_control;
use jangada_net::internal::lock;
use jangada_script::internal::{Completion, CompletionContext, MaybeQuoted};
use rustyline::completion::{Completer, Pair};
use rustyline::highlight::{CmdKind, Highlighter};
use rustyline::hint::{Hint, Hinter};
use rustyline::{Context, Helper};

use super::paint::{Color, Paint};

/// The names that tab completion offers, such as those of servers and files. The session keeps them
/// up to date, and the line editor reads them on its own thread.
#[derive(Clone, Default)]
pub(crate) struct SharedContext(Arc<Mutex<CompletionContext>>);

/// Implements rustyline's traits for completion, hints and highlighting.
pub(crate) struct LineHelper {
    context: SharedContext,
    paint: Paint,
}

/// A hint on how to continue the line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UsageHint {
    /// What is shown after the cursor.
    shown: String,
    /// How many bytes of `shown` the right arrow key inserts.
    insertable: usize,
}

/// The most entries of a host directory that are offered.
const MAX_PATHS: usize = 1000;

impl SharedContext {
    pub(crate) fn update(&self, change: impl FnOnce(&mut CompletionContext)) {
        change(&mut lock(&self.0));
    }

    fn complete(&self, line: &str, cursor: usize) -> Completion {
        jangada_script::internal::complete(line, cursor, &lock(&self.0))
    }
}

impl LineHelper {
    pub(crate) fn new(context: SharedContext, paint: Paint) -> Self {
        Self { context, paint }
    }

    /// Returns where the word under the cursor starts, and what could replace it.
    fn candidates(&self, line: &str, cursor: usize) -> (usize, Vec<Pair>) {
        let completion = self.context.complete(line, cursor);
        let partial = line.get(completion.start..cursor).unwrap_or("");
        let pair = |text: String| Pair { display: text.clone(), replacement: text };
        let mut pairs: Vec<Pair> = completion.candidates.into_iter().map(pair).collect();
        if completion.paths {
            pairs.extend(paths(partial));
        }
        // A single candidate completes the word, so add the space before the next word.
        if let [only] = pairs.as_mut_slice()
            && is_finished(&only.replacement)
        {
            only.replacement.push(' ');
        }
        (completion.start, pairs)
    }
}

/// Returns whether a space should follow a completed word. A directory, or a list of servers such
/// as `1,2`, gets no space, because the user may want to continue it.
fn is_finished(word: &str) -> bool {
    let is_server_list = word.bytes().all(|byte| byte.is_ascii_digit() || byte == b',');
    !is_server_list && !word.ends_with('/')
}

/// Returns the host paths that start with `partial`, quoted where necessary.
fn paths(partial: &str) -> Vec<Pair> {
    let unquoted = partial.trim_start_matches(['"', '\'']);
    let (directory, name_prefix) = match unquoted.rfind('/') {
        Some(slash) => unquoted.split_at(slash + 1),
        None => ("", unquoted),
    };
    let Ok(entries) = fs::read_dir(if directory.is_empty() { "." } else { directory }) else {
        return Vec::new();
    };

    let mut pairs: Vec<Pair> = entries
        .flatten()
        .filter_map(|entry| {
            let found = entry.file_name().into_string().ok()?;
            let is_hidden = found.starts_with('.') && !name_prefix.starts_with('.');
            if is_hidden || !found.starts_with(name_prefix) {
                return None;
            }

            // Use `fs::metadata`, because it follows symbolic links, as opening the file will.
            let is_directory = fs::metadata(entry.path()).is_ok_and(|metadata| metadata.is_dir());
            let slash = if is_directory { "/" } else { "" };
            let mut replacement = MaybeQuoted(&format!("{directory}{found}{slash}")).to_string();
            if is_directory && replacement.ends_with('"') {
                // The path continues, so its quotes stay open.
                replacement.pop();
            }
            let display = escape_control(&format!("{found}{slash}")).into_owned();
            Some(Pair { display, replacement })
        })
        .take(MAX_PATHS)
        .collect();

    pairs.sort_by(|a, b| a.display.cmp(&b.display));
    pairs
}

/// Returns the hint to show at the end of `line`. After a blank, the hint is the arguments that the
/// command still takes. Within the first word, it is the rest of the command's name, followed by
/// the arguments. `candidates` are the possible completions of the word that is being typed.
fn usage(line: &str, candidates: &[String]) -> Option<UsageHint> {
    let blank = |c| c == ' ' || c == '\t';
    let line = line.trim_start_matches(blank);
    let typed: Vec<&str> = line.split(blank).filter(|word| !word.is_empty()).collect();
    let (first, arguments) = typed.split_first()?;

    if line.ends_with(blank) {
        let shown = remaining_usage(jangada_script::internal::usage(first)?, arguments.len())?;
        return Some(UsageHint { shown, insertable: 0 });
    }

    // Within a word, give a hint only for the command itself, and only if it is unambiguous.
    if !arguments.is_empty() {
        return None;
    }
    let [command] = candidates else { return None };
    let ending = command.strip_prefix(first)?;
    let next = jangada_script::internal::usage(command).and_then(|usage| remaining_usage(usage, 0));
    let shown = match next {
        Some(next) => format!("{ending} {next}"),
        None => ending.to_owned(),
    };
    (!shown.is_empty()).then_some(UsageHint { insertable: ending.len(), shown })
}

/// Returns the part of a usage string that remains after the command and this many arguments.
fn remaining_usage(usage: &str, arguments: usize) -> Option<String> {
    // A usage such as `a [x]|b [y]` has alternatives with their own arguments, and it is not known
    // which one was typed.
    if arguments > 0 && usage.contains("]|") {
        return None;
    }

    let words: Vec<&str> = usage.split(' ').skip(1 + arguments).collect();
    let mut rest = words.join(" ");
    // Remove a closing bracket whose opening bracket was in the skipped part. For example, after
    // one argument, the usage `cmd [A B]` leaves `B]`, which is shown as `B`.
    if let Some(closed) = rest.find(']')
        && rest.find('[').is_none_or(|opened| closed < opened)
    {
        rest.remove(closed);
    }
    (!rest.is_empty() && rest != "...").then_some(rest)
}

/// Colours the first word of a line, or the whole line if it is a comment.
fn highlighted(line: &str, paint: Paint) -> String {
    let start = line.len() - line.trim_start().len();
    let length = line[start..].find([' ', '\t']).unwrap_or(line.len() - start);
    let (word, rest) = line[start..].split_at(length);
    if word.starts_with('#') {
        return paint.paint(Color::Grey, line);
    }

    // A known command is cyan. An unknown word turns red only once the user has typed past it.
    let word = match jangada_script::internal::usage(word) {
        Some(_) => paint.paint(Color::Cyan, word),
        None if !rest.is_empty() => paint.paint(Color::Red, word),
        None => word.to_owned(),
    };
    format!("{}{word}{rest}", &line[..start])
}

impl Completer for LineHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        Ok(self.candidates(line, cursor))
    }
}

impl Hinter for LineHelper {
    type Hint = UsageHint;

    fn hint(&self, line: &str, cursor: usize, _: &Context<'_>) -> Option<UsageHint> {
        // Show a hint only at the end of the line, and only with colours. Without colours, the
        // hint would look as if it had been typed.
        if cursor < line.len() || !self.paint.is_on() {
            return None;
        }
        // This runs at every key press, so avoid `self.candidates`, which reads host directories.
        usage(line, &self.context.complete(line, cursor).candidates)
    }
}

impl Hint for UsageHint {
    fn display(&self) -> &str {
        &self.shown
    }

    fn completion(&self) -> Option<&str> {
        (self.insertable > 0).then(|| &self.shown[..self.insertable])
    }
}

impl Highlighter for LineHelper {
    fn highlight<'l>(&self, line: &'l str, _: usize) -> Cow<'l, str> {
        if self.paint.is_on() { highlighted(line, self.paint).into() } else { line.into() }
    }

    fn highlight_prompt<'b, 's: 'b, 'p: 'b>(&'s self, prompt: &'p str, _: bool) -> Cow<'b, str> {
        self.paint.paint(Color::Bold, prompt).into()
    }

    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        self.paint.paint(Color::Grey, hint).into()
    }

    fn highlight_char(&self, _: &str, _: usize, kind: CmdKind) -> bool {
        self.paint.is_on() && kind != CmdKind::MoveCursor
    }
}

impl rustyline::validate::Validator for LineHelper {}
impl Helper for LineHelper {}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::ServerId;

    fn helper() -> LineHelper {
        let context = SharedContext::default();
        context.update(|context| {
            context.servers = (1..=5).map(ServerId).collect();
            context.files = vec!["notes.txt".to_owned(), "my diary".to_owned()];
        });
        LineHelper::new(context, Paint::PLAIN)
    }

    fn completed(line: &str) -> Vec<String> {
        let (start, pairs) = helper().candidates(line, line.len());
        pairs.iter().map(|pair| format!("{}{}", &line[..start], pair.replacement)).collect()
    }

    fn hint(line: &str) -> Option<String> {
        let completion = helper().context.complete(line, line.len());
        usage(line, &completion.candidates).map(|usage| usage.shown)
    }

    #[test]
    fn completed_word_gets_trailing_space() {
        assert_eq!(completed("cra"), ["crash "]);
        assert_eq!(completed("crash l"), ["crash leader "]);
        assert_eq!(completed("crash 1,5"), ["crash 1,5"], "the list may go on");
        assert_eq!(completed("cat n"), ["cat notes.txt "]);
        assert_eq!(completed("cat m"), ["cat \"my diary\" "]);
        assert_eq!(completed("nonsense x"), [""; 0]);
    }

    #[test]
    fn completes_and_quotes_host_paths() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("my files")).unwrap();
        for name in ["my files/a b", "plain", "price$", ".hidden"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let root = directory.path().to_str().unwrap();
        assert_eq!(completed(&format!("load {root}/pl")), [format!("load {root}/plain ")]);
        assert_eq!(completed(&format!("load {root}/pr")), [format!("load \"{root}/price\\$\" ")]);
        let inside = format!("load \"{root}/my files/");
        assert_eq!(completed(&format!("load {root}/m")), [inside.as_str()]);
        assert_eq!(completed(&inside), [format!("load \"{root}/my files/a b\" ")]);
        assert_eq!(
            completed(&format!("append x @{root}/pl")),
            [format!("append x @{root}/plain ")]
        );
        assert_eq!(completed(&format!("load {root}/")).len(), 3, "no hidden files");
        assert_eq!(completed(&format!("load {root}/.h")).len(), 1);
    }

    #[test]
    fn hints_show_remaining_arguments() {
        for (line, expected) in [
            ("cra", Some("sh SERVERS")),
            ("sta", None),
            ("crash", Some(" SERVERS")),
            ("crash ", Some("SERVERS")),
            ("crash 1 ", None),
            ("statu", Some("s")),
            ("load x ", Some("[as NAME] [replace] [if revision NUMBER]")),
            ("load x as ", Some("NAME [replace] [if revision NUMBER]")),
            ("cut 1 -> ", Some("TO")),
            ("wait jobs ", None),
            ("wait 2s ", None),
            ("expect ", None),
            ("", None),
        ] {
            assert_eq!(hint(line).as_deref(), expected, "{line:?}");
        }
    }

    #[test]
    fn hint_inserts_only_the_rest_of_the_word() {
        assert_eq!(usage("cra", &["crash".to_owned()]).unwrap().completion(), Some("sh"));
        assert_eq!(usage("crash ", &[]).unwrap().completion(), None);
    }

    #[test]
    fn highlights_known_and_unknown_keywords() {
        let colored = |line| highlighted(line, Paint::COLORED);
        assert_eq!(colored(" crash 1"), " \x1b[36mcrash\x1b[0m 1");
        assert_eq!(colored("crush 1"), "\x1b[31mcrush\x1b[0m 1");
        assert_eq!(colored("cra"), "cra");
        assert_eq!(colored("# note"), "\x1b[90m# note\x1b[0m");
        assert_eq!(colored(""), "");
    }
}
