//! Writes the XML documents of S3 responses. The submodules `parser` and `node` read the XML of
//! requests.

mod node;
mod parser;

use std::fmt::{self, Display, Write};

use bytes::Bytes;

pub(crate) use node::Node;
pub(crate) use parser::{Invalid, Parsed, Parser, any, field, parse};

/// The first line of every document that the server sends.
pub(crate) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// A document that is being written.
pub(crate) struct Xml(String);

/// A writer that appends text to a string, and escapes it for use as the content of an element.
struct Escaping<'a>(&'a mut String);

impl Xml {
    /// Writes a document in the namespace of S3.
    pub(crate) fn document(root: &str, content: impl FnOnce(&mut Self)) -> Bytes {
        Self::with_root(root, r#" xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#, content)
    }

    /// Writes an error or the response to a form, which have no namespace.
    pub(crate) fn without_namespace(root: &str, content: impl FnOnce(&mut Self)) -> Bytes {
        Self::with_root(root, "", content)
    }

    fn with_root(root: &str, attributes: &str, content: impl FnOnce(&mut Self)) -> Bytes {
        let mut xml = Self(format!("{DECLARATION}<{root}{attributes}>"));
        content(&mut xml);
        xml.0.extend(["</", root, ">"]);
        xml.0.into()
    }

    /// Writes an element whose children are written by `content`.
    pub(crate) fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.element_with(name, "", content);
    }

    /// Writes an element with `attributes`, which are not escaped and must begin with a space.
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

    /// Writes an element that contains `value` as escaped text.
    pub(crate) fn text(&mut self, name: &str, value: impl Display) {
        self.element(name, |xml| {
            write!(Escaping(&mut xml.0), "{value}").expect("a string takes any text");
        });
    }

    /// Like `text`, but writes nothing if `value` is `None`.
    pub(crate) fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.text(name, value);
        }
    }
}

impl Write for Escaping<'_> {
    fn write_str(&mut self, mut text: &str) -> fmt::Result {
        let is_special = |byte| matches!(byte, b'<' | b'>' | b'&' | ..b' ');
        while let Some(index) = text.bytes().position(is_special) {
            self.0.push_str(&text[..index]);
            match text.as_bytes()[index] {
                b'<' => self.0.push_str("&lt;"),
                b'>' => self.0.push_str("&gt;"),
                b'&' => self.0.push_str("&amp;"),
                space @ (b'\t' | b'\n' | b'\r') => write!(self.0, "&#{space};")?,
                // XML cannot express the other control characters. No stored object key contains
                // one, but a response may echo text from the request that does.
                _ => self.0.push(char::REPLACEMENT_CHARACTER),
            }
            text = &text[index + 1..];
        }
        self.0.push_str(text);
        Ok(())
    }
}
