//! A line can be valid and still not mean what its writer thought, as with a number without a unit
//! or with typographic quotes. A *remark* is a note that tells the writer how such a line was
//! interpreted.
//!
//! The parsers call the `on_*` functions to create remarks, and the cursor collects them. This
//! module also has the checks that turn similar mistakes into errors, or add a hint to an error.

use std::time::Duration;

use jangada_text::{is_blank, words};

use super::statement::{Statement, Value, Variables, Wait};
use super::value::Time;
use crate::ParseError;
use crate::grammar::cursor::{Cursor, Result, Token, name_length};
use crate::grammar::error::quoted;
use crate::grammar::parse;
use crate::grammar::parse::parse;

/// The characters that word processors and chat programs substitute for plain quotes.
pub(crate) const TYPOGRAPHIC_QUOTES: [char; 9] = ['“', '”', '„', '‘', '’', '‚', '«', '»', '`'];

/// A note for the user on how the parser interpreted a part of a line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remark {
    /// The sentence to show to the writer of the line.
    pub text: String,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// The line was read as most people mean it.
    Usual,
    /// The writer may well have meant something else.
    Doubtful,
    /// A duration is not a whole number of milliseconds, so a timer may round it up.
    Rounded,
}

impl Remark {
    /// Creates the remark that the text `typed` is read as `meant`, which is what most people mean.
    pub(crate) fn usual(typed: &str, meant: impl std::fmt::Display) -> Self {
        Self { text: format!("{} is read as {meant}", quoted(typed)), kind: Kind::Usual }
    }

    /// Creates the same text as `usual`, but as a warning: the writer may have meant something
    /// else.
    pub(crate) fn doubtful(typed: &str, meant: impl std::fmt::Display) -> Self {
        Self { kind: Kind::Doubtful, ..Self::usual(typed, meant) }
    }

    /// Returns whether the remark is a warning. A warning should be shown even in a run that does
    /// not print the result of each line.
    pub fn is_warning(&self) -> bool {
        self.kind != Kind::Usual
    }
}

/// Returns the remarks on the parts of a line whose reading may surprise its writer. A line that
/// does not parse has no remarks.
pub fn remarks(line: &str, variables: &Variables) -> Vec<Remark> {
    with_remarks(line, variables).map(|(_, remarks)| remarks).unwrap_or_default()
}

/// Returns the statement on a line and its [`remarks`], or `None` if the line has no valid
/// statement.
pub fn with_remarks(line: &str, variables: &Variables) -> Option<(Statement, Vec<Remark>)> {
    let parsed = Cursor::new(line, variables).and_then(|c| c.read(parse::line));
    let Ok((Some(statement), mut remarks)) = parsed else { return None };

    // Timers round up to whole milliseconds, but for two statements that deserves no remark:
    //
    // - The time in `why ... at TIME` only names a moment, and sets no timer.
    // - If rounding makes a `wait` too long, the next `wait` is shortened to make up for it.
    if matches!(statement, Statement::Why(_) | Statement::Wait(Wait::Time(_))) {
        remarks.retain(|remark| remark.kind != Kind::Rounded);
    }
    Some((statement, remarks))
}

/// Returns a remark if a timer may round this duration up to whole milliseconds.
pub(crate) fn on_time(time: Duration) -> Option<Remark> {
    let rounded = Duration::from_millis(time.as_nanos().div_ceil(1_000_000) as u64);
    if rounded == time {
        return None;
    }
    let typed = Time(time);
    Some(Remark {
        text: format!("timers count whole milliseconds, so {typed} can become {}", Time(rounded)),
        kind: Kind::Rounded,
    })
}

/// Returns a remark if an unquoted word contains a special space, such as a no-break space, or
/// begins with a typographic quote.
pub(crate) fn on_bare_word(word: &str) -> Option<Remark> {
    if let Some(blank) = word.chars().find(|&c| is_blank(c)) {
        let code = u32::from(blank);
        return Some(Remark::doubtful(
            word,
            format!("one word: the space in it is the special character U+{code:04X}"),
        ));
    }
    if word.starts_with(TYPOGRAPHIC_QUOTES) {
        return Some(Remark::doubtful(word, "a word with its quotes: only \" and ' enclose one"));
    }
    None
}

