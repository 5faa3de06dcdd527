//! Converts a witness's settings to and from their messages, and a change to its command line.

use domain::schedule::session::Fencing;
use domain::topology::witness::{Change, Settings, WitnessMode};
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
    })
}

/// Returns the command that approves `change` while the witness has the `current` settings.
#[must_use]
pub fn command(change: &Change, current: Option<&Settings>) -> String {
    let action = match change {
        Change::Remove(_) => "remove".to_owned(),
        Change::Override(_) => "override".to_owned(),
        Change::Set(Settings {
            key, address, mode, ..
        }) => {
            let mode = mode.name();
            let flags = format!("--address {address} --key {key} --mode {mode}");
            match current {
                None => format!("add {flags}"),
                Some(old) if old.key == *key && old.address == *address => format!("mode {mode}"),
                Some(_) => format!("replace {flags}"),
            }
        }
    };
    let grounds = match change.fencing() {
        None => "",
        Some(Fencing::Hook) => " --fence",
        Some(Fencing::SplitBrainAccepted) => " --accept-split-brain",
    };
    format!("tidemark witness {action}{grounds} --reason TEXT")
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

    #[test]
    fn the_second_operators_command_depends_on_the_current_witness() {
        let set = Change::Set(sample(7, WitnessMode::Automatic));
        let flags = format!(
            "--address witness.example.net:7450 --key {} --mode automatic",
            "07".repeat(32)
        );
        let (same, other) = (
            sample(7, WitnessMode::Manual),
            sample(8, WitnessMode::Manual),
        );
        for (change, current, action) in [
            (set.clone(), None, format!("add {flags}")),
            (set.clone(), Some(&other), format!("replace {flags}")),
            (set, Some(&same), "mode automatic".to_owned()),
            (Change::Remove(None), Some(&same), "remove".to_owned()),
            (
                Change::Override(Fencing::Hook),
                Some(&same),
                "override --fence".to_owned(),
            ),
        ] {
            let expected = format!("tidemark witness {action} --reason TEXT");
            assert_eq!(command(&change, current), expected);
        }
    }
}
