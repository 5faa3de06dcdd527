//! Tests the forms that hardware tokens demand, against `imitation.c` in front of SoftHSM.

use std::fs;

use super::files::{RECOVERY, Workstation, add_key, two_nodes, wrap};
use super::softhsm::SoftHsm;
use crate::exit::{DONE, PRE_CHECK};

fn list(source: &str) -> String {
    format!("key list --file keys.toml --unwrap-with {source}")
}

fn last_wrap(keys: &str) -> String {
    let mut values = keys
        .lines()
        .filter_map(|line| line.strip_prefix("value = "));
    values.next_back().unwrap().trim_matches('"').to_owned()
}

/// All wraps are in one file, so each token also meets the forms that it lacks.
#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn each_kind_of_hsm_opens_its_own_wrap_and_detects_a_changed_one() {
    let hsm = SoftHsm::new();
    let desk = Workstation::new(&two_nodes(), Some(&hsm));
    desk.wrap("recovery", RECOVERY);
    for (name, kind, characters) in [
        ("luna", "APPENDS_IV", 88),
        ("yubi", "NO_GCM", 108),
        ("cloud", "FILLS_IV", 80),
        ("lenient", "IGNORES_IV", 88),
    ] {
        let source = hsm.imitate(kind, &add_key(&hsm, name));
        desk.wrap(name, &source);
        let first = last_wrap(&desk.keys());
        desk.expect(&format!("{} --replace", wrap(name, &source)), DONE, name);
        let (keys, value) = (desk.keys(), last_wrap(&desk.keys()));
        assert_ne!(value, first, "{kind} repeats its IV");
        assert_eq!(value.len(), characters, "{kind}");
        // In the IV, the ciphertext and the tag.
        for at in [5, 40, 75] {
            let mut changed = value.clone();
            changed.replace_range(at..=at, if &value[at..=at] == "A" { "B" } else { "A" });
            fs::write(desk.path("keys.toml"), keys.replace(&value, &changed)).unwrap();
            desk.expect(&list(&source), PRE_CHECK, "opens none");
        }
        fs::write(desk.path("keys.toml"), keys).unwrap();
        desk.expect(&list(&source), DONE, &format!("opened with {name}"));
    }
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn wrap_with_a_zero_or_unknown_iv_is_never_stored() {
    let hsm = SoftHsm::new();
    let (desk, uri) = (
        Workstation::new(&two_nodes(), Some(&hsm)),
        add_key(&hsm, "east"),
    );
    for kind in ["USES_ZERO_IV", "HIDES_IV"] {
        let command = wrap("east", &hsm.imitate(kind, &uri));
        desk.unchanged(&command, PRE_CHECK, "nor returns its own");
    }
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn released_wrap_opens_and_a_standard_token_still_gets_that_form() {
    let hsm = SoftHsm::new();
    let desk = Workstation::new(&two_nodes(), Some(&hsm));
    let (released, key) = (include_str!("wrapped-by-0.3.0.toml"), desk.path("aes"));
    fs::write(desk.path("keys.toml"), released).unwrap();
    fs::write(&key, "a wrapping key only for the test").unwrap();
    let import =
        "--type secrkey --key-type AES:32 --sensitive --usage-decrypt --label wrap --write-object";
    hsm.add_token("east");
    hsm.tool(
        "east",
        &import.split(' ').chain(key.to_str()).collect::<Vec<_>>(),
    );
    let uri = hsm.uri("east", "wrap");
    desk.expect(&list(&uri), DONE, "opened with east");
    desk.expect(
        &wrap("new", &uri).replace(RECOVERY, &uri),
        DONE,
        "east, new",
    );
    assert_eq!(last_wrap(&desk.keys()).len(), last_wrap(released).len());
}

#[test]
#[ignore = "needs SoftHSM: scripts/custody test"]
fn ec_key_signs_without_read_only_sessions_or_with_a_pin_for_each_signature() {
    let hsm = SoftHsm::new();
    let desk = Workstation::new(&two_nodes(), Some(&hsm));
    for (id, kind, more) in [
        ("alice", "FILLS_IV", None),
        ("bob", "CARD", Some("--always-auth")),
    ] {
        let generate = "--keypairgen --label key --id 01 --key-type EC:prime256v1";
        hsm.add_token(id);
        hsm.tool(id, &generate.split(' ').chain(more).collect::<Vec<_>>());
        let uri = hsm.imitate(kind, &hsm.uri(id, "key"));
        let request = format!("certificate request operator/{id} --dir own --key {uri}");
        desk.expect(&request, DONE, "Hand in only the request");
    }
}
