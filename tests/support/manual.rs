//! Finds the code blocks of the manual, so that tests can run them.

/// Returns the language and the text of each code block of a page.
pub(crate) fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').expect("a block begins on a new line"))
}

/// Returns the text of each code block in this language.
pub(crate) fn blocks_in<'a>(language: &str, page: &'a str) -> Vec<&'a str> {
    blocks(page).filter(|(it, _)| *it == language).map(|(_, text)| text).collect()
}

/// Returns the first code block that begins with this text.
pub(crate) fn block<'a>(page: &'a str, beginning: &str) -> &'a str {
    let found = blocks(page).find(|(_, text)| text.starts_with(beginning));
    found.unwrap_or_else(|| panic!("the page has lost its block {beginning:?}")).1
}
