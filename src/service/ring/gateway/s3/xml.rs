//! Writes the XML of responses, and reads that of requests.

use super::error::{S3Error, S3Result};
use quick_xml::Reader;
use quick_xml::escape::{escape, resolve_xml_entity};
use quick_xml::events::Event;
use std::fmt::Display;

/// Maximum length of a request's XML, in bytes. 10,000 parts with their checksums fit.
pub(super) const BYTES_MAX: u64 = 4 << 20;
const ELEMENTS_MAX: usize = 60_000;
const DEPTH_MAX: usize = 4;

/// An element that is being written.
pub(super) struct Xml {
    name: &'static str,
    inside: String,
}

impl Xml {
    pub(super) fn new(name: &'static str) -> Self {
        Xml { name, inside: String::new() }
    }

    /// Adds an element with a text.
    #[must_use]
    pub(super) fn with(mut self, name: &str, text: impl Display) -> Self {
        // XML cannot hold most control characters. No name has one, but a refused request may.
        let text = text.to_string().replace(|it: char| it < ' ', "\u{fffd}");
        self.inside.extend(["<", name, ">", &escape(text), "</", name, ">"]);
        self
    }

    /// Adds an element if there is a text.
    #[must_use]
    pub(super) fn with_any(self, name: &str, text: Option<impl Display>) -> Self {
        text.into_iter().fold(self, |xml, text| xml.with(name, text))
    }

    #[must_use]
    pub(super) fn with_all(mut self, children: impl IntoIterator<Item = Xml>) -> Self {
        for Xml { name, inside } in children {
            self.inside.extend(["<", name, ">", &inside, "</", name, ">"]);
        }
        self
    }

    /// Returns the element as the root of a response, without the declaration.
    pub(super) fn into_text(self) -> String {
        let Xml { name, inside } = self;
        // An error has no namespace, because clients recognise one in a response with status 200 by its plain name.
        let space = if name == "Error" { "" } else { " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"" };
        format!("<{name}{space}>{inside}</{name}>")
    }
}

/// An element that was read.
#[derive(Default, Debug)]
pub(super) struct Element {
    pub(super) name: String,
    /// With all its spaces, which may belong to a key.
    pub(super) text: String,
    children: Vec<Element>,
}

pub(super) fn malformed(why: impl Display) -> S3Error {
    S3Error::bad("MalformedXML", format!("the XML is not valid: {why}"))
}

impl Element {
    /// Reads a whole document whose root has this `name`.
    pub(super) fn read(bytes: &[u8], name: &str) -> S3Result<Element> {
        let mut reader = Reader::from_str(str::from_utf8(bytes).map_err(malformed)?);
        reader.config_mut().expand_empty_elements = true;
        let (mut current, mut parents, mut count) = (Element::default(), Vec::new(), 0);
        loop {
            match reader.read_event().map_err(malformed)? {
                Event::Start(_) if count >= ELEMENTS_MAX || parents.len() >= DEPTH_MAX => {
                    return Err(malformed(format!("it has more than {ELEMENTS_MAX} elements or {DEPTH_MAX} levels")));
                }
                Event::Start(start) => {
                    let child = Element { name: start.local_name().as_ref().into(), ..Element::default() };
                    parents.push(std::mem::replace(&mut current, child));
                    count += 1;
                }
                Event::End(_) => {
                    let parent = parents.pop().ok_or_else(|| malformed("an end has no start"))?;
                    let child = std::mem::replace(&mut current, parent);
                    current.children.push(child);
                }
                Event::Text(text) => current.text += &text.xml10_content(),
                Event::CData(text) => current.text += &text.xml10_content(),
                Event::GeneralRef(entity) => match entity.resolve_char_ref().map_err(malformed)? {
                    Some(character) => current.text.push(character),
                    None => {
                        current.text += resolve_xml_entity(&entity).ok_or_else(|| malformed("an unknown entity"))?
                    }
                },
                Event::DocType(_) => return Err(malformed("it has a DOCTYPE")),
                Event::Eof => break,
                _ => {}
            }
        }
        match current.children.pop() {
            Some(root) if root.name == name && parents.is_empty() && current.children.is_empty() => Ok(root),
            _ => Err(malformed(format!("it must be one whole element {name}"))),
        }
    }

    /// Refuses all children except those that are `known`: each might change the meaning of the request.
    pub(super) fn check_children(&self, known: impl Fn(&str) -> bool) -> S3Result<()> {
        let other = self.children.iter().find(|child| !known(&child.name));
        other.map_or(Ok(()), |child| Err(S3Error::unsupported(format!("the element {:.64}", child.name))))
    }

    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the text of the only child with this name.
    pub(super) fn text_of(&self, name: &str) -> S3Result<Option<&str>> {
        let mut all = self.children.iter().filter(|child| child.name == name);
        match (all.next(), all.next()) {
            (Some(only), None) if only.children.is_empty() => Ok(Some(&only.text)),
            (None, _) => Ok(None),
            _ => Err(malformed(format!("{name} must be one text"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_comes_back_exactly() {
        for text in [" a & b ", "<\"'>", "&amp;", "]]>", "\u{1F40D}"] {
            let written = Xml::new("Delete").with("Key", text).into_text();
            assert_eq!(Element::read(written.as_bytes(), "Delete").unwrap().text_of("Key"), Ok(Some(text)));
        }
        let mixed = Element::read(b"<?xml version='1.0'?><s:A xmlns:s='x'><K>a&#x20;<![CDATA[<]]></K></s:A>", "A");
        assert_eq!(mixed.unwrap().text_of("K"), Ok(Some("a <")));
    }

    #[test]
    fn doubtful_and_oversized_documents_are_refused() {
        let (deep, wide) = ("<A>".repeat(100_000), format!("<A>{}</A>", "<B/>".repeat(ELEMENTS_MAX)));
        for text in
            ["", "<A>", "<A></B>", "<B/>", "<A/><A/>", "<A/><A>", "<!DOCTYPE A><A/>", "<A>&x;</A>", &deep, &wide]
        {
            assert!(Element::read(text.as_bytes(), "A").is_err(), "{text:.40}");
        }
        assert!(Element::read(b"<A><K>1</K><K>2</K></A>", "A").unwrap().text_of("K").is_err());
    }
}
