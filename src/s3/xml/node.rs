//! Parses a small XML document into a tree, for the settings whose elements nest and may come in
//! any order. The caller removes the elements that it knows, and then calls `finish`, which fails
//! if any element is left.

use super::{Invalid, Parsed, Parser, Xml, parse};
use crate::codes::{S3Error, S3Result, s3_error};

/// The largest document that is parsed into a tree, in bytes.
const MAX_BYTES: usize = 64 << 10;
/// How many levels of elements with children there may be below the root.
const MAX_DEPTH: usize = 6;

/// An element with either text or other elements.
#[derive(Clone, Default)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) children: Vec<Node>,
}

impl Node {
    /// Parses a document in which only the root and the elements named in `parents` have children.
    pub(crate) fn parse(document: &[u8], root: &str, parents: &[&str]) -> S3Result<Self> {
        if document.len() > MAX_BYTES {
            return Err(s3_error!(
                MaxMessageLengthExceeded,
                "the body of this request may have at most {MAX_BYTES} bytes"
            ));
        }
        let mut node = Self::leaf(root, "");
        parse(document, root, |parser, name| node.read_child(parser, name, parents, MAX_DEPTH))?;
        Ok(node)
    }

    /// Creates an element with text and no children.
    pub(crate) fn leaf(name: &str, text: &str) -> Self {
        Self { name: name.to_owned(), text: text.to_owned(), children: Vec::new() }
    }

    /// Reads the element `name`, whose start tag the parser has just consumed, and adds it to the
    /// children. `depth` is the number of levels of nesting that are still allowed.
    fn read_child(
        &mut self,
        parser: &mut Parser<'_>,
        name: &[u8],
        parents: &[&str],
        depth: usize,
    ) -> Parsed {
        let mut child = Self::leaf(&String::from_utf8_lossy(name), "");
        if parents.contains(&child.name.as_str()) {
            let depth = depth.checked_sub(1).ok_or(Invalid::Structure)?;
            parser
                .for_each_element(|parser, name| child.read_child(parser, name, parents, depth))?;
        } else {
            child.text = parser.text()?;
        }
        self.children.push(child);

        // Refuse text between elements. Otherwise `<Filter>tmp/</Filter>` would be read as an empty
        // filter, which selects everything.
        if parser.has_skipped_text { Err(Invalid::Structure) } else { Ok(()) }
    }

    /// Removes and returns all children with this name.
    pub(crate) fn all(&mut self, name: &str) -> Vec<Self> {
        self.children.extract_if(.., |child| child.name == name).collect()
    }

    /// Removes and returns the first child with this name, if there is one.
    pub(crate) fn optional(&mut self, name: &str) -> Option<Self> {
        self.children.extract_if(.., |child| child.name == name).next()
    }

    /// Removes and returns the first child with this name. Fails if there is none.
    pub(crate) fn required(&mut self, name: &str) -> S3Result<Self> {
        self.optional(name).ok_or_else(|| self.lacks(name))
    }

    /// Returns the error that says that this element lacks the child `name`.
    pub(crate) fn lacks(&self, name: &str) -> S3Error {
        s3_error!(MalformedXML, "`{}` needs the element `{name}`", self.name)
    }

    /// Removes a child, and returns its text. Returns an empty string if there is no such child.
    pub(crate) fn text_of(&mut self, name: &str) -> String {
        self.optional(name).unwrap_or_default().text
    }

    /// Removes a child, and converts its text with `parse`. Returns `None` if there is no such
    /// child, and fails if `parse` rejects the text.
    pub(crate) fn value<T>(
        &mut self,
        name: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> S3Result<Option<T>> {
        let Some(Self { text, .. }) = self.optional(name) else { return Ok(None) };
        match parse(text.trim()) {
            Some(value) => Ok(Some(value)),
            None => Err(s3_error!(InvalidArgument, "`{name}` cannot be {text:?}")),
        }
    }

    /// Checks that the caller has removed all children. A remaining child is one that the caller
    /// did not expect.
    pub(crate) fn finish(self) -> S3Result {
        let Some(Self { name, .. }) = self.children.first() else { return Ok(()) };
        Err(s3_error!(
            MalformedXML,
            "the element {name:?} in `{}` is unknown, repeated or out of place",
            self.name
        ))
    }

    pub(crate) fn write_children(&self, xml: &mut Xml) {
        for child in &self.children {
            if child.children.is_empty() {
                xml.text(&child.name, &child.text);
            } else {
                xml.element(&child.name, |xml| child.write_children(xml));
            }
        }
    }
}
