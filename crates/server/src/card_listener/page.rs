//! The card listener's error page, with the institution's name, languages and support contact.

use askama::Template;
use domain::access::policy::Policy;
use domain::auth::card::CardRejection;
use http::StatusCode;
use texts::{CardTexts, Languages};

pub(super) const STYLESHEET: &str = "\
body{margin:0;background:#f3f5f8;color:#17212e;font:1rem/1.55 system-ui,sans-serif}\
header{padding:1rem;background:#fff;border-bottom:1px solid #d8dee6;font-weight:700;text-align:center}\
main{max-width:34rem;margin:2rem auto;padding:0 1rem}\
section{margin:1rem 0;padding:.5rem 1.5rem;background:#fff;border-left:4px solid #b3261e}\
h1,h2{font-size:1.35rem}a{display:inline-block;padding:.4rem 0;color:#0b4a8f}";

/// The reason why the card listener refused a request. No reason depends on an account, so showing
/// it reveals nothing about one.
#[derive(Debug, Clone, Copy)]
pub(super) enum CardProblem {
    BadLink,
    NoCard,
    Rejected(CardRejection),
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<!doctype html>
<html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{{ title }}{% if !name.is_empty() %} – {{ name }}{% endif %}</title>
<link rel="stylesheet" href="/card.css"></head>
<body>{% if !name.is_empty() %}<header>{{ name }}
{% for section in sections %}{% if section.name.as_str() != name %}<span lang="{{ section.t.language.tag() }}">{{ section.name }}</span> {% endif %}{% endfor %}</header>{% endif %}<main>
{% for section in sections %}<section lang="{{ section.t.language.tag() }}" dir="{{ section.t.language.direction() }}">
{% if loop.first %}<h1>{{ title }}</h1>{% else %}<h2>{{ section.t.title }}</h2>{% endif %}<p>{{ section.text }}</p>
{% if loop.first %}{% if let Some(reason) = reason %}<p>{{ reason }}</p>{% endif %}{% endif %}
{% if let Some(url) = back %}<p><a href="{{ url }}">{{ section.t.back }}</a></p>{% endif %}
<p>{{ section.help }}</p></section>{% endfor %}
</main></body></html>"#
)]
struct ProblemPage<'a> {
    title: &'a str,
    name: &'a str,
    sections: Vec<LanguageSection>,
    reason: Option<String>,
    back: Option<&'a str>,
}

struct LanguageSection {
    t: &'static CardTexts,
    name: String,
    text: &'static str,
    help: String,
}

impl CardProblem {
    /// The value of `problem` in the return URL. Front ends rely on these values.
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::BadLink => "link-expired",
            Self::NoCard => "no-card",
            Self::Rejected(CardRejection::Expired | CardRejection::NotYetValid) => "card-dates",
            Self::Rejected(CardRejection::Revoked) => "card-revoked",
            Self::Rejected(_) => "card-rejected",
        }
    }

    /// Returns the HTTP status and the page. `back` is the front end's return URL, if known.
    pub(super) fn render(
        self,
        policy: &Policy,
        languages: &Languages,
        back: Option<&str>,
    ) -> (StatusCode, String) {
        let english = CardTexts::get(languages.fallback());
        let (status, reason) = match self {
            Self::BadLink => (StatusCode::BAD_REQUEST, None),
            Self::NoCard => (StatusCode::FORBIDDEN, None),
            Self::Rejected(reason) => (StatusCode::FORBIDDEN, Some(reason)),
        };
        let (institution, support) = (policy.institution(), policy.support());
        let languages = languages.only(&institution.languages);
        let sections = languages.iter().map(|language| {
            let t = CardTexts::get(language);
            LanguageSection {
                t,
                name: language.configured("name", &institution.name, &institution.name_zh_hant),
                text: match self {
                    Self::BadLink => t.bad_link,
                    Self::NoCard => t.missing,
                    Self::Rejected(_) => t.rejected,
                },
                help: t.help(&language.configured("support", &support.english, &support.chinese)),
            }
        });
        let page = ProblemPage {
            title: english.title,
            name: &institution.name,
            sections: sections.collect(),
            reason: reason.map(|reason| english.reason(&reason.to_string())),
            back,
        };
        (status, page.render().unwrap_or_default())
    }
}
