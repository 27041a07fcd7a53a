//! Two file names can look the same and still differ in their bytes: `é` is one character in
//! Unicode's composed form (NFC), and two in the decomposed form (NFD) that macOS writes. This
//! module finds such *twins* of a name, so that an error message can point them out.
//!
//! Use twins for messages only. The normalization tables change with each version of Unicode, so no
//! replicated state may depend on them.

use std::borrow::Cow;

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};

/// Returns the composed form (NFC) of `name`. All twins of a name have the same composed form.
pub fn composed(name: &str) -> Cow<'_, str> {
    ComposingNormalizerBorrowed::new_nfc().normalize(name)
}

fn decomposed(name: &str) -> Cow<'_, str> {
    DecomposingNormalizerBorrowed::new_nfd().normalize(name)
}

/// Returns the likely twins of a name, at most four. The folder and the last component are
/// normalized independently. They can differ in form, because often a user has typed one of them,
/// while the other comes from a disk.
pub fn spellings(name: &str) -> Vec<String> {
    let (folder, last) = name.split_at(name.rfind('/').map_or(0, |at| at + 1));
    let mut found = Vec::new();
    for folder in [composed(folder), decomposed(folder)] {
        for last in [composed(last), decomposed(last)] {
            let twin = format!("{folder}{last}");
            if twin != name && !found.contains(&twin) {
                found.push(twin);
            }
        }
    }
    found
}

/// Returns a message that says that a file with the name `twin` exists, and which Unicode form that
/// name has.
pub fn describe(twin: &str) -> String {
    let form = if composed(twin) == twin {
        "composed characters (NFC)"
    } else if decomposed(twin) == twin {
        "decomposed characters (NFD)"
    } else {
        "both composed and decomposed characters (NFC and NFD)"
    };
    format!("there is a file `{twin}` whose name looks the same, but is other bytes: it has {form}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_another_form_have_twins() {
        assert!(spellings("a/b.txt").is_empty() && spellings("日本").is_empty());
        assert_eq!(spellings("\u{e9}t\u{e9}"), ["e\u{301}te\u{301}"]);
        assert_eq!(
            spellings("\u{e9}/e\u{301}"),
            ["\u{e9}/\u{e9}", "e\u{301}/\u{e9}", "e\u{301}/e\u{301}"]
        );
        assert!(describe("e\u{301}").ends_with("decomposed characters (NFD)"));
    }
}
