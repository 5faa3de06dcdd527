//! Splits DER into its elements without copying, and adapts it to the strict `x509-cert` decoder.

use ring::digest::{SHA256, digest};
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{DecodeOwned, Tag};
use x509_parser::asn1_rs::{Any, FromDer};

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
/// The constructed context-specific tag `[0]`.
pub(crate) const CONTEXT_0: u8 = 0xa0;
const CONSTRUCTED: u8 = 0x20;
const DEPTH_MAX: usize = 16;

/// One tag, length and value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DerElement<'a> {
    pub(crate) tag: u8,
    /// The element's bytes, including its tag and length.
    pub(crate) raw: &'a [u8],
    /// The element's value, without its tag and length.
    pub(crate) content: &'a [u8],
}

impl<'a> DerElement<'a> {
    /// Takes the next element off `input`.
    pub(crate) fn take(input: &mut &'a [u8]) -> Option<Self> {
        let (rest, any) = Any::from_der(input).ok()?;
        let element = Self {
            tag: *input.first()?,
            raw: input.get(..input.len() - rest.len())?,
            content: any.data,
        };
        *input = rest;
        Some(element)
    }

    /// Takes the next element off `input` if it has this tag.
    pub(crate) fn take_tagged(input: &mut &'a [u8], tag: u8) -> Option<Self> {
        (input.first() == Some(&tag))
            .then(|| Self::take(input))
            .flatten()
    }

    /// Parses input that is exactly one element.
    pub(crate) fn parse(mut input: &'a [u8]) -> Option<Self> {
        Self::take(&mut input).filter(|_| input.is_empty())
    }

    pub(crate) fn children(self) -> Option<Vec<Self>> {
        let mut rest = self.content;
        let mut children = Vec::new();
        while !rest.is_empty() {
            children.push(Self::take(&mut rest)?);
        }
        Some(children)
    }

    /// Re-encodes the element so that `x509-cert` can decode it. That crate rejects some valid
    /// object identifiers (`2.25.<uuid>`, `2.999`) and rare string types, so these are replaced.
    /// Two replacements are equal exactly when their originals are.
    fn adapted(self, depth: usize) -> Option<Vec<u8>> {
        if self.tag & CONSTRUCTED != 0 {
            let depth = depth.checked_sub(1)?;
            let children = self.children()?.into_iter();
            let children: Option<Vec<_>> = children.map(|child| child.adapted(depth)).collect();
            Some(encode(self.tag, &children?.concat()))
        } else if self.tag == OBJECT_IDENTIFIER {
            Some(encode(self.tag, oid(self.content)?.as_bytes()))
        } else if Tag::try_from(self.tag).is_err() {
            Some(encode(OCTET_STRING, self.raw))
        } else {
            Some(self.raw.to_vec())
        }
    }
}

/// Parses an object identifier's content, or derives a substitute if `x509-cert` rejects it.
pub(crate) fn oid(content: &[u8]) -> Option<ObjectIdentifier> {
    ObjectIdentifier::from_bytes(content).ok().or_else(|| {
        let hash = digest(&SHA256, content);
        let arcs: Vec<u8> = hash.as_ref().iter().map(|byte| byte & 0x7f).collect();
        ObjectIdentifier::from_bytes(&[&[0x2b], arcs.as_slice()].concat()).ok()
    })
}

/// Re-encodes one element so that `x509-cert` can decode it.
pub(crate) fn adapt(der: &[u8]) -> Option<Vec<u8>> {
    DerElement::parse(der)?.adapted(DEPTH_MAX)
}

/// Decodes DER into an `x509-cert` type, after replacing the values that its decoder would reject.
pub(crate) fn decode<T: DecodeOwned>(der: &[u8]) -> Option<T> {
    T::from_der(&adapt(der)?).ok()
}

pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits: Vec<u8> = length.into_iter().skip_while(|byte| *byte == 0).collect();
    let mut encoded = vec![tag];
    match digits.as_slice() {
        [] => encoded.push(0),
        [short @ 0..0x80] => encoded.push(*short),
        long => {
            encoded.push(0x80 | u8::try_from(long.len()).unwrap_or_default());
            encoded.extend_from_slice(long);
        }
    }
    encoded.extend_from_slice(content);
    encoded
}

/// Encodes an unsigned big-endian number as a DER integer.
pub(crate) fn encode_unsigned(number: &[u8]) -> Vec<u8> {
    let mut digits: Vec<u8> = number
        .iter()
        .copied()
        .skip_while(|byte| *byte == 0)
        .collect();
    if digits.first().is_none_or(|first| *first >= 0x80) {
        digits.insert(0, 0);
    }
    encode(INTEGER, &digits)
}
