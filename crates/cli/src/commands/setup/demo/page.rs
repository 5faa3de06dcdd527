//! The page at `/demo`: the steps, the sample people and the mailbox.
//!
//! It shows passwords and codes to anybody, so it lives outside the portal crate, and only
//! `demo --serve` adds it.

use std::path::PathBuf;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use portal::{Notice, Reply, Tone, Visit, Width};
use serde::Serialize;
use tokio::sync::Mutex;

use super::mailbox::{self, Mail};
use super::stages::{DemoOperators, Stage};
use crate::exit::Failure;

pub(super) const PATH: &str = "/demo";

portal::texts! {
    struct DemoTexts {
        title: "Try tidemark", "試用 tidemark";
        lead: "Six nodes in two data centres are running on this machine. Keep this page open beside the login pages.", "兩個數據中心共六個節點正在本機運行。使用登入頁面時，請保持本頁開啟。";
        step: "Step", "步驟";
        now: "Now", "目前";
        primary_title: "Session at the primary", "主數據中心時段";
        primary_text: "Set up 2FA as a sample person, with an authenticator app or e-mail. The activation code arrives in the mailbox below. Then log in.", "以範例用戶身份，用驗證器應用程式或電郵設定雙重認證。啟動碼會寄到下方的郵箱。然後登入。";
        secondary_title: "Session at the secondary", "後備數據中心時段";
        secondary_text: "Log in with the same password and 2FA. Change your password as a routine change, and log in with the new one.", "以相同的密碼及雙重認證登入。例行更改密碼，再以新密碼登入。";
        next_day_title: "Next business day", "下一個營業日";
        next_day_text: "The new password is gone, and the one from step 1 works again. The demo opens this session early, so you need not wait until tomorrow.", "新密碼已被捨棄，步驟 1 的密碼恢復有效。示範會提早開始此時段，毋須等到明天。";
        set_up: "Set up 2FA", "設定雙重認證";
        log_in: "Log in", "登入";
        console: "Administrators' console", "管理員控制台";
        to_secondary: "Move to the secondary", "轉到後備數據中心";
        to_next_day: "Roll over to the next day", "結轉至下一個營業日";
        again: "Move to the secondary again", "再次轉到後備數據中心";
        once: "An app's code works once. After you have used one, wait for the next.", "應用程式的每個一次性密碼只可使用一次，用後請等待下一個。";
        people: "Sample people", "範例用戶";
        user_id: "User ID", "用戶編號";
        role: "Role", "身份";
        user: "User", "用戶";
        administrator: "Administrator", "管理員";
        card_password: "Smartcard password", "智能卡密碼";
        cards: "Log in with a smartcard", "以智能卡登入";
        cards_text: "Convert a sample card with this command, and import card.p12 into your browser. The browser will warn about the card listener's certificate, which the demo issued.", "以此指令轉換範例智能卡，再把 card.p12 匯入瀏覽器。智能卡連接埠的證書由示範簽發，瀏覽器會發出警告。";
        mailbox: "Mailbox", "郵箱";
        check_mail: "Check for mail", "查看新郵件";
        no_mail: "No mail yet.", "暫無郵件。";
        message: "Whole message", "郵件全文";
    }
}

/// Somebody to log in as.
#[derive(Serialize)]
pub(super) struct SamplePerson {
    pub(super) user_id: String,
    pub(super) administrator: bool,
    pub(super) card_password: String,
}

/// The data that the page shows, and the operators that its buttons use.
pub(super) struct DemoSite {
    pub(super) operators: DemoOperators,
    pub(super) people: Vec<SamplePerson>,
    pub(super) mailboxes: Vec<PathBuf>,
    /// The folder of the sample smartcards.
    pub(super) cards: PathBuf,
}

struct PageState {
    site: DemoSite,
    /// Held during a step.
    stepping: Mutex<()>,
}

pub(super) fn routes(site: DemoSite) -> Router {
    let state = PageState {
        site,
        stepping: Mutex::default(),
    };
    Router::new()
        .route(PATH, get(show).post(advance))
        .with_state(Arc::new(state))
}

#[derive(Template)]
#[template(path = "demo.html")]
struct DemoPage<'a> {
    v: &'a Visit,
    t: &'a DemoTexts,
    site: &'a DemoSite,
    steps: [StepView; 3],
    position: String,
    mails: Vec<Mail>,
}

struct StepView {
    title: &'static str,
    text: &'static str,
    button: &'static str,
    current: bool,
}

async fn show(State(state): State<Arc<PageState>>, v: Visit) -> Reply {
    let (site, t) = (&state.site, DemoTexts::get(v.language()));
    let unreadable = |failure: Failure| {
        tracing::warn!("the demo page cannot read the cluster: {}", failure.what);
        portal::Failure::Internal("the demo cluster cannot be read")
    };
    let progress = site.operators.progress().await.map_err(unreadable)?;
    let step = |stage, title, text, button| StepView {
        title,
        text,
        button,
        current: progress.stage() == stage,
    };
    let page = DemoPage {
        v: &v,
        t,
        site,
        steps: [
            step(
                Stage::Primary,
                t.primary_title,
                t.primary_text,
                t.to_secondary,
            ),
            step(
                Stage::Secondary,
                t.secondary_title,
                t.secondary_text,
                t.to_next_day,
            ),
            step(Stage::NextDay, t.next_day_title, t.next_day_text, t.again),
        ],
        position: progress.position(),
        mails: mailbox::newest(&site.mailboxes),
    };
    v.page(t.title, Width::Wide, &page).await
}

async fn advance(State(state): State<Arc<PageState>>, v: Visit) -> Response {
    let position = v.field("position").to_owned();
    // A task finishes the step even if the browser disconnects.
    let step = tokio::spawn(async move {
        let _stepping = state.stepping.lock().await;
        let progress = state.site.operators.progress().await?;
        if progress.position() == position {
            Box::pin(state.site.operators.advance(&progress)).await?;
        }
        Ok(())
    });
    match step
        .await
        .unwrap_or_else(|error| Err(Failure::internal(error.to_string())))
    {
        Ok(()) => v.redirect(PATH),
        Err(failure) => v.redirect_with(PATH, Notice::new(Tone::Bad, &failure.what)),
    }
}
