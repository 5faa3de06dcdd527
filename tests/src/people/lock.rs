//! Locks a password by guessing from many addresses, each of which has its own failure counter.

use domain::auth::attempts::{CONSECUTIVE_FAILURES_MAX, FREE_FAILURES, KNOWN_MAX, WAIT_MS_MAX};
use domain::auth::factor::Method;
use proto::auth::v1::verify_factor_request::Factor;

use crate::cast::{APP, CARD, OTP, Person};
use crate::cluster::Cluster;

/// A client address. `lock` logs in from those below `KNOWN_MAX`; later ones are unknown addresses.
#[must_use]
pub fn address(number: usize) -> String {
    format!("192.0.2.{}", number + 1)
}

/// Returns the user's login option for the method, the correct password and a wrong one.
fn credentials(person: &Person, method: Method) -> (&'static str, &'static str, &'static str) {
    match method {
        Method::Smartcard => (person.card_option(), CARD, OTP),
        Method::Otp => (person.otp_option(), OTP, CARD),
    }
}

impl Cluster {
    /// Locks each user's password with a hundred failures: ten from each known address and from an
    /// unknown one, and the rest after the delays have passed.
    ///
    /// # Panics
    /// If a user cannot log in beforehand.
    pub async fn lock(&self, people: &[&Person], method: Method) {
        let front = self.front();
        for person in people {
            let (option, right, _) = credentials(person, method);
            for number in 0..KNOWN_MAX {
                let from = address(number);
                let begun = self.begin_from(&front, &from, person, option, right).await;
                let begun = begun.unwrap();
                let challenge = begun.card_challenge.as_ref();
                let factor = match method {
                    Method::Smartcard => Factor::Card(self.sign(person, challenge)),
                    Method::Otp => Factor::Code(self.app_code(person, APP).await),
                };
                let done = self.verify(&front, &begun.login_id, factor).await;
                done.unwrap();
            }
        }
        let mut left = CONSECUTIVE_FAILURES_MAX;
        let mut each = FREE_FAILURES;
        while left > 0 {
            for number in 0..=KNOWN_MAX {
                let now = each.min(left);
                for person in people {
                    let (option, _, wrong) = credentials(person, method);
                    for _ in 0..now {
                        let from = address(number);
                        let begun = self.begin_from(&front, &from, person, option, wrong).await;
                        begun.unwrap();
                    }
                }
                left -= now;
            }
            self.skip_login_delays().await;
            each = 1;
        }
    }

    /// Advances the clock past the longest delay that failures can cause.
    pub async fn skip_login_delays(&self) {
        let over = self.now().await.plus(WAIT_MS_MAX + 1_000);
        self.until(over).await;
    }
}
