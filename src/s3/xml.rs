//! Writes the XML documents of responses, and parses those of requests. The parser is strict, so
//! that no part of a request is silently ignored.

use std::fmt::{self, Display, Write};

use bytes::Bytes;
use s3s::xml::{DeError, DeResult, Deserializer};
use s3s::{S3Result, s3_error};

/// A document that is being written.
pub(crate) struct Xml(String);

/// Writes text as the content of an element.
struct Escaping<'a>(&'a mut String);

impl Xml {
    /// Writes a document in the namespace of S3.
    pub(crate) fn document(root: &str, content: impl FnOnce(&mut Self)) -> Bytes {
        Self::with_root(root, r#" xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#, content)
    }

    /// Writes an error, which has no namespace.
    pub(crate) fn error(content: impl FnOnce(&mut Self)) -> Bytes {
        Self::with_root("Error", "", content)
    }

    fn with_root(root: &str, attributes: &str, content: impl FnOnce(&mut Self)) -> Bytes {
        let mut xml =
            Self(format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<{root}{attributes}>"));
        content(&mut xml);
        xml.0.extend(["</", root, ">"]);
        xml.0.into()
    }

    pub(crate) fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.element_with(name, "", content);
    }

    /// `attributes` are written as they are, and begin with a blank.
    pub(crate) fn element_with(
        &mut self,
        name: &str,
        attributes: &'static str,
        content: impl FnOnce(&mut Self),
    ) {
        self.0.extend(["<", name, attributes, ">"]);
        content(self);
        self.0.extend(["</", name, ">"]);
    }

    pub(crate) fn text(&mut self, name: &str, value: impl Display) {
        self.element(name, |xml| {
            write!(Escaping(&mut xml.0), "{value}").expect("a string takes any text");
        });
    }

    pub(crate) fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.text(name, value);
        }
    }
}

impl Write for Escaping<'_> {
    fn write_str(&mut self, mut text: &str) -> fmt::Result {
        let is_special = |byte| matches!(byte, b'<' | b'>' | b'&' | ..b' ');
        while let Some(place) = text.bytes().position(is_special) {
            self.0.push_str(&text[..place]);
            match text.as_bytes()[place] {
                b'<' => self.0.push_str("&lt;"),
                b'>' => self.0.push_str("&gt;"),
                b'&' => self.0.push_str("&amp;"),
                space @ (b'\t' | b'\n' | b'\r') => write!(self.0, "&#{space};")?,
                // XML cannot express this character. No key contains one, but a request may.
                _ => self.0.push(char::REPLACEMENT_CHARACTER),
            }
            text = &text[place + 1..];
        }
        self.0.push_str(text);
        Ok(())
    }
}

/// Reads a document, and calls `child` for each element of its root. Unlike the parsers of s3s,
/// callers skip no element, so nothing is ignored and nothing nests deeper than they go.
pub(crate) fn parse<'a>(
    document: &'a [u8],
    root: &str,
    child: impl FnMut(&mut Deserializer<'a>, &[u8]) -> DeResult,
) -> S3Result {
    // s3s drops CDATA sections, and would make another key of one that contains any.
    if document.windows(3).any(|start| start.starts_with(b"<!") && start[2] != b'-') {
        return Err(s3_error!(MalformedXML, "CDATA and document types are not accepted"));
    }
    let mut parser = Deserializer::new(document);
    let parsed = parser.named_element(root, |parser| parser.for_each_element(child));
    parsed
        .and_then(|()| parser.expect_eof())
        .map_err(|_| s3_error!(MalformedXML, "the body is no valid `{root}` document"))
}

/// Reads the text of an element that may occur only once.
pub(crate) fn field<T>(
    parser: &mut Deserializer<'_>,
    slot: &mut Option<T>,
    parse: impl FnOnce(&str) -> Option<T>,
) -> DeResult {
    let value = parser.text(|text| parse(text).ok_or(DeError::InvalidContent))?;
    slot.replace(value).map_or(Ok(()), |_| Err(DeError::DuplicateField))
}

/// For a [`field`] that may be any text.
pub(crate) fn any(text: &str) -> Option<String> {
    Some(text.to_owned())
}
