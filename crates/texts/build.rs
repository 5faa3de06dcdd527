//! Joins the files of each built-in catalogue, and generates a table for each group of the English
//! one, so that code and templates that name a missing text do not compile.
//!
//! `user-log-in` becomes the field `UserTexts::log_in`. A text with variables becomes a method, which
//! takes them in alphabetical order.

#[path = "src/outline.rs"]
mod outline;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

use fluent_syntax::ast::Entry;
use heck::ToUpperCamelCase as _;

/// These groups are looked up by the names in audit records, so they get no table.
const BY_NAME: [&str; 5] = ["did", "do", "cause", "why", "fix"];

#[derive(Default)]
struct TableCode {
    fields: String,
    values: String,
    methods: String,
}

/// Joins the `.ftl` files of a language's folder into `TAG.ftl` in the output folder.
fn join(tag: &str) -> Result<String, Box<dyn Error>> {
    let folder = format!("catalogues/{tag}");
    println!("cargo:rerun-if-changed={folder}");
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "ftl") {
            files.insert(path.clone(), fs::read_to_string(path)?);
        }
    }
    let source = Vec::from_iter(files.into_values()).join("\n");
    let joined = PathBuf::from(env::var("OUT_DIR")?).join(format!("{tag}.ftl"));
    fs::write(joined, &source)?;
    Ok(source)
}

fn main() -> Result<(), Box<dyn Error>> {
    join("zh-Hant")?;
    let source = join("en")?;
    let resource = fluent_syntax::parser::parse(source.as_str())
        .map_err(|(_, errors)| format!("catalogues/en: {errors:?}"))?;
    let mut tables = BTreeMap::<&str, TableCode>::new();
    for entry in &resource.body {
        let Entry::Message(message) = entry else {
            continue;
        };
        let id = message.id.name;
        let (group, name) = id.split_once('-').ok_or(format!("{id} has no group"))?;
        if BY_NAME.contains(&group) {
            continue;
        }
        let (table, name) = (tables.entry(group).or_default(), name.replace('-', "_"));
        let variables = outline::Outline::new(message.value.as_ref().ok_or(id)?).variables;
        if variables.is_empty() {
            table.fields += &format!("pub {name}: &'static str,\n");
            table.values += &format!("{name}: language.constant({id:?}),\n");
        } else {
            let parameters =
                Vec::from_iter(variables.iter().map(|name| format!("{name}: &str"))).join(", ");
            let values = Vec::from_iter(variables.iter().map(|name| format!("({name:?}, {name})")))
                .join(", ");
            table.methods += &format!(
                "pub fn {name}(&self, {parameters}) -> String {{
                    self.language.find({id:?}, &[{values}]).unwrap_or_default()
                }}\n"
            );
        }
    }
    let (mut code, mut cells) = (String::new(), String::new());
    for (
        group,
        TableCode {
            fields,
            values,
            methods,
        },
    ) in tables
    {
        let name = format!("{}Texts", group.to_upper_camel_case());
        cells += &format!("{group}: OnceLock<{name}>,");
        code += &format!(
            "pub struct {name} {{ pub language: Language, {fields} }}
            impl {name} {{
                pub fn get(language: Language) -> &'static Self {{
                    language.0.tables.{group}.get_or_init(|| Self {{ language, {values} }})
                }}
                {methods}
            }}\n"
        );
    }
    code += &format!("#[derive(Default)] pub(crate) struct Tables {{ {cells} }}");
    Ok(fs::write(
        PathBuf::from(env::var("OUT_DIR")?).join("tables.rs"),
        code,
    )?)
}
