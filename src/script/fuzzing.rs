//! A check of the console language's parser, completion and help that must pass for any line of
//! text. The fuzz target and the property tests share it.

use jangada_raft::ServerId;
use uuid::Uuid;

use super::complete::{CompletionContext, complete};
use super::help::help_for;
use crate::grammar::parse::parse;
use crate::grammar::statement::{Value, Variables};

/// Checks three properties of a line:
/// - It either parses, or is rejected with an error that points into the line.
/// - A parsed statement, formatted as a line, parses to the same statement.
/// - Completion works at every position, and help does not panic.
pub fn check_line(line: &str) {
    let variables = Variables::from([
        ("f".to_owned(), Value::File(Uuid::from_u128(0xf00d))),
        ("old".to_owned(), Value::Server(ServerId(3))),
    ]);
    let context = CompletionContext {
        servers: vec![ServerId(3)],
        files: vec!["my notes".to_owned()],
        holders: vec!["ada".to_owned()],
        variables: variables.keys().cloned().collect(),
    };

    match parse(line, &variables) {
        Ok(Some(statement)) => {
            let text = statement.to_string();
            assert_eq!(parse(&text, &variables), Ok(Some(statement)), "{text}");
        }
        Ok(None) => {}
        Err(error) => {
            assert!(line.get(error.span.clone()).is_some() && !error.message.is_empty());
            // The excerpt must stay short, however long the line is.
            assert!(error.excerpt(line).lines().all(|row| row.chars().count() < 200));
        }
    }

    // The positions include those inside a character, and one beyond the end of the line.
    for cursor in 0..=line.len() + 1 {
        assert!(line.get(complete(line, cursor, &context).start..).is_some());
    }
    let _ = help_for(line);
}
