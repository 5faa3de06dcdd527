//! The card listener's error page, in English and Chinese.

use askama::Template;
use domain::auth::card::CardRejection;
use http::StatusCode;

pub(super) const STYLESHEET: &str = "\
body{margin:0;background:#f3f5f8;color:#17212e;font:1rem/1.55 system-ui,sans-serif}\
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
<title>Smartcard login failed</title><link rel="stylesheet" href="/card.css"></head>
<body><main>
<section><h1>Smartcard login failed</h1><p>{{ english }}</p>
{% if let Some(reason) = reason %}<p>Reason: {{ reason }}.</p>{% endif %}
{% if let Some(url) = back %}<p><a href="{{ url }}">Back to the login page</a></p>{% endif %}</section>
<section lang="zh-Hant"><h2>智能卡登入失敗</h2><p>{{ chinese }}</p>
{% if let Some(url) = back %}<p><a href="{{ url }}">返回登入頁面</a></p>{% endif %}</section>
</main></body></html>"#
)]
struct ProblemPage<'a> {
    english: &'a str,
    chinese: &'a str,
    reason: Option<CardRejection>,
    back: Option<&'a str>,
}

impl CardProblem {
    /// Returns the HTTP status and the page. `back` is the front end's return URL, if known.
    pub(super) fn render(self, back: Option<&str>) -> (StatusCode, String) {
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
                "瀏覽器沒有出示智能卡。請插入智能卡後重新登入。如瀏覽器沒有要求選擇智能卡，請關閉並重新開啟瀏覽器。",
            ),
            Self::Rejected(reason) => (
                StatusCode::FORBIDDEN,
                Some(reason),
                "This smartcard cannot be used. Contact your administrator.",
                "此智能卡無法使用。請聯絡你的管理員。",
            ),
        };
        let page = ProblemPage {
            english,
            chinese,
            reason,
            back,
        };
        (status, page.render().unwrap_or_default())
    }
}
