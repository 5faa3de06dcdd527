//! Serves the runbooks beside the status page.
//!
//! They are part of the binary, so they match its release and open while everything else is down.

use std::collections::BTreeMap;

use askama::Template;
use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd, html};
use url::Url;

macro_rules! pages {
    ($($path:literal,)*) => {
        &[$((concat!("/docs/", $path), include_str!(concat!("../../../../docs/", $path))),)*]
    };
}

/// The URL path and the Markdown of each runbook, of the other pages that findings name, and of
/// the rules that hold the runbooks' reasons.
const PAGES: &[(&str, &str)] = pages![
    "login/openid-connect.md",
    "operate/approvals.md",
    "operate/audit-events.md",
    "operate/configuration.md",
    "operate/expiry.md",
    "operate/findings.md",
    "operate/mail.md",
    "operate/monitoring.md",
    "operate/operations.md",
    "operate/timetable.md",
    "rules/access-reviews.md",
    "rules/accounts.md",
    "rules/certificates.md",
    "rules/evidence.md",
    "rules/key-custody.md",
    "rules/removed-access.md",
    "rules/replication.md",
    "rules/smartcards.md",
    "rules/witness.md",
    "runbooks/abandon.md",
    "runbooks/alerts.md",
    "runbooks/backup.md",
    "runbooks/certificates.md",
    "runbooks/clock.md",
    "runbooks/drill.md",
    "runbooks/expired-certificates.md",
    "runbooks/incident.md",
    "runbooks/keycloak.md",
    "runbooks/leave.md",
    "runbooks/lost-hsm.md",
    "runbooks/move.md",
    "runbooks/nodes.md",
    "runbooks/promotion.md",
    "runbooks/protection.md",
    "runbooks/rebuild.md",
    "runbooks/recover.md",
    "runbooks/reinstate.md",
    "runbooks/release.md",
    "runbooks/restore.md",
    "runbooks/restore-drill.md",
    "runbooks/rotate-ca.md",
    "runbooks/shadow-drill.md",
    "runbooks/switchover.md",
    "runbooks/unplanned.md",
    "runbooks/upgrade.md",
    "runbooks/witness.md",
];

fn markdown(path: &str) -> Option<&'static str> {
    let page = PAGES.iter().find(|(known, _)| *known == path);
    page.map(|(_, markdown)| *markdown)
}

/// A finding's runbook.
pub(super) struct RunbookLink {
    /// Such as `docs/runbooks/alerts.md#nobody-serves`.
    pub(super) name: String,
    /// `None` for a page that this release lacks, which a newer node may name.
    pub(super) url: Option<String>,
}

impl RunbookLink {
    pub(super) fn new(name: &str) -> Self {
        let url = format!("/{name}");
        let page = markdown(url.split('#').next().unwrap_or_default());
        Self {
            name: name.to_owned(),
            url: page.map(|_| url),
        }
    }
}

/// A sentence from a node, in which each mention of a served page is a link.
#[derive(PartialEq, Eq, Template)]
#[template(
    ext = "html",
    source = r#"{% for (text, is_link) in pieces %}{% if *is_link %}<a href="/{{ text }}">{{ text }}</a>{% else %}{{ text }}{% endif %}{% endfor %}"#
)]
pub(super) struct LinkedText {
    pieces: Vec<(String, bool)>,
}

impl LinkedText {
    pub(super) fn new(text: &str) -> Self {
        let mut pieces = Vec::new();
        for word in text.split_inclusive(' ') {
            let name = word.trim_end_matches([' ', '.', ',', ';', ':', ')']);
            if RunbookLink::new(name).url.is_some() {
                pieces.push((name.to_owned(), true));
                pieces.push((
                    word.strip_prefix(name).unwrap_or_default().to_owned(),
                    false,
                ));
            } else {
                pieces.push((word.to_owned(), false));
            }
        }
        Self { pieces }
    }
}

/// A page of the manual, as HTML.
pub(super) struct Runbook {
    pub(super) title: &'static str,
    pub(super) html: String,
}