/// Returns a remark if an unquoted text contains something that looks like syntax.
///
/// Such a text is the rest of the line, byte for byte. In `append a.txt hi # note`, for example,
/// `# note` is appended too, although it would be a comment anywhere else.
pub(crate) fn on_verbatim(text: &str, variables: &Variables) -> Option<Remark> {
    let is_quote = |c: char| c == '\'' || TYPOGRAPHIC_QUOTES.contains(&c);
    let starts_with_variable = |rest: &str| {
        let rest = rest.strip_prefix('{').unwrap_or(rest);
        variables.contains_key(&rest[..name_length(rest)])
    };
    let lowercase = text.to_lowercase();

    // Each row has a test for something that looks like syntax, and its name in the remark.
    let checks = [
        (text.starts_with(is_quote) && text.matches(is_quote).count() > 1, "the quotes"),
        (words(text).any(|word| word.starts_with('#')), "the comment"),
        (
            ["if rev", "if-rev", "if lock", "if-lock"].iter().any(|it| lowercase.contains(it)),
            "the condition",
        ),
        (text.split('$').skip(1).any(starts_with_variable), "the `$`"),
        (["\\n", "\\r", "\\t", "\\x"].iter().any(|it| text.contains(it)), "the backslash"),
        (words(text).last() == Some("&"), "the `&`"),
        (text.ends_with(is_blank), "the spaces at its end"),
    ];
    let found: Vec<_> =
        checks.iter().filter(|(is_present, _)| *is_present).map(|(_, name)| *name).collect();
    if found.is_empty() {
        return None;
    }

    let meant = format!(
        "text, with {}: without double quotes, the text is the whole rest of the line",
        found.join(" and ")
    );
    Some(Remark::doubtful(text, meant))
}

/// Refuses an unquoted text that ends with `if revision N`. The writer probably meant a condition,
/// and reading those words as text would make the change unconditional.
pub(crate) fn refuse_condition(text: &Token) -> Result<()> {
    let words: Vec<_> = words(&text.text).collect();
    // Tests whether the words from `start` on are `if revision N`, followed by at most a comment.
    let is_condition = |start: usize| match &words[start..] {
        [first, second, number, rest @ ..] => {
            first.eq_ignore_ascii_case("if")
                && second.eq_ignore_ascii_case("revision")
                && number.bytes().all(|byte| byte.is_ascii_digit())
                && rest.first().is_none_or(|word| word.starts_with('#'))
        }
        _ => false,
    };
    if (0..words.len()).any(is_condition) {
        Err(text.error(
            "`if revision` can be a condition or a part of the text: put the text between double \
             quotes",
        ))
    } else {
        Ok(())
    }
}

/// Adds the likely cause to an error if the line has a typographic quote, dash or arrow, which
/// looks like the ASCII syntax of the language but is not.
pub(crate) fn blame_lookalike(line: &str, mut error: ParseError) -> ParseError {
    // A typographic quote can cause an error further right, because it fails to enclose several
    // words. So look for a quote up to the end of the mistake, but for a dash or an arrow only
    // within it.
    let up_to_mistake = line.get(..error.span.end).unwrap_or(line);
    let mistake = line.get(error.span.clone()).unwrap_or_default();
    let quote = words(up_to_mistake).find_map(|word| word.matches(TYPOGRAPHIC_QUOTES).next());
    if let Some(quote) = quote {
        error.message.push_str(&format!("; {quote} is not a quote here, only \" and ' are"));
    } else if let Some(sign) = mistake.matches(['–', '—', '−', '→', '↔']).next() {
        error.message.push_str(&format!("; write {sign} with the plain characters -, < and >"));
    }
    error
}

