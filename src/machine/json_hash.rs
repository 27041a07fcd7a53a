//! Hashes JSON text independently of the order of object members, which is arbitrary in the JSON of
//! a `HashMap`. Nodes of different releases compare the result, so this module does not use a JSON
//! parser, whose output depends on its version and its Cargo features.
//!
//! The text is hashed in one pass. Each member of an object, such as `"a":1`, is hashed separately,
//! and the object's hash is the sum of its members' hashes. So `{"a":1,"b":2}` and `{"b":2,"a":1}`
//! hash alike. The order in an array does matter, so all its elements together count as one member.

use jangada_files::internal::checksum::{self, mix};

/// Text that is nested more deeply is not hashed as JSON, so the order of its members counts.
const MAX_DEPTH: usize = 128;

/// An object or an array whose closing bracket has not been reached yet.
struct Container {
    /// The opening bracket, `{` or `[`.
    bracket: u8,
    /// The hash of the enclosing member, up to and including the bracket.
    hash_before: u64,
    /// The sum of the hashes of the members that have ended.
    member_sum: u64,
}

/// Returns the hash of a JSON object or array. Any difference other than the order of members
/// changes the hash.
///
/// Returns `None` if the text is not enclosed in balanced brackets. Nothing else is validated, so
/// some invalid JSON gets a hash too.
pub(crate) fn hash(text: &[u8]) -> Option<u64> {
    if !matches!(text.first(), Some(b'{' | b'[')) {
        return None;
    }

    // The containers around the current position, innermost last.
    let mut open: Vec<Container> = Vec::new();
    // The hash of the current member, up to `start`.
    let mut hash = 0;
    // The offset of the first byte that has not been hashed yet.
    let mut start = 0;
    let mut bytes = text.iter().copied().enumerate();

    while let Some((at, byte)) = bytes.next() {
        let innermost_bracket = open.last().map(|container| container.bracket);
        match (byte, innermost_bracket) {
            // Skip over a string, in which brackets and commas mean nothing.
            (b'"', _) => loop {
                match bytes.next()?.1 {
                    b'"' => break,
                    b'\\' => _ = bytes.next(),
                    _ => {}
                }
            },
            // A container begins. Save the hash of the enclosing member, and start a new hash.
            (b'{' | b'[', _) if open.len() < MAX_DEPTH => {
                let hash_before = mix(hash, checksum::of(&text[start..=at]));
                open.push(Container { bracket: byte, hash_before, member_sum: 0 });
                hash = 0;
                start = at + 1;
            }
            // A member or an array ends. The hashes of an object's members are added, which makes
            // their order irrelevant. An array is hashed as a single member.
            (b',' | b'}', Some(b'{')) | (b']', Some(b'[')) => {
                let mut container = open.pop()?;
                let member = mix(hash, checksum::of(text[start..at].trim_ascii()));
                container.member_sum = container.member_sum.wrapping_add(mix(member, 1));
                hash = 0;
                start = at + 1;
                if byte == b',' {
                    // Another member of the same object follows.
                    open.push(container);
                } else {
                    // The container ends, so continue with the member that encloses it.
                    hash = mix(container.hash_before, container.member_sum);
                }
            }
            // The nesting is too deep, or a closing bracket does not match.
            (b'{' | b'[' | b'}' | b']', _) => return None,
            _ => {}
        }
    }

    // The text must end with the bracket that closes the outermost value.
    (open.is_empty() && start == text.len()).then(|| mix(hash, text.len() as u64))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn of(text: &str) -> u64 {
        hash(text.as_bytes()).expect(text)
    }

    #[test]
    fn the_order_of_members_does_not_count() {
        assert_eq!(
            of(r#"[{"a":{"x":1,"y":[2]},"b":"}"}]"#),
            of(r#"[{"b":"}","a":{"y":[2],"x":1}}]"#)
        );
        assert_eq!(of("{\n  \"a\": {},\n  \"b\": 2\n}"), of("{\n  \"b\": 2,\n  \"a\": {}\n}"));
    }

    #[test]
    fn other_differences_count() {
        let texts = [
            r#"{"a":1,"b":2}"#,
            r#"{"a":2,"b":1}"#,
            r#"{"a":[1],"b":[2]}"#,
            r#"{"a":[2],"b":[1]}"#,
            r#"{"a":"\",1,2"}"#,
            r#"{"a":"\",2,1"}"#,
            "[1,2]",
            "[2,1]",
            "[[1],[2]]",
            "[[2],[1]]",
            "[]",
            "{}",
        ];
        assert_eq!(BTreeSet::from(texts.map(of)).len(), texts.len());
    }

    #[test]
    fn other_text_has_no_hash() {
        let deep = "[".repeat(MAX_DEPTH + 1) + &"]".repeat(MAX_DEPTH + 1);
        for text in ["", "a,b", "{", "{]", "[1] a", r#"{"a}"#, &deep] {
            assert_eq!(hash(text.as_bytes()), None, "{text}");
        }
    }
}
