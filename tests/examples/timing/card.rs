//! Timing of smartcard logins.

use client::request;
use domain::auth::factor::Method;
use proto::admin::v1::SuspendAccountRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use tests::calls::call;
use tests::cast::{CHAN, HO, LAU, LEE, NG, TAM, WONG};
use tests::cluster::refused;
use tests::{Cluster, Person};

use crate::login::{LoginMethod, begin, locked, new_address, tries_between_delays, verify};
use crate::{ResponseTimes, TRIES_PER_ACCOUNT, import, order};

/// Locked accounts: one group for attempts with a wrong password, and one for the correct password.
const LOCKED: [[&Person; 3]; 2] = [[&CHAN, &WONG, &LEE], [&HO, &NG, &LAU]];

/// A kind of failing login attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Unknown,
    WrongPassword,
    Suspended,
    SuspendedRightPassword,
    Locked,
    LockedRightPassword,
}

const KINDS: [(Kind, &str); 6] = [
    (Kind::Unknown, "unknown user id"),
    (Kind::WrongPassword, "wrong password"),
    (Kind::Suspended, "suspended account"),
    (Kind::SuspendedRightPassword, "suspended, right password"),
    (Kind::Locked, "locked account"),
    (Kind::LockedRightPassword, "locked, right password"),
];

impl Kind {
    fn letter(self) -> char {
        match self {
            Self::Unknown => 'U',
            Self::WrongPassword => 'W',
            Self::Suspended => 'S',
            Self::SuspendedRightPassword => 'R',
            Self::Locked => 'L',
            Self::LockedRightPassword => 'K',
        }
    }

    fn password(self) -> &'static str {
        LoginMethod::Card.password(match self {
            Self::SuspendedRightPassword | Self::LockedRightPassword => true,
            Self::Unknown | Self::WrongPassword | Self::Suspended | Self::Locked => false,
        })
    }

    /// Returns the user id and the client address for a round.
    fn target(self, round: usize) -> (String, String) {
        match self {
            Self::Locked => locked(&LOCKED[0], round),
            Self::LockedRightPassword => locked(&LOCKED[1], round),
            Self::Unknown
            | Self::WrongPassword
            | Self::Suspended
            | Self::SuspendedRightPassword => {
                let user = self.user(round / TRIES_PER_ACCOUNT);
                (user, new_address(round))
            }
        }
    }

    fn user(self, number: usize) -> String {
        format!("T{}N{number:04}", self.letter())
    }

    /// Returns all user ids that `tries` rounds need.
    fn users(self, tries: usize) -> Vec<String> {
        let accounts = 0..tries.div_ceil(TRIES_PER_ACCOUNT);
        accounts.map(|number| self.user(number)).collect()
    }
}

async fn suspend(cluster: &Cluster, user_ids: &[String]) {
    for user_id in user_ids {
        let message = SuspendAccountRequest {
            request_id: cluster.id(),
            name: format!("participants/C00001/users/{user_id}"),
            reason: "for the benchmark".to_owned(),
            client_address: String::new(),
            ..SuspendAccountRequest::default()
        };
        call(cluster.operators(1), |channel| {
            let message = message.clone();
            async move {
                AccountServiceClient::new(channel)
                    .suspend_account(request(message))
                    .await
            }
        })
        .await
        .unwrap();
    }
}

/// Measures both calls of a login, for each kind of attempt.
pub(crate) async fn measure(cluster: &Cluster, tries: usize) -> Vec<ResponseTimes> {
    for kind in [
        Kind::WrongPassword,
        Kind::Suspended,
        Kind::SuspendedRightPassword,
    ] {
        import(cluster, &kind.users(tries), false).await;
    }
    for kind in [Kind::Suspended, Kind::SuspendedRightPassword] {
        suspend(cluster, &kind.users(tries)).await;
    }
    cluster.lock(LOCKED.as_flattened(), Method::Smartcard).await;
    let names = KINDS.map(|(_, name)| name);
    let mut first = ResponseTimes::new("BeginLogin, by card", &names);
    let mut second = ResponseTimes::new("VerifyFactor, by card", &names);
    for round in 0..tries {
        if round.is_multiple_of(tries_between_delays(LOCKED[0].len())) {
            cluster.skip_login_delays().await;
        }
        for at in order(round, KINDS.len()) {
            let (kind, _) = KINDS[at];
            let (user_id, from) = kind.target(round);
            let who = (user_id.as_str(), kind.password());
            let (begun, took) = begin(cluster, LoginMethod::Card, who, &from).await;
            first.record(at, took);
            // Always sign with TAM's card, which belongs to none of these accounts.
            let card = Factor::Card(cluster.sign(&TAM, begun.card_challenge.as_ref()));
            let (ended, took) = verify(cluster, &begun.login_id, card, &from).await;
            assert_eq!(refused(ended), "CREDENTIALS_REJECTED");
            second.record(at, took);
        }
    }
    vec![first, second]
}
