//! Hashes JSON text independently of the order of object members, which is arbitrary in the JSON of
//! a `HashMap`. Nodes of different releases compare the result, so this module does not use a JSON
//! parser, whose output depends on its version and its Cargo features.

use jangada_files::internal::checksum::{self, mix};

/// Text that is nested more deeply is not hashed as JSON, so the order of its members counts.
const MAX_DEPTH: usize = 128;

/// Returns the hash of a JSON object or array, or `None` for most other text. Any difference other
/// than the order of members changes the hash.
pub(crate) fn hash(text: &[u8]) -> Option<u64> {
    if !matches!(text.first(), Some(b'{' | b'[')) {
        return None;
    }

    // For each open bracket: the bracket, the hash before it, and the sum of its finished members.
    let mut open: Vec<(u8, u64, u64)> = Vec::new();
    let mut hash = 0;
    // The offset of the first byte that has not been hashed yet.
    let mut start = 0;
    let mut bytes = text.iter().copied().enumerate();

    while let Some((at, byte)) = bytes.next() {
        match (byte, open.last()) {
            // Skip over a string, in which brackets and commas mean nothing.
            (b'"', _) => loop {
                match bytes.next()?.1 {
                    b'"' => break,
                    b'\\' => _ = bytes.next(),
                    _ => {}
                }
            },
            (b'{' | b'[', _) if open.len() < MAX_DEPTH => {
                open.push((byte, mix(hash, checksum::of(&text[start..=at])), 0));
                hash = 0;
                start = at + 1;
            }
            // A member or an array ends. The hashes of an object's members are added, which makes
            // their order irrelevant. An array is hashed as a single member.
            (b',' | b'}', Some((b'{', ..))) | (b']', Some((b'[', ..))) => {
                let (bracket, before, sum) = open.pop()?;
                let member = mix(hash, checksum::of(text[start..at].trim_ascii()));
                let sum = sum.wrapping_add(mix(member, 1));
                hash = 0;
                start = at + 1;
                match byte {
                    b',' => open.push((bracket, before, sum)),
                    _ => hash = mix(before, sum),
                }
            }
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
