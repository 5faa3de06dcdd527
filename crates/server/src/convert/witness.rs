//! Converts a witness's settings to and from their messages.

use domain::topology::witness::{Settings, WitnessMode};
use proto::operator::v1 as operator;

use crate::convert::status::{Field, Refusal};

/// Converts settings to their message.
#[must_use]
pub fn settings(settings: &Settings) -> operator::WitnessSettings {
    let mode = match settings.mode {
        WitnessMode::Manual => operator::WitnessMode::Manual,
        WitnessMode::Observe => operator::WitnessMode::Observe,
        WitnessMode::Automatic => operator::WitnessMode::Automatic,
    };
    operator::WitnessSettings {
        key: settings.key.to_string(),
        address: settings.address.clone(),
        mode: mode.into(),
        unattended: settings.unattended,
        protects_drills: settings.protects_drills,
    }
}

/// Reads settings from their message. The state machine validates the address.
///
/// # Errors
/// `MALFORMED_KEY` or `MALFORMED_MODE`.
pub fn read_settings(message: &operator::WitnessSettings) -> Result<Settings, Refusal> {
    let key = message.key.parse();
    let key = key.map_err(|_| Refusal::malformed(Field::Other("key"), "64 hexadecimal digits"))?;
    let mode = match message.mode() {
        operator::WitnessMode::Manual => WitnessMode::Manual,
        operator::WitnessMode::Observe => WitnessMode::Observe,
        operator::WitnessMode::Automatic => WitnessMode::Automatic,
        operator::WitnessMode::Unspecified => {
            let should_be = "manual, observe or automatic";
            return Err(Refusal::malformed(Field::Required("mode"), should_be));
        }
    };
    Ok(Settings {
        key,
        address: message.address.clone(),
        mode,
        unattended: message.unattended,
        protects_drills: message.protects_drills,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::topology::witness::WitnessKey;

    use super::*;

    fn sample(key: u8, mode: WitnessMode) -> Settings {
        Settings {
            key: WitnessKey([key; 32]),
            address: "witness.example.net:7450".to_owned(),
            mode,
            unattended: false,
            protects_drills: false,
        }
    }

    #[test]
    fn settings_survive_their_message_and_a_bad_field_is_named() {
        use WitnessMode::{Automatic, Manual, Observe};
        for mode in [Manual, Observe, Automatic] {
            let sent = sample(7, mode);
            assert_eq!(read_settings(&settings(&sent)).unwrap(), sent);
        }
        let reason =
            |message: &operator::WitnessSettings| read_settings(message).unwrap_err().reason();
        let mut message = settings(&sample(7, Manual));
        message.mode = 0;
        assert_eq!(reason(&message), "MALFORMED_MODE");
        message.key.truncate(63);
        assert_eq!(reason(&message), "MALFORMED_KEY");
    }
}
