//! This test pins the language of the console and of scenarios. `scripts/check upgrade` runs the
//! scenarios of the releases, too, and `scripts/check lessons` solves their lessons.

use std::fs;

use jangada_script::internal::{Variables, parse};

use crate::facts::golden;

/// In a line of the file, `a|b` stands for two words that mean the same.
#[test]
fn statements_and_their_other_spellings_stay() {
    let lines = fs::read_to_string(golden("promises/statements.txt")).unwrap();
    let meaning = |line: &str| match parse(line, &Variables::default()) {
        Ok(statement) => statement.unwrap(),
        Err(error) => panic!("`{line}`: {error}"),
    };
    for line in lines.lines() {
        let spellings: Vec<_> =
            match line.split(' ').find(|word| word.len() > 1 && word.contains('|')) {
                Some(words) => words.split('|').map(|word| line.replacen(words, word, 1)).collect(),
                None => vec![line.to_owned()],
            };
        for spelling in &spellings {
            assert_eq!(meaning(spelling), meaning(&spellings[0]), "{spelling}");
        }
    }
}
