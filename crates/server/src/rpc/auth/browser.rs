//! Names the browser of a login from its `User-Agent` header.
//!
//! Only names from these tables are stored, so a thief cannot write on the owner's list of logins.

/// Markers and their names. Browsers also name those that they imitate, so the first match counts.
const BROWSERS: [(&str, &str); 8] = [
    ("Edg", "Edge"),
    ("OPR/", "Opera"),
    ("SamsungBrowser/", "Samsung Internet"),
    ("Firefox/", "Firefox"),
    ("FxiOS/", "Firefox"),
    ("Chrome/", "Chrome"),
    ("CriOS/", "Chrome"),
    ("Safari/", "Safari"),
];
const SYSTEMS: [(&str, &str); 7] = [
    ("Windows", "Windows"),
    ("Android", "Android"),
    ("iPhone", "iPhone"),
    ("iPad", "iPad"),
    ("CrOS", "ChromeOS"),
    ("Macintosh", "macOS"),
    ("Linux", "Linux"),
];

/// Returns the name to store with a token.
pub(super) fn name(user_agent: &str) -> Option<String> {
    let tables = [BROWSERS.as_slice(), SYSTEMS.as_slice()].into_iter();
    let found =
        tables.filter_map(|table| table.iter().find(|(marker, _)| user_agent.contains(marker)));
    let names: Vec<_> = found.map(|(_, name)| *name).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_is_not_mistaken_for_those_that_it_imitates() {
        for (header, expected) in [
            (
                "(Windows NT 10.0) Chrome/126.0 Safari/537.36 Edg/126.0",
                Some("Edge, Windows"),
            ),
            (
                "(Linux; Android 10; K) Chrome/126.0 Mobile Safari/537.36",
                Some("Chrome, Android"),
            ),
            (
                "(iPhone; CPU iPhone OS 17_5 like Mac OS X) Safari/604.1",
                Some("Safari, iPhone"),
            ),
            ("<b>This login is yours</b>", None),
        ] {
            assert_eq!(name(header).as_deref(), expected);
        }
    }
}