impl Runbook {
    /// Renders the page at this URL path, if there is one.
    pub(super) fn render(path: &str) -> Option<Self> {
        let source = markdown(path)?;
        let base = Url::parse("file:///").ok()?.join(path).ok()?;
        let mut events: Vec<Event<'_>> = Parser::new_ext(source, Options::ENABLE_TABLES).collect();
        add_anchors(&mut events);
        // A link to a page that is not served keeps only its text. So does an image.
        let mut is_served = true;
        events.retain(|event| {
            if let Event::Start(Tag::Link { dest_url, .. }) = event {
                is_served = base
                    .join(dest_url)
                    .is_ok_and(|url| url.scheme() == "https" || markdown(url.path()).is_some());
            }
            let is_link = matches!(
                event,
                Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link)
            );
            let is_image = matches!(
                event,
                Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image)
            );
            !is_image && (!is_link || is_served)
        });
        let mut html = String::from("<article class=\"card runbook\" lang=\"en\" dir=\"ltr\">");
        html::push_html(&mut html, events.into_iter());
        html.push_str("</article>");
        Some(Self {
            title: source.lines().next()?.trim_start_matches("# "),
            html,
        })
    }
}

/// Gives each heading the id that links in the manual use.
fn add_anchors(events: &mut [Event<'_>]) {
    let mut repeats = BTreeMap::<String, u32>::new();
    let (mut heading, mut title) = (None, String::new());
    for event in events {
        if let Event::Start(Tag::Heading { id, .. }) = event {
            (heading, title) = (Some(id), String::new());
        } else if let Event::Text(text) | Event::Code(text) = event {
            title.push_str(text);
        } else if let Event::End(TagEnd::Heading(_)) = event
            && let Some(id) = heading.take()
        {
            let mut slug = title.to_lowercase().replace(' ', "-");
            slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
            let earlier = repeats.entry(slug.clone()).or_default();
            if *earlier > 0 {
                slug = format!("{slug}-{earlier}");
            }
            *earlier += 1;
            *id = Some(CowStr::from(slug));
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::health::Code;

    use super::*;

    fn resolves(url: &str) -> bool {
        let (path, anchor) = url.split_once('#').unwrap_or((url, ""));
        Runbook::render(path).is_some_and(|page| {
            anchor.is_empty() || page.html.contains(&format!("id=\"{anchor}\""))
        })
    }

    #[test]
    fn every_findings_runbook_is_served_with_its_anchor() {
        let mut names: Vec<_> = Code::ALL.iter().map(|code| code.runbook()).collect();
        names.retain(|name| !RunbookLink::new(name).url.is_some_and(|url| resolves(&url)));
        assert_eq!(names, [""; 0]);
    }

    #[test]
    fn every_page_of_the_runbooks_folder_is_served() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/runbooks");
        for entry in std::fs::read_dir(folder).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(resolves(&format!("/docs/runbooks/{name}")), "add {name}");
        }
    }

    #[test]
    fn every_rule_that_the_promotion_runbook_cites_is_served() {
        let page = markdown("/docs/runbooks/promotion.md").unwrap();
        let cited: Vec<_> = page.split("](../rules/").skip(1).collect();
        assert!(!cited.is_empty());
        for target in cited.iter().filter_map(|rest| rest.split(')').next()) {
            let is_numbered = target.starts_with(char::is_uppercase);
            assert!(
                is_numbered || resolves(&format!("/docs/rules/{target}")),
                "{target}"
            );
        }
    }

    #[test]
    fn a_page_links_only_to_pages_that_are_served() {
        let page = Runbook::render("/docs/runbooks/incident.md").unwrap();
        let base = Url::parse("file:///docs/runbooks/incident.md").unwrap();
        let targets: Vec<_> = page.html.split("<a href=\"").skip(1).collect();
        assert!(!targets.is_empty());
        assert_eq!(targets.len(), page.html.matches("</a>").count());
        for target in targets {
            let url = base.join(target.split('"').next().unwrap()).unwrap();
            assert!(resolves(&url.as_str()["file://".len()..]), "{url}");
        }
    }

    #[test]
    fn a_sentence_links_its_runbook_and_stays_text() {
        let text = LinkedText::new("follow docs/runbooks/rebuild.md. Then <b>");
        let link = r#"<a href="/docs/runbooks/rebuild.md">docs/runbooks/rebuild.md</a>"#;
        let expected = format!("follow {link}. Then &#60;b&#62;");
        assert_eq!(text.render().unwrap(), expected);
    }

    #[test]
    fn an_unknown_runbook_is_no_link() {
        for name in ["later", "/example.org/", "docs/../Cargo.toml"] {
            assert_eq!(RunbookLink::new(name).url, None);
        }
    }
}
