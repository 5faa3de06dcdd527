//! Finds the reasons for which a browser would not show an image of the brand.

use quick_xml::NsReader;
use quick_xml::events::{BytesStart, Event};
use quick_xml::name::ResolveResult;

use crate::config::brand::Logo;

const SVG_NAMESPACE: &str = "http://www.w3.org/2000/svg";
const XML_ENTITIES: [&str; 5] = ["amp", "lt", "gt", "quot", "apos"];
/// The first bytes of a format, and those that end its data.
const RASTER_FORMATS: [(&[u8], &[u8]); 2] = [
    (b"\x89PNG\r\n\x1a\n", b"IEND"),
    (b"\xff\xd8\xff", b"\xff\xd9"),
];
/// Browsers also recognise these by their content, whatever the file is called.
const OTHER_RASTER_FORMATS: [&[u8]; 4] = [b"GIF8", b"RIFF", b"BM", b"\0\0"];

/// Returns why no browser would show this image.
pub(super) fn problem(image: &Logo) -> Option<String> {
    let bytes = &image.bytes[..];
    let raster = RASTER_FORMATS
        .iter()
        .find(|(start, _)| bytes.starts_with(start));
    if bytes.is_empty() {
        Some("the file is empty".to_owned())
    } else if image.media_type == "image/svg+xml" && raster.is_some() {
        Some("it is a PNG or JPEG image; give the file that extension".to_owned())
    } else if image.media_type == "image/svg+xml" {
        check_svg(bytes).err()
    } else if let Some((_, end)) = raster {
        let is_complete = bytes.windows(end.len()).any(|part| part == *end);
        (!is_complete).then(|| "the image is cut off; copy the file again".to_owned())
    } else {
        let is_known = OTHER_RASTER_FORMATS
            .iter()
            .any(|start| bytes.starts_with(start));
        (!is_known).then(|| "its content is not a PNG or JPEG image".to_owned())
    }
}

fn check_svg(bytes: &[u8]) -> Result<(), String> {
    if bytes.starts_with(b"\x1f\x8b") {
        return Err("it is compressed; save it as plain SVG".to_owned());
    }
    // XML may declare a legacy encoding, and only the markup is checked.
    let text = decode::text::lossy(bytes);
    let text = text.as_str();
    let mut reader = NsReader::from_str(text);
    reader.config_mut().expand_empty_elements = true;
    let (mut depth, mut elements, mut has_doctype) = (0_usize, 0_usize, false);
    loop {
        let position = usize::try_from(reader.buffer_position()).unwrap_or(usize::MAX);
        let malformed = |cause: &str| {
            let line = text.get(..position).unwrap_or(text).matches('\n').count() + 1;
            format!("line {line}: {cause}, so it is not well-formed XML")
        };
        match reader.read_event() {
            Err(error) => return Err(malformed(&error.to_string())),
            Ok(Event::Start(tag)) => {
                check_element(&reader, &tag, depth == 0, &malformed)?;
                depth += 1;
                elements += 1;
            }
            Ok(Event::End(_)) => depth = depth.saturating_sub(1),
            Ok(Event::DocType(_)) => has_doctype = true,
            Ok(Event::Decl(_)) if position > 0 => {
                return Err(malformed("<?xml is not the very first text"));
            }
            Ok(Event::GeneralRef(entity))
                if !has_doctype && !entity.is_char_ref() && !XML_ENTITIES.contains(&&*entity) =>
            {
                return Err(malformed(&format!("&{}; is not defined", &*entity)));
            }
            Ok(Event::Eof) if depth > 0 => return Err(malformed("an element is not closed")),
            Ok(Event::Eof) if elements < 2 => return Err("it holds no SVG drawing".to_owned()),
            Ok(Event::Eof) => return Ok(()),
            Ok(_) => {}
        }
    }
}

