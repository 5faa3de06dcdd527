//! Generates a `Debug` that prints only the name, for each message with a `secret` field (R52).

use std::collections::BTreeSet;

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind};

use crate::{option, rust_path};

/// A text field whose name ends in one of these words must set `secret`, to true or to false.
const SUSPECT_WORDS: [&str; 9] = [
    "code", "codes", "half", "password", "proof", "secret", "seed", "token", "verifier",
];

#[derive(Default)]
pub(crate) struct Redaction {
    /// The messages and oneofs for which prost must not derive `Debug`.
    pub(crate) paths: Vec<String>,
    pub(crate) code: String,
}

impl Redaction {
    pub(crate) fn new(pool: &DescriptorPool) -> Result<Self, String> {
        let mut redaction = Self::default();
        for message in pool
            .all_messages()
            .filter(|one| one.full_name().starts_with("tidemark."))
        {
            let mut secrets = Vec::new();
            for field in message.fields() {
                if is_secret(&field)? {
                    secrets.push(field);
                }
            }
            if secrets.is_empty() {
                continue;
            }
            let (module, name) = (rust_path(message.package_name()), message.name());
            redaction.add(message.full_name(), &module, name);
            let oneofs = secrets.iter().filter_map(FieldDescriptor::containing_oneof);
            let oneofs = oneofs.filter(|oneof| !oneof.is_synthetic());
            for oneof in BTreeSet::from_iter(oneofs.map(|oneof| oneof.name().to_owned())) {
                let module = format!("{module}::{}", name.to_snake_case());
                let full_name = format!("{}.{oneof}", message.full_name());
                redaction.add(&full_name, &module, &oneof.to_upper_camel_case());
            }
        }
        Ok(redaction)
    }

    fn add(&mut self, full_name: &str, module: &str, name: &str) {
        self.paths.push(format!(".{full_name}"));
        self.code.push_str(&format!(
            "impl std::fmt::Debug for {module}::{name} {{ fn fmt(&self, f: &mut std::fmt::Formatter<'_>) \
             -> std::fmt::Result {{ f.write_str(\"{name} {{ .. }}\") }} }}\n"
        ));
    }
}

fn is_secret(field: &FieldDescriptor) -> Result<bool, String> {
    let last_word = field.name().rsplit('_').next().unwrap_or_default();
    let is_suspect = matches!(field.kind(), Kind::String | Kind::Bytes)
        && SUSPECT_WORDS.contains(&last_word)
        && !field.name().ends_with("page_token");
    match option(&field.options(), "secret") {
        Some(value) => Ok(value.as_bool() == Some(true)),
        None if is_suspect => Err(format!(
            "{} may hold a secret; set (tidemark.options.v1.secret) to true or false",
            field.full_name()
        )),
        None => Ok(false),
    }
}
