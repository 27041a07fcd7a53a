//! Reads the XML documents of S3 requests. The parser calls a closure for each element, and the
//! closure must either read that element or fail.
//!
//! There is deliberately no way to skip an element. So no part of a request is silently ignored,
//! and a document cannot make the parser recurse more deeply than the caller's own closures do.

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, Event};

use crate::codes::{S3Result, s3_error};

/// A parser that is positioned just after a start tag. Each method reads through the matching end
/// tag.
pub(crate) struct Parser<'a> {
    reader: Reader<&'a [u8]>,
    /// Whether there was text between elements, which the parser ignores.
    pub(super) has_skipped_text: bool,
}

/// Why a document is not accepted.
pub(crate) enum Invalid {
    /// It is not well-formed XML, or an element is unknown, missing or repeated.
    Structure,
    /// It has a value that is not allowed.
    Value,
}

pub(crate) type Parsed<T = ()> = Result<T, Invalid>;

/// Reads a document, and calls `child` with the name of each element of its root.
pub(crate) fn parse<'a>(
    document: &'a [u8],
    root: &str,
    mut child: impl FnMut(&mut Parser<'a>, &[u8]) -> Parsed,
) -> S3Result {
    // `<!` may only begin a comment (`<!--`), and not `<![CDATA[` or `<!DOCTYPE`.
    if document.windows(3).any(|start| start.starts_with(b"<!") && start[2] != b'-') {
        return Err(s3_error!(MalformedXML, "CDATA and document types are not accepted"));
    }

    let mut parser = Parser { reader: Reader::from_reader(document), has_skipped_text: false };
    parser.reader.config_mut().expand_empty_elements = true;

    // The document must consist of exactly one element, with the name `root`.
    let mut has_root = false;
    let end = parser.read_elements(&mut |parser, name| {
        let is_second_root = std::mem::replace(&mut has_root, true);
        if is_second_root || name != root.as_bytes() {
            return Err(Invalid::Structure);
        }
        parser.for_each_element(&mut child)
    });
    match end {
        Ok(Event::Eof) if has_root => Ok(()),
        _ => Err(s3_error!(MalformedXML, "the body is not a valid `{root}` document")),
    }
}

impl<'a> Parser<'a> {
    /// Calls `child` with the name of each child element. `child` must consume that element, or
    /// fail.
    pub(crate) fn for_each_element(
        &mut self,
        mut child: impl FnMut(&mut Self, &[u8]) -> Parsed,
    ) -> Parsed {
        match self.read_elements(&mut child)? {
            Event::End(_) => Ok(()),
            _ => Err(Invalid::Structure),
        }
    }

    /// Returns the text of the current element. Fails if the element has child elements.
    pub(crate) fn text(&mut self) -> Parsed<String> {
        let mut text = String::new();
        loop {
            match self.next()? {
                Event::Text(part) => text += str::from_utf8(&part).or(Err(Invalid::Structure))?,
                Event::GeneralRef(name) => text.push(character(&name).ok_or(Invalid::Structure)?),
                Event::Comment(_) | Event::PI(_) => {}
                Event::End(_) => return Ok(text),
                _ => return Err(Invalid::Structure),
            }
        }
    }

    /// Calls `child` for each element at the current level. Returns the event that ends the level:
    /// the parent's end tag, or the end of the document.
    fn read_elements(
        &mut self,
        child: &mut dyn FnMut(&mut Self, &[u8]) -> Parsed,
    ) -> Parsed<Event<'a>> {
        loop {
            match self.next()? {
                Event::Start(tag) => child(self, tag.name().as_ref())?,
                end @ (Event::End(_) | Event::Eof) => return Ok(end),
                Event::GeneralRef(name) if character(&name).is_none() => {
                    return Err(Invalid::Structure);
                }
                Event::Text(text) => self.has_skipped_text |= !text.trim_ascii().is_empty(),
                _ => {}
            }
        }
    }

    /// Returns the next event. The reader checks that each end tag matches its start.
    fn next(&mut self) -> Parsed<Event<'a>> {
        self.reader.read_event().or(Err(Invalid::Structure))
    }
}

/// Returns the character for which a reference such as `&quot;` or `&#34;` stands. Returns `None`
/// if the reference is unknown, or if XML does not allow the character.
fn character(reference: &BytesRef<'_>) -> Option<char> {
    let resolve_named = || resolve_xml_entity(str::from_utf8(reference).ok()?)?.chars().next();
    let is_allowed =
        |it: &char| matches!(it, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
    let numeric = reference.resolve_char_ref().ok()?;
    numeric.or_else(resolve_named).filter(is_allowed)
}

/// Parses the text of an element into `slot`. Fails if the slot is already filled, because the
/// element may occur only once.
pub(crate) fn field<T>(
    parser: &mut Parser<'_>,
    slot: &mut Option<T>,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Parsed {
    let value = parse(&parser.text()?).ok_or(Invalid::Value)?;
    match slot.replace(value) {
        Some(_) => Err(Invalid::Structure),
        None => Ok(()),
    }
}

/// Accepts any text. Pass this to [`field`] for an element whose value needs no validation.
pub(crate) fn any(text: &str) -> Option<String> {
    Some(text.to_owned())
}
