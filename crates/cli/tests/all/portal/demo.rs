//! Follows the instructions on the page of `demo --serve`.

use super::http::{Browser, Server, between, status_code};
use crate::cluster::until_ok;

const USER: &str = "C00001U1";
const OLD_PASSWORD: &str = "harbour lights at dusk";
const NEW_PASSWORD: &str = "seventeen paper boats";

struct Visitor {
    portal: Browser,
    demo: Browser,
}

impl Visitor {
    fn newest_code(&mut self, kind: &str) -> Option<String> {
        let marker = format!("data-kind=\"{kind}\">");
        between(self.demo.open("/demo"), &marker, "<").map(str::to_owned)
    }

    /// Submits a form, and returns the code that then arrives in the mailbox.
    fn submit_for_code(&mut self, fields: &[(&str, &str)], kind: &str) -> String {
        let before = self.newest_code(kind);
        self.portal.submit(fields);
        let mut code = None;
        until_ok(kind, || {
            code = self
                .newest_code(kind)
                .filter(|code| Some(code) != before.as_ref());
            code.as_ref()
                .map(drop)
                .ok_or_else(|| self.portal.page.clone())
        });
        code.unwrap()
    }

    fn open_login_form(&mut self) {
        let mut links = self
            .portal
            .open("/")
            .split("href=\"")
            .filter_map(|rest| rest.split('"').next());
        let link = links.find(|link| link.starts_with("/login?") && link.contains("otp"));
        let link = link
            .expect("the landing page offers an OTP login")
            .to_owned();
        self.portal.open(&link);
    }

    fn log_in(&mut self, password: &str) {
        self.open_login_form();
        let code = self.submit_for_code(&[("user_id", USER), ("password", password)], "login-code");
        self.portal.submit(&[("step", "login"), ("code", &code)]);
        assert_eq!(self.portal.path, "/account", "{}", self.portal.page);
    }

    fn change_password(&mut self, current: &str, new: &str) {
        self.portal.open("/account/password");
        self.portal.submit(&[
            ("current_password", current),
            ("new_password", new),
            ("repeat_password", new),
            ("why", "routine"),
        ]);
    }

    /// Waits until exactly these steps are ticked.
    fn expect_ticks(&mut self, expected: &[&str]) {
        until_ok(&format!("the ticks {expected:?}"), || {
            let items = self.demo.open("/demo").split("<li id=\"");
            let ticked = items.filter_map(|item| item.split_once("\" class=\"done\">"));
            let ticked: Vec<_> = ticked.map(|(id, _)| id).collect();
            (ticked == expected)
                .then_some(())
                .ok_or_else(|| format!("{ticked:?}"))
        });
    }

    fn advance(&mut self, to_step: u8) {
        let page = self.demo.open("/demo");
        let position = between(page, "name=\"position\" value=\"", "\"")
            .unwrap()
            .to_owned();
        // The second submission simulates a stale tab, and must not skip a step.
        for _ in 0..2 {
            self.demo.submit(&[("position", &position)]);
            let page = &self.demo.page;
            assert!(page.contains(&format!("id=\"step-{to_step}\"")), "{page}");
            assert!(!page.contains("id=\"notice\""), "{page}");
        }
    }
}

#[test]
fn a_password_changed_at_the_secondary_is_gone_on_the_next_business_day() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path(), &["demo", "--serve", "--port", "0"]);
    let port = server.port("Open http://localhost:", "/demo");
    until_ok("the demo prints its sample accounts", || {
        server
            .output()
            .contains("Ctrl-C")
            .then_some(())
            .ok_or_else(|| server.output())
    });
    let output = server.output();
    assert!(output.contains("client id      demo-app\n"), "{output}");
    assert!(output.contains("choose a passkey"), "{output}");
    let secret = between(&output, "client secret  ", "\n").unwrap();
    assert!(secret.chars().all(char::is_alphanumeric), "{output}");
    let card_password = between(&output, &format!("{USER}  user"), "\n")
        .unwrap()
        .trim();
    let mut visitor = Visitor {
        portal: Browser::dropping_secure_cookies(port),
        demo: Browser::dropping_secure_cookies(port),
    };

    visitor.portal.open("/setup");
    let code = visitor.submit_for_code(&[("user_id", USER)], "activation-code");
    let portal = &mut visitor.portal;
    portal.submit(&[("step", "activation"), ("activation_code", &code)]);
    portal.submit(&[("step", "channel"), ("channel", "email")]);
    let proof = [("step", "proof"), ("card_password", card_password)];
    let code = visitor.submit_for_code(&proof, "channel-code");
    visitor.portal.submit(&[
        ("step", "password"),
        ("new_password", OLD_PASSWORD),
        ("repeat_password", OLD_PASSWORD),
    ]);
    visitor.portal.submit(&[("step", "enrol"), ("code", &code)]);

    visitor.advance(2);
    let mut ticks = vec!["user-1-SetUp"];
    visitor.expect_ticks(&ticks);
    assert_eq!(status_code(visitor.demo.open("/demo/report.html")), "404");
    visitor.log_in(OLD_PASSWORD);
    assert!(visitor.portal.page.contains("Function not available"));
    assert!(visitor.portal.page.contains("secondary-banner"));
    visitor.change_password(OLD_PASSWORD, NEW_PASSWORD);
    ticks.extend(["user-2-CarriedLogin", "user-2-ChangePassword"]);
    visitor.expect_ticks(&ticks);
    // A new login logs the browser's earlier one out.
    visitor.log_in(NEW_PASSWORD);
    ticks.push("user-2-LogOut");

    visitor.advance(3);
    visitor.expect_ticks(&ticks);
    let page = &visitor.demo.page;
    let discarded = between(page, "id=\"discarded\"", "</section>").expect(page);
    assert_eq!(discarded.matches("scope=\"row\"").count(), 1, "{page}");
    assert!(discarded.contains("Password changed") && discarded.contains(USER));
    let report = visitor.demo.open("/demo/report.html");
    assert!(report.contains("<strong>Passed</strong>"), "{report}");
    assert!(report.contains("policy: default-src 'none'; style-src 'unsafe-inline';"));

    visitor.log_in(OLD_PASSWORD);
    ticks.push("user-3-NextDayLogin");
    visitor.expect_ticks(&ticks);
    assert!(!visitor.portal.page.contains("Function not available"));
    assert!(!visitor.portal.page.contains("secondary-banner"));
    // A login does not reveal which factor was wrong, but this form does.
    visitor.change_password(NEW_PASSWORD, "kites above the reservoir");
    assert!(
        visitor.portal.page.contains("not your current password"),
        "{}",
        visitor.portal.page
    );
    visitor.change_password(OLD_PASSWORD, "kites above the reservoir");
    assert!(
        visitor.portal.page.contains("notice good"),
        "{}",
        visitor.portal.page
    );
}
