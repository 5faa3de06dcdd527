//! Released gRPC names, such as `tidemark.audit.v1.ExportAuditRequest.line`. `scripts/protos test`
//! checks that those which remain keep their numbers and types.

use std::collections::BTreeSet;
use std::fs;

use prost_reflect::DescriptorPool;

use super::last_release;
use super::upgrade_steps::{CheckedNames, UpgradeSteps};

const FILE: &str = "protos.binpb";

#[test]
fn released_services_messages_and_enums_keep_their_members() {
    let (release, recorded) = (last_release(), recorded_names());
    let gone = &recorded - &names(proto::FILE_DESCRIPTOR_SET);
    UpgradeSteps::since(&release)
        .assert_match(&CheckedNames { recorded, gone }, &release.join(FILE));
}

pub(super) fn recorded_names() -> BTreeSet<String> {
    let recorded = names(&fs::read(last_release().join(FILE)).unwrap());
    assert!(!recorded.is_empty(), "{FILE} is empty");
    recorded
}

fn names(descriptors: &[u8]) -> BTreeSet<String> {
    let pool = DescriptorPool::decode(descriptors).unwrap();
    let mut names = BTreeSet::new();
    let mut add = |holder: &str, members: Vec<String>| {
        names.insert(holder.to_owned());
        names.extend(members.iter().map(|member| format!("{holder}.{member}")));
    };
    for service in pool.services() {
        let methods = service.methods().map(|one| one.name().to_owned());
        add(service.full_name(), methods.collect());
    }
    for message in pool.all_messages().filter(|one| !one.is_map_entry()) {
        let fields = message.fields().map(|one| one.name().to_owned());
        add(message.full_name(), fields.collect());
    }
    for choice in pool.all_enums() {
        let values = choice.values().map(|one| one.name().to_owned());
        add(choice.full_name(), values.collect());
    }
    for option in pool.all_extensions() {
        add(option.full_name(), Vec::new());
    }
    names.retain(|name| name.starts_with("tidemark."));
    names
}
