//! Renders the `otpauth://` URI that sets up an authenticator app as a self-contained SVG QR code
//! (ISO/IEC 18004).
//!
//! The image contains the TOTP seed, so it is secret and is never stored.

use qrcode::{Color, EcLevel, QrCode};
use zeroize::Zeroizing;

/// The maximum content size. [`crate::otp::totp::uri`] fits even with the longest issuer and ids.
pub const CONTENT_BYTES_MAX: usize = 640;
/// The maximum size of the SVG image.
pub const SVG_BYTES_MAX: usize = 64 * 1024;
/// The width of the white margin that a scanner needs, in modules (the code's small squares). See
/// ISO/IEC 18004, 6.3.8.
const MARGIN: usize = 4;

/// The content is empty or too long for a QR code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a QR code holds 1 to {CONTENT_BYTES_MAX} bytes")]
pub struct InvalidQrContent;

/// Renders a QR code, black on opaque white. Each run of dark modules is one rectangle.
///
/// # Errors
/// `InvalidQrContent` if the content is empty or too long.
pub fn svg(content: &str) -> Result<Zeroizing<String>, InvalidQrContent> {
    if content.is_empty() || content.len() > CONTENT_BYTES_MAX {
        return Err(InvalidQrContent);
    }
    let code =
        QrCode::with_error_correction_level(content, EcLevel::M).map_err(|_| InvalidQrContent)?;
    let width = code.width();
    let side = width.saturating_add(2 * MARGIN);
    // Reserve the capacity first: a reallocation would leave copies of the secret in freed memory.
    let mut svg = Zeroizing::new(String::with_capacity(SVG_BYTES_MAX));
    svg.push_str(&format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {side} {side}" shape-rendering="crispEdges"><path fill="#fff" d="M0 0h{side}v{side}H0z"/><path d=""##
    ));
    let modules = code.into_colors();
    for (y, row) in modules.chunks(width).enumerate() {
        let mut x = MARGIN;
        for run in row.chunk_by(|one, next| one == next) {
            if run.first() == Some(&Color::Dark) {
                let (y, length) = (y.saturating_add(MARGIN), run.len());
                svg.push_str(&format!("M{x} {y}h{length}v1h-{length}z"));
            }
            x = x.saturating_add(run.len());
        }
    }
    svg.push_str("\"/></svg>");
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::otp::qr;
    use crate::otp::totp::{self, Parameters};
    use crate::secret::Seed;

    /// Rasterises the SVG and decodes the QR code, as a camera would.
    fn read(svg: &str) -> String {
        let side: usize = between(svg, "viewBox=\"0 0 ", " ").parse().unwrap();
        let mut dark = vec![false; side * side];
        let strokes = svg.rsplit("d=\"").next().unwrap();
        for stroke in strokes.split('M').skip(1) {
            let (x, rest) = stroke.split_once(' ').unwrap();
            let (y, rest) = rest.split_once('h').unwrap();
            let (length, rest) = rest.split_once("v1h-").unwrap();
            assert!(rest.starts_with(&format!("{length}z")), "{stroke}");
            let (x, y): (usize, usize) = (x.parse().unwrap(), y.parse().unwrap());
            for along in 0..length.parse().unwrap() {
                dark[y * side + x + along] = true;
            }
        }
        const SCALE: usize = 4;
        let shade = |x: usize, y: usize| {
            if dark[y / SCALE * side + x / SCALE] {
                0
            } else {
                255
            }
        };
        let pixels = side * SCALE;
        let mut image = rqrr::PreparedImage::prepare_from_greyscale(pixels, pixels, shade);
        let grids = image.detect_grids();
        assert_eq!(grids.len(), 1);
        grids[0].decode().unwrap().1
    }

    fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
        text.split_once(before)
            .unwrap()
            .1
            .split_once(after)
            .unwrap()
            .0
    }

    #[test]
    fn rendered_qr_code_decodes_to_the_uri() {
        for (seed, account) in [
            (1, "C00001U1"),
            (2, "A"),
            (3, "MOST-CHARACTERS-OF-A-NAME-0123456789"),
        ] {
            let seed = Seed::random(&SeededEntropy::new(seed));
            let uri = totp::uri(&seed, Parameters::default(), "Clearing House", account);
            let uri = uri.unwrap();
            let rendered = qr::svg(&uri).unwrap();
            assert_eq!(read(&rendered), *uri);
            assert!(
                !rendered.contains(&*seed.text()),
                "the SVG has the seed as text"
            );
        }
    }

    #[test]
    fn svg_is_size_limited_and_has_no_external_references() {
        let longest = "x".repeat(CONTENT_BYTES_MAX);
        let rendered = svg(&longest).unwrap();
        assert_eq!(read(&rendered), longest);
        assert!(rendered.len() < SVG_BYTES_MAX, "{} bytes", rendered.len());
        assert_eq!(
            rendered.capacity(),
            SVG_BYTES_MAX,
            "the buffer was reallocated"
        );
        for bad in ["href", "script", "url(", "<image", "<text", "<!"] {
            assert!(!rendered.contains(bad), "{bad}");
        }
        assert_eq!(svg(&format!("{longest}x")).err(), Some(InvalidQrContent));
        assert_eq!(svg("").err(), Some(InvalidQrContent));
    }
}