/// Checks a line that was not valid UTF-8 in its file, and was decoded as Latin-1 instead.
///
/// That encoding is only a guess, so the non-ASCII characters may be wrong. This is harmless in a
/// comment, for example. The line is accepted if it parses to the same statement after those
/// characters are replaced with ASCII characters.
///
/// # Errors
/// If a guessed character matters, as it does in a name or a text.
pub fn check_guess(line: &str) -> Result<()> {
    let to_ascii = |c: char| match c {
        _ if c.is_ascii() => c,
        _ if is_blank(c) => ' ',
        // The unit `µs` means the same as `us`, so a duration with it is accepted.
        'µ' => 'u',
        _ => '?',
    };

    // An unbound variable would be a parse error, so bind every variable that the line mentions.
    // Any values will do, as long as they differ: `partition $a | $b` must not name a server twice.
    // They count down from `u64::MAX`, to differ from the numbers that the line itself has, too.
    let names = line.split('$').skip(1).map(|rest| rest.trim_start_matches('{'));
    let names = names.map(|rest| rest[..name_length(rest)].to_owned());
    let values = (1..).map(|number| Value::Server(jangada_raft::ServerId(u64::MAX - number)));
    let variables: Variables = names.zip(values).collect();

    let ascii_line: String = line.chars().map(to_ascii).collect();
    if parse(line, &variables).ok() == parse(&ascii_line, &variables).ok() {
        return Ok(());
    }

    let first_guessed = line.char_indices().find(|(_, c)| !c.is_ascii());
    let span = first_guessed.map_or(0..0, |(at, c)| at..at + c.len_utf8());
    let message = "this line is not UTF-8, so its characters may be misread: save the file as \
        UTF-8, or write bytes as \\xNN inside double quotes";
    Err(ParseError::new(span, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    fn variables() -> Variables {
        Variables::from([("old".to_owned(), Value::Server(jangada_raft::ServerId(3)))])
    }

    fn canonical(line: &str) -> String {
        match parse(line, &variables()) {
            Ok(statement) => statement.unwrap().to_string(),
            Err(error) => error.message,
        }
    }

    #[test]
    fn lines_are_read_as_people_write_them() {
        for (line, clean) in [
            ("wait 500 ms", "wait 500ms"),
            ("wait 2 Sec # long", "wait 2s"),
            ("wait .5", "wait 500ms"),
            ("wait 1m 30s", "wait 90s"),
            ("speed 200 ms 2", "speed 2 200ms"),
            ("speed 2 1 s", "speed 2 slow"),
            ("delay 1 -> 2 5 ms jitter 1 s", "delay 1 -> 2 5ms jitter 1s"),
            ("loss 10 % 1 -> 2", "loss 10% 1 -> 2"),
            ("heartbeat 50 ms", "heartbeat 50ms"),
            ("election-timeout 150 - 300 ms", "election-timeout 150ms..300ms"),
            ("~crash~1,~2~#~x", "crash 1,2"),
            ("expect content a x if revision 3", "expect content a \"x if revision 3\""),
            ("cat a~", "cat a"),
            ("cat a~b", "cat \"a~b\""),
            ("append~a~x~y", "append a \"x~y\""),
            ("append a ~x", "append a \"~x\""),
            ("append a \"x~y\"~if~revision~1", "append a \"x~y\" if revision 1"),
        ] {
            let [line, clean] = [line, clean].map(|text| text.replace('~', "\u{a0}"));
            assert_eq!(canonical(&line), clean);
        }
    }

    #[test]
    fn lines_with_two_readings_are_refused() {
        for (line, cause) in [
            ("wait 1,5s", "the comma in `1,5`"),
            ("wait 25 h", "at most 24h"),
            ("append a x if revision 7", "between double quotes"),
            ("expect refused append a 'x' IF  Revision 7 # stale", "between double quotes"),
            ("load a as “my notes”", "“ is not a quote here"),
            ("cut 1 → 2", "write → with"),
        ] {
            assert!(canonical(line).contains(cause), "{line}: {}", canonical(line));
        }
    }

    #[test]
    fn remarks_say_how_a_line_was_read() {
        for (line, text, warning) in [
            ("wait 2", "`2` is read as 2 s", false),
            ("loss 0.1", "`0.1` is read as 10%", false),
            ("loss 1", "`1` is read as 100%", true),
            ("speed 2 1", "`1` is read as 1 ms", true),
            ("disk 1 100us", "so 100us can become 1ms", true),
            ("append a 'x'", "`'x'` is read as text, with the quotes:", true),
            ("append a “x” # y", "with the quotes and the comment:", true),
            ("append a x --if-revision 3", "with the condition:", true),
            ("append a $old\\n ", "the `$` and the backslash and the spaces at its end", true),
            ("rename a ‘b’", "a word with its quotes", true),
            ("cat a\u{a0}b", "special character U+00A0", true),
        ] {
            let [remark] = &remarks(line, &variables())[..] else { panic!("{line}") };
            assert!(remark.text.contains(text), "{line}: {remark:?}");
            assert_eq!(remark.is_warning(), warning, "{line}");
            // What `save` writes needs no explanation.
            let clean = remarks(&canonical(line), &variables());
            assert!(clean.iter().all(|remark| remark.kind == Kind::Rounded), "{line}");
        }
        for line in ["wait 2 s", "wait 100us", "loss 0", "speed 1 0", "append a 'tis $5, no#1"] {
            assert_eq!(remarks(line, &variables()), [], "{line}");
        }
    }

    #[test]
    fn latin_1_is_accepted_unless_it_is_data() {
        let file = b"# tu\xe9\rlet a = leader\rcrash\xa0$a # \xe9\rwait 5000\xb5s";
        let scenario = Scenario::parse(file).unwrap();
        assert_eq!((scenario.steps.len(), &*scenario.steps[0].comment), (3, "# tué\n"));
        for line in [&b"append a # \xe9"[..], b"append a \"\xa0\"", b"cat \xb5"] {
            assert!(Scenario::parse(line).unwrap_err().to_string().contains("is not UTF-8"));
        }
    }
}