fn check_element(
    reader: &NsReader<&[u8]>,
    tag: &BytesStart<'_>,
    is_root: bool,
    malformed: &dyn Fn(&str) -> String,
) -> Result<(), String> {
    let undeclared = |prefix: &str| malformed(&format!("xmlns:{prefix} is not declared"));
    let (namespace, name) = reader.resolver().resolve_element(tag.name());
    let name = name.into_inner();
    let is_svg = match namespace {
        ResolveResult::Unknown(prefix) => return Err(undeclared(&prefix)),
        // Some editors write the namespace as an entity.
        ResolveResult::Bound(uri) => uri.0 == SVG_NAMESPACE || uri.0.starts_with('&'),
        ResolveResult::Unbound => false,
    };
    if is_root && name != "svg" {
        return Err("its first element is not <svg>".to_owned());
    }
    if is_root && !is_svg {
        return Err(format!("its <svg> element lacks xmlns=\"{SVG_NAMESPACE}\""));
    }
    for attribute in tag.attributes() {
        let attribute = attribute.map_err(|_| malformed("an attribute is unquoted or repeated"))?;
        let (namespace, key) = reader.resolver().resolve_attribute(attribute.key);
        if let ResolveResult::Unknown(prefix) = namespace {
            return Err(undeclared(&prefix));
        }
        let target = attribute.value.trim_start();
        let is_embedded = target.starts_with('#') || target.starts_with("data:");
        if matches!(name, "image" | "use") && key.into_inner() == "href" && !is_embedded {
            return Err(format!(
                "an <{name}> element refers to another file, which an image may not load; embed it"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem_of(media_type: &'static str, bytes: &[u8]) -> String {
        let bytes = bytes.to_vec().into();
        problem(&Logo { media_type, bytes }).unwrap_or_default()
    }

    fn svg(content: &str) -> String {
        format!("<svg xmlns='{SVG_NAMESPACE}' viewBox='0 0 9 9'>{content}</svg>")
    }

    #[test]
    fn svg_files_as_editors_write_them_are_accepted() {
        let plain = svg("<style>.a{fill:red}</style><text class='a'>A &amp; B&#160;</text>");
        for text in [
            include_str!("../../../assets/logo.svg").to_owned(),
            format!("\u{feff}<?xml version='1.0'?>\r\n<!-- a comment -->\r\n{plain}\r\n"),
            format!("<!DOCTYPE svg [<!ENTITY ns '{SVG_NAMESPACE}'>]><svg xmlns='&ns;'><g/></svg>"),
            svg(
                "<use xmlns:xlink='http://www.w3.org/1999/xlink' xlink:href='#a' xml:space='preserve'/>",
            ),
            svg("<a href='https://example.com'><image href='data:image/png;base64,AA=='/></a>"),
        ] {
            assert_eq!(problem_of("image/svg+xml", text.as_bytes()), "", "{text}");
        }
    }

    #[test]
    fn each_reason_for_an_invisible_svg_is_named() {
        for (text, cause) in [
            ("<svg><rect/></svg>".to_owned(), "lacks xmlns"),
            (svg("<g/>").replace("http:", "https:"), "lacks xmlns"),
            (format!("<html>{}</html>", svg("<g/>")), "not <svg>"),
            (svg("<use xlink:href='#a'/>"), "xmlns:xlink is not"),
            (svg("<sodipodi:namedview/>"), "xmlns:sodipodi is not"),
            (svg("\n<text>A&nbsp;B</text>"), "line 2: &nbsp; is not"),
            (svg("<text>A & B</text>"), "not well-formed"),
            (svg("<g>"), "not well-formed"),
            (svg("<g/>").replace("</svg>", ""), "not closed"),
            (svg("<rect x=1/>"), "unquoted"),
            (
                format!("\n<?xml version='1.0'?>{}", svg("<g/>")),
                "very first",
            ),
            (svg("<image href='logo.png'/>"), "another file"),
            (svg(""), "no SVG drawing"),
            ("version 1\n".to_owned(), "no SVG drawing"),
            (String::new(), "empty"),
        ] {
            let found = problem_of("image/svg+xml", text.as_bytes());
            assert!(found.contains(cause), "{text}: {found}");
        }
    }

    #[test]
    fn content_must_be_complete_and_of_a_kind_that_fits_the_extension() {
        let png = b"\x89PNG\r\n\x1a\n....IEND....";
        assert_eq!(problem_of("image/png", png), "");
        assert_eq!(problem_of("image/jpeg", png), "");
        for (media_type, bytes, cause) in [
            ("image/png", &png[..10], "cut off"),
            ("image/png", b"<svg/>", "not a PNG"),
            ("image/svg+xml", png, "that extension"),
            ("image/svg+xml", b"\x1f\x8b\x08", "compressed"),
        ] {
            assert!(problem_of(media_type, bytes).contains(cause), "{cause}");
        }
    }
}
