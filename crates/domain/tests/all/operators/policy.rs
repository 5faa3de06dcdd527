//! Validation of policy values.

use domain::access::policy::{Policy, SupportText};

use crate::world::World;

fn with_contact(english: &str, chinese: &str) -> Policy {
    Policy {
        support_contact: english.into(),
        support_contact_zh_hant: chinese.into(),
        ..Policy::default()
    }
}

#[test]
fn chinese_support_contact_falls_back_to_the_english_one_r11_r12() {
    assert_eq!(Policy::default().support(), SupportText::fallback());
    let both = with_contact("hotline 2211 6688", "熱線 2211 6688").support();
    assert_eq!(both.english, "hotline 2211 6688");
    assert_eq!(both.chinese, "熱線 2211 6688");
    let one = with_contact("hotline 2211 6688", "").support();
    assert_eq!(one.chinese, "hotline 2211 6688");
}

#[test]
fn support_contact_must_be_one_line_of_limited_length() {
    assert!(Policy::default().problems().is_empty());
    assert!(
        with_contact("2211 6688", "熱線 2211 6688")
            .problems()
            .is_empty()
    );
    let long = "x".repeat(257);
    for wrong in [
        with_contact("", ""),
        with_contact(&long, ""),
        with_contact("2211 6688", &long),
        with_contact("2211 6688\r\nBcc: everybody", ""),
        with_contact("2211 6688", "熱線\n2211 6688"),
    ] {
        assert_eq!(wrong.problems().len(), 1, "{wrong:?}");
    }
}

#[test]
fn policy_without_a_chinese_support_contact_deserialises() {
    let text = serde_json::to_value(with_contact("2211 6688", "熱線")).unwrap();
    let mut older = text.as_object().unwrap().clone();
    older.remove("support_contact_zh_hant").unwrap();
    let read: Policy = serde_json::from_value(older.into()).unwrap();
    assert_eq!(read, with_contact("2211 6688", ""));
}

#[test]
fn policy_must_allow_one_to_three_activation_codes_per_hour() {
    let policy = |activations_an_hour| Policy {
        activations_an_hour,
        ..Policy::default()
    };
    for (count, problems) in [(0, 1), (1, 0), (3, 0), (4, 1), (u32::MAX, 1)] {
        assert_eq!(policy(count).problems().len(), problems, "{count}");
    }
}

#[test]
fn trail_names_each_change_of_a_routine_control() {
    let mut world = World::in_session_1();
    let mut detail_of = |password_min_length, password_history| {
        world.set_policy(Policy {
            password_min_length,
            password_history,
            ..world.state.policy().clone()
        });
        let mut rows = world.rows.iter().rev();
        let set = rows.find(|row| row.kind == domain::audit::Kind::PolicySet);
        set.unwrap().detail.clone().unwrap_or_default()
    };
    assert_eq!(
        detail_of(Some(12), 4),
        "password_min_length from off to 12, password_history from off to 4"
    );
    assert_eq!(detail_of(None, 4), "password_min_length from 12 to off");
    assert_eq!(detail_of(None, 4), "");

    world.set_policy(Policy {
        token_idle_ms: 1_800_000,
        ..world.state.policy().clone()
    });
    let loosened = "token_idle_ms from 900000 to 1800000";
    assert!(
        world
            .rows
            .iter()
            .any(|row| row.detail.as_deref() == Some(loosened))
    );
}
