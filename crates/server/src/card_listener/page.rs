//! The card listener's error page, with the institution's name, languages and support contact.

use askama::Template;
use domain::access::policy::{Policy, SupportText};
use domain::auth::card::CardRejection;
use domain::auth::institution::{Institution, Language};
use http::StatusCode;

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
<title>Smartcard login failed{% if !institution.name.is_empty() %} – {{ institution.name }}{% endif %}</title>
<link rel="stylesheet" href="/card.css"></head>
<body>{% if !institution.name.is_empty() %}<header>{{ institution.name }}
{% if has_chinese %}<span lang="zh-Hant">{{ institution.name_zh_hant }}</span>{% endif %}</header>{% endif %}<main>
<section><h1>Smartcard login failed</h1><p>{{ english }}</p>
{% if let Some(reason) = reason %}<p>Reason: {{ reason }}.</p>{% endif %}
{% if let Some(url) = back %}<p><a href="{{ url }}">Back to the login page</a></p>{% endif %}
<p>For help, contact {{ support.english }}.</p></section>
{% if has_chinese %}<section lang="zh-Hant"><h2>聰明卡登入失敗</h2><p>{{ chinese }}</p>
{% if let Some(url) = back %}<p><a href="{{ url }}">返回登入頁面</a></p>{% endif %}
<p>如需協助，請聯絡：{{ support.chinese }}。</p></section>{% endif %}
</main></body></html>"#
)]
struct ProblemPage<'a> {
    institution: &'a Institution,
    has_chinese: bool,
    support: SupportText,
    english: &'a str,
    chinese: &'a str,
    reason: Option<CardRejection>,
    back: Option<&'a str>,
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
    pub(super) fn render(self, policy: &Policy, back: Option<&str>) -> (StatusCode, String) {
        let (status, reason, english, chinese) = match self {
            Self::BadLink => (
                StatusCode::BAD_REQUEST,
                None,
                "This link is invalid or has expired. Start again from the login page.",
                "此連結無效或已過期。請從登入頁面重新開始。",
            ),
            Self::NoCard => (
                StatusCode::FORBIDDEN,
                None,
                "Your browser did not present a smartcard. Insert the card and log in again. If \
                 the browser does not ask for the card, close and reopen the browser.",
                "瀏覽器沒有出示聰明卡。請插入聰明卡後重新登入。如瀏覽器沒有要求選擇聰明卡，請關閉並重新開啟瀏覽器。",
            ),
            Self::Rejected(reason) => (
                StatusCode::FORBIDDEN,
                Some(reason),
                "This smartcard cannot be used. If you chose the wrong certificate, close and \
                 reopen the browser, because it remembers your choice. Otherwise, contact your \
                 administrator.",
                "此聰明卡無法使用。瀏覽器會記住你所選的證書；如選錯證書，請關閉並重新開啟瀏覽器。否則，請聯絡你的管理員。",
            ),
        };
        let institution = policy.institution();
        let page = ProblemPage {
            institution,
            has_chinese: institution.languages.contains(&Language::Chinese),
            support: policy.support(),
            english,
            chinese,
            reason,
            back,
        };
        (status, page.render().unwrap_or_default())
    }
}
