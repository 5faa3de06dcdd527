//! A person who takes each page's main action, and makes one given mistake on the way.

use std::collections::BTreeSet;

use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use tests::cast::{APP, CARD, CHEUNG, SIT, WONG};

use crate::portal::{Browser, Page, Site};

/// The app whose key is on the page. It becomes `APP` once the journey has succeeded.
const NEW_APP: &str = "new";
/// Longer than every step lasts under the tests' policy.
const DELAY_MS: u64 = 125_000;

/// A way through the portal.
#[derive(Clone, Copy)]
pub(super) struct Journey {
    pub(super) start: &'static str,
    /// A text of the page that reports success.
    pub(super) goal: &'static str,
    pub(super) needs_login: bool,
}

pub(super) const LOGIN: Journey = Journey {
    start: "/login?option=ccms-otp-online",
    goal: "This login</h2>",
    needs_login: false,
};

pub(super) const SET_UP: Journey = Journey {
    start: "/setup",
    goal: "Set-up is complete. Now log in",
    needs_login: false,
};

/// A field, and the `step` of its form.
pub(super) type Place = (String, String);

#[derive(Debug, Clone)]
pub(super) enum Mistake {
    None,
    /// A wrong value, this many times.
    Typo(Place, usize),
    /// Leaves the form with this `step` open until the step has expired.
    Delay(String),
}

/// What happened on a journey.
#[derive(Debug, Default)]
pub(super) struct Walk {
    pub(super) mistakes: usize,
    pub(super) refusals: usize,
    /// Where a wrong value leads to a refusal.
    pub(super) places: BTreeSet<Place>,
}

/// `WONG`, and the credentials that he knows.
pub(super) struct Walker<'a> {
    site: &'a Site,
    password: String,
    passwords_chosen: usize,
    activation_code: String,
    recovery_codes: Vec<String>,
}

/// Returns the form or the link of the page's only main action.
pub(in crate::portal) fn main_action(page: &Page) -> &str {
    let main = page.between("<main", "</main>");
    let marks = Vec::from_iter(main.match_indices("class=\"button\""));
    assert_eq!(marks.len(), 1, "{page:#?}");
    let (before, after) = main.split_at(marks[0].0);
    let (start, end) = match before.ends_with("<button ") {
        true => (before.rfind("<form").unwrap(), "</form>"),
        false => (before.rfind("<a").unwrap(), "</a>"),
    };
    &main[start..before.len() + after.find(end).unwrap()]
}

/// Returns an attribute of the first element that has it.
pub(in crate::portal) fn attribute(html: &str, name: &str) -> Option<String> {
    let rest = html.split_once(&format!(" {name}=\""))?.1;
    Some(rest.split_once('"')?.0.replace("&#38;", "&"))
}

fn is_refusal(page: &Page) -> bool {
    page.body.contains("role=\"alert\"") || page.body.contains("class=\"error\"")
}

impl<'a> Walker<'a> {
    pub(super) fn new(site: &'a Site) -> Self {
        Self {
            site,
            password: String::new(),
            passwords_chosen: 0,
            activation_code: String::new(),
            recovery_codes: Vec::new(),
        }
    }

    /// Has the administrators reset the password and all authenticators.
    pub(super) async fn reset(&self) {
        let cluster = &self.site.cluster;
        let admins = [
            &cluster.with_card(&CHEUNG).await,
            &cluster.with_card(&SIT).await,
        ];
        let act = Act::ResetBoth(Plain {});
        cluster.apply_change(admins, &WONG.resource(), act).await;
    }

    pub(super) async fn walk(&mut self, journey: Journey, mistake: &Mistake) -> Walk {
        let browser = self.site.browser();
        if journey.needs_login {
            Box::pin(self.walk_in(&browser, LOGIN, &Mistake::None)).await;
        }
        Box::pin(self.walk_in(&browser, journey, mistake)).await
    }

    async fn walk_in(&mut self, browser: &Browser, journey: Journey, mistake: &Mistake) -> Walk {
        self.passwords_chosen += 1;
        let (mut walk, mut key) = (Walk::default(), None);
        let mut page = browser.get(journey.start).await;
        for _ in 0..40 {
            if page.body.contains(journey.goal) {
                self.arrive(&walk, key).await;
                return walk;
            }
            walk.refusals += usize::from(is_refusal(&page));
            if let Some(shown) = self.read_secrets(&page) {
                key = Some(shown);
            }
            page = Box::pin(self.submit(browser, &page, mistake, &mut walk)).await;
        }
        panic!("after {mistake:?}, the main actions lead nowhere: {page:#?}");
    }

