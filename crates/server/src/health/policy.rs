//! Finds values that the policy accepts, but with which people cannot log in.

use domain::access::policy::Policy;
use url::Url;

/// Nobody reads and types a code in less time.
const STEP_MS_MIN: u64 = 10_000;
/// A day's number of seconds is below this.
const LIFE_MS_MIN: u64 = 90_000;

/// Describes each such value. `apply` cannot refuse them, because old entries must replay.
#[must_use]
pub fn unusable_settings(policy: &Policy) -> Vec<String> {
    let lifetimes = [
        ("token_life_ms", policy.token_life_ms, LIFE_MS_MIN),
        ("activation_life_ms", policy.activation_life_ms, LIFE_MS_MIN),
        ("login_life_ms", policy.login_life_ms, STEP_MS_MIN),
        ("code_life_ms", policy.code_life_ms, STEP_MS_MIN),
        ("step_up_life_ms", policy.step_up_life_ms, STEP_MS_MIN),
    ];
    let too_short = lifetimes.into_iter().filter(|(_, ms, min)| ms < min);
    let too_short = too_short.map(|(key, ms, _)| {
        format!("{key} = {ms} is too short for a person; its unit is milliseconds")
    });
    let suffixes = policy.passkeys.iter().filter_map(|settings| {
        let rp_id = &settings.rp_id;
        // Browsers accept a page's own host, even if that is a suffix such as `localhost`.
        let is_own_host = |origin: &String| {
            Url::parse(origin).is_ok_and(|url| url.host_str() == Some(rp_id))
        };
        let is_refused = psl::domain_str(rp_id).is_none() && !settings.origins.iter().all(is_own_host);
        is_refused.then(|| {
            format!("browsers refuse passkeys.rp_id {rp_id}, which is a public suffix; use your own domain")
        })
    });
    too_short.chain(suffixes).collect()
}

#[cfg(test)]
mod tests {
    use domain::auth::authenticator::passkey::PasskeySettings;

    use super::*;

    #[test]
    fn lifetimes_in_seconds_and_a_public_suffix_as_rp_id_are_unusable() {
        assert_eq!(unusable_settings(&Policy::default()), [""; 0]);
        let in_seconds = Policy {
            token_life_ms: 86_400,
            activation_life_ms: 1_800,
            login_life_ms: 300,
            code_life_ms: 600,
            step_up_life_ms: 300,
            ..Policy::default()
        };
        assert_eq!(unusable_settings(&in_seconds).len(), 5);
        for (rp_id, origin, problems) in [
            ("co.uk", "https://login.thames.co.uk", 1),
            ("azurewebsites.net", "https://thames.azurewebsites.net", 1),
            ("thames.co.uk", "https://login.thames.co.uk", 0),
            ("thames.internal", "https://login.thames.internal", 0),
            ("localhost", "http://localhost:8400", 0),
        ] {
            let policy = Policy {
                passkeys: Some(Box::new(PasskeySettings {
                    rp_id: rp_id.to_owned(),
                    origins: vec![origin.to_owned()],
                    ..PasskeySettings::default()
                })),
                ..Policy::default()
            };
            assert_eq!(unusable_settings(&policy).len(), problems, "{rp_id}");
        }
    }
}
