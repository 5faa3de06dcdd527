//! A brand's colour, and the colours derived from it so that all text passes WCAG AA.

use std::fmt;

/// The contrast that WCAG AA requires of text.
const CONTRAST_MIN: f64 = 4.5;
/// The darkest background of a link: `--info-bg` in the stylesheet.
const DARKEST_TINT: Colour = Colour([0xe9, 0xf0, 0xf8]);

/// An sRGB colour, written `#rrggbb`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Colour(pub [u8; 3]);

impl Colour {
    pub(crate) const WHITE: Self = Self([0xff; 3]);
    const BLACK: Self = Self([0; 3]);

    /// The contrast ratio as WCAG defines it.
    pub(super) fn contrast(self, other: Self) -> f64 {
        let [one, other] = [self, other].map(|colour| colour.luminance() + 0.05);
        one.max(other) / one.min(other)
    }

    fn luminance(self) -> f64 {
        let [red, green, blue] = self.0.map(|value| match f64::from(value) / 255.0 {
            low if low <= 0.040_45 => low / 12.92,
            high => ((high + 0.055) / 1.055).powf(2.4),
        });
        0.2126 * red + 0.7152 * green + 0.0722 * blue
    }

    /// The colour for text on this one. Black passes wherever white does not.
    pub(crate) fn label(self) -> Self {
        if self.contrast(Self::WHITE) >= CONTRAST_MIN {
            Self::WHITE
        } else {
            Self::BLACK
        }
    }

    /// This colour, darkened just enough to be read on each of the pages' backgrounds.
    pub(crate) fn readable(self) -> Self {
        let shade = |percent: u16| {
            let scale = |value| u8::try_from(u16::from(value) * percent / 100).unwrap_or(value);
            Self(self.0.map(scale))
        };
        let mut shades = (0..=100).rev().map(shade);
        let found = shades.find(|shade| shade.contrast(DARKEST_TINT) >= CONTRAST_MIN);
        found.unwrap_or(Self::BLACK)
    }
}

impl TryFrom<String> for Colour {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const EXPECTED: &str = "expected a colour such as \"#12355b\"";
        let Some(digits) = text.strip_prefix('#') else {
            return Err(format!("{EXPECTED}: it does not start with #"));
        };
        let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
        let rgb = bytes.ok().and_then(|bytes| bytes.try_into().ok());
        rgb.map(Self)
            .ok_or_else(|| format!("{EXPECTED}: \"{digits}\" is not six hexadecimal digits"))
    }
}

impl fmt::Display for Colour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", data_encoding::HEXLOWER.encode(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_colour_gives_buttons_and_links_that_pass_wcag_aa() {
        let stylesheet = include_str!("../../assets/portal.css");
        let backgrounds = ["page", "good-bg", "warn-bg", "bad-bg", "info-bg"].map(|name| {
            let value = stylesheet.split_once(&format!("--{name}: ")).unwrap().1;
            Colour::try_from(value.split_once(';').unwrap().0.to_owned()).unwrap()
        });
        let steps = || (0..=255).step_by(17);
        let pairs = steps().flat_map(|red| steps().map(move |green| (red, green)));
        for colour in
            pairs.flat_map(|(red, green)| steps().map(move |blue| Colour([red, green, blue])))
        {
            assert!(colour.label().contrast(colour) >= 4.5, "{colour}");
            let link = colour.readable();
            assert!(
                backgrounds.iter().all(|one| link.contrast(*one) >= 4.5),
                "{colour}"
            );
            if colour.contrast(Colour::WHITE) >= 5.3 {
                assert_eq!((link, colour.label()), (colour, Colour::WHITE));
            }
        }
    }
}