    /// Notes the recovery codes and the app's key, if the page shows any. Returns the key.
    fn read_secrets(&mut self, page: &Page) -> Option<String> {
        if page.body.contains("id=\"recovery-codes\"") {
            let items = page.between("id=\"recovery-codes\">", "</ul>");
            let codes = items.split("<code>").skip(1);
            self.recovery_codes = codes
                .map(|item| item.split_once('<').unwrap().0.to_owned())
                .collect();
        }
        let key = page
            .body
            .contains("id=\"key\"")
            .then(|| page.between("id=\"key\">", "<").replace(' ', ""))?;
        self.site
            .cluster
            .authenticators()
            .enrol_app(&WONG, NEW_APP, &key);
        Some(key)
    }

    async fn arrive(&mut self, walk: &Walk, key: Option<String>) {
        if walk.places.iter().any(|(_, name)| name == "new_password") {
            self.password = self.new_password();
        }
        if let Some(key) = key {
            self.site
                .cluster
                .authenticators()
                .enrol_app(&WONG, APP, &key);
            // The code that confirmed the app is spent.
            self.wait(30_000).await;
        }
    }

    fn new_password(&self) -> String {
        format!("lanterns at pier {} at dusk", self.passwords_chosen)
    }

    async fn wait(&self, ms: u64) {
        let cluster = &self.site.cluster;
        cluster.until(cluster.now().await.plus(ms)).await;
    }

    async fn submit(
        &mut self,
        browser: &Browser,
        page: &Page,
        mistake: &Mistake,
        walk: &mut Walk,
    ) -> Page {
        // The list of authenticators has several actions, and none is the main one.
        if page.url == "/account/authenticators" {
            return browser.submit(page, &[("channel", "app")]).await;
        }
        let inputs = Vec::from_iter(main_action(page).split("<input").skip(1));
        let has = |name: &str| {
            inputs
                .iter()
                .find(|input| attribute(input, "name").unwrap() == name)
        };
        let step = has("step").map_or_else(String::new, |input| attribute(input, "value").unwrap());
        let requests_mail = has("user_id").is_some() && has("password").is_none();
        if matches!(mistake, Mistake::Delay(at) if *at == step) && walk.mistakes == 0 {
            walk.mistakes += 1;
            self.wait(DELAY_MS).await;
        }
        let mut fields = Vec::new();
        for input in &inputs {
            let name = attribute(input, "name").unwrap();
            let Some(mut value) = self.right_value(&name, &step, page).await else {
                continue;
            };
            // After a wrong user id no mail arrives, and so the person has no code to be refused.
            let is_typed = !["step", "channel", "why", "saved"].contains(&name.as_str());
            if is_typed && !requests_mail {
                let place = (step.clone(), name.clone());
                if matches!(mistake, Mistake::Typo(at, times) if *at == place && walk.mistakes < *times)
                {
                    walk.mistakes += 1;
                    value = "12".to_owned();
                }
                walk.places.insert(place);
            }
            fields.push((name, value));
        }
        // A weak password is typed twice, or only the repetition would be refused.
        if fields.contains(&("new_password".to_owned(), "12".to_owned())) {
            fields.push(("repeat_password".to_owned(), "12".to_owned()));
        }
        self.site.portal.follow_clock(&self.site.cluster).await;
        let fields = Vec::from_iter(fields.iter().map(|(name, value)| (&**name, &**value)));
        let next = browser.submit(page, &fields).await;
        if requests_mail {
            self.activation_code = self.site.cluster.mailed(&WONG, "activation-code").await;
        }
        if has("recovery_code").is_some() && !is_refusal(&next) {
            self.recovery_codes.pop();
        }
        next
    }

    /// Returns `None` for a field that the person leaves alone.
    async fn right_value(&self, name: &str, step: &str, page: &Page) -> Option<String> {
        Some(match name {
            "step" => step.to_owned(),
            "user_id" => WONG.id.to_owned(),
            "password" | "current_password" => self.password.clone(),
            "new_password" | "repeat_password" => self.new_password(),
            "card_password" => CARD.to_owned(),
            "activation_code" => self.activation_code.clone(),
            "recovery_code" => self.recovery_codes.last().unwrap().clone(),
            "code" => {
                let app = if page.body.contains("id=\"key\"") {
                    NEW_APP
                } else {
                    APP
                };
                self.site.cluster.app_code(&WONG, app).await
            }
            "channel" => "app".to_owned(),
            "why" => "routine".to_owned(),
            "saved" => "yes".to_owned(),
            "form" | "username" | "title" | "confirms" => return None,
            _ if name.starts_with("keep-") => return None,
            _ => panic!("the walker does not know the field {name}: {page:#?}"),
        })
    }
}
