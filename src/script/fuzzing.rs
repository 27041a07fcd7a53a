//! The fuzz target and the property tests of the language share this check, which must pass for any
//! line of text.

use jangada_raft::ServerId;
use uuid::Uuid;

use super::complete::{CompletionContext, complete};
use super::help::help_for;
use crate::grammar::parse::parse;
use crate::grammar::statement::{Value, Variables};

/// Checks that a line is parsed, or rejected with an error that points at the mistake; that a
/// statement, written as a line, parses to the same one; and that completion and help work at every
/// position.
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
            assert!(error.excerpt(line).lines().all(|line| line.chars().count() < 200));
        }
    }
    for cursor in 0..=line.len() + 1 {
        assert!(line.get(complete(line, cursor, &context).start..).is_some());
    }
    let _ = help_for(line);
}
