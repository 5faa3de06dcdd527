//! Reads one catalogue file, and checks it against the built-in English one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use fluent_bundle::concurrent::FluentBundle;
use fluent_bundle::{FluentArgs, FluentResource};
use fluent_syntax::ast::Entry;
use fluent_syntax::parser::{self, ErrorKind};
use unic_langid::{CharacterDirection, LanguageIdentifier};

use crate::outline::Outline;

/// The tag of English, to which every language falls back.
pub const ENGLISH: &str = "en";
/// The tag of Traditional Chinese.
pub const CHINESE: &str = "zh-Hant";

const FILE_BYTES_MAX: usize = 1 << 20;
/// A page's notice must fit in a cookie.
const TEXT_BYTES_MAX: usize = 2_000;
/// The parser recurses for each brace of an entry.
const BRACES_MAX: usize = 100;
/// The variables that select by number or plural category.
const NUMBERS: [&str; 3] = ["count", "left", "number"];
const PLURALS: [&str; 6] = ["zero", "one", "two", "few", "many", "other"];
/// The ids of the texts that appear in mail, which may hold no link (S29). A term starts with `-`.
const IN_MAIL: [&str; 5] = ["mail-", "notice-", "custom-name", "custom-support", "-"];
const CUSTOM: [&str; 5] = [
    "custom-name",
    "custom-support",
    "custom-scope-",
    "custom-option-",
    "custom-link-",
];

/// A catalogue, or its folder, cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct CatalogueError {
    path: PathBuf,
    problem: String,
}

impl CatalogueError {
    pub(crate) fn new(path: &Path, problem: impl ToString) -> Self {
        Self {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// Whether the text is a BCP 47 language tag in its standard spelling, such as `fr` or `pt-BR`.
#[must_use]
pub fn is_tag(text: &str) -> bool {
    let parsed = text
        .parse::<LanguageIdentifier>()
        .ok()
        .filter(|tag| tag.language.as_str().len() <= 3);
    parsed.map(|tag| tag.to_string()).as_deref() == Some(text)
}

pub(crate) fn is_right_to_left(tag: &str) -> bool {
    tag.parse::<LanguageIdentifier>()
        .is_ok_and(|tag| tag.character_direction() == CharacterDirection::RTL)
}

/// Reads a text file, and gives it Unix line ends.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    // Opening a pipe would wait for ever.
    if !path
        .metadata()
        .map_err(|error| error.to_string())?
        .is_file()
    {
        return Err("not a regular file".to_owned());
    }
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err("a catalogue may have at most 1 MiB".to_owned());
    }
    let text = decode::text::decode(&bytes).map_err(|error| error.to_string())?;
    if let Some(offset) = text.find(|c: char| c.is_control() && !"\r\n\t".contains(c)) {
        return Err(format!(
            "line {}: a control character; remove it",
            line_at(text.as_bytes(), offset)
        ));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn line_at(bytes: &[u8], offset: usize) -> usize {
    1 + bytes
        .iter()
        .take(offset)
        .filter(|byte| **byte == b'\n')
        .count()
}

/// The texts of one file.
pub(crate) struct Catalogue {
    pub(crate) tag: String,
    pub(crate) bundle: FluentBundle<FluentResource>,
}

impl Catalogue {
    /// Skips invalid entries. The built-in catalogues have none, which a test checks.
    pub(crate) fn unchecked(tag: &str, source: &str) -> Self {
        let mut bundle = FluentBundle::new_concurrent(vec![tag.parse().unwrap_or_default()]);
        // Marks around each value keep a Latin name from reordering a right-to-left sentence.
        bundle.set_use_isolating(is_right_to_left(tag));
        bundle.add_resource_overriding(
            FluentResource::try_new(source.to_owned()).unwrap_or_else(|(valid, _)| valid),
        );
        Self {
            tag: tag.to_owned(),
            bundle,
        }
    }

    /// Returns the catalogue and its warnings, or the first error. Each names its line.
    pub(crate) fn parse(
        tag: &str,
        source: &str,
        english: &Self,
    ) -> Result<(Self, Vec<String>), String> {
        let at = |offset, problem: &str| {
            format!("line {}: {problem}", line_at(source.as_bytes(), offset))
        };
        check_nesting(source).map_err(|offset| at(offset, "too many open braces"))?;
        let resource = parser::parse_runtime(source).map_err(|(_, errors)| {
            let first = errors.first().map(|error| {
                at(
                    error.slice.as_ref().unwrap_or(&error.pos).start,
                    syntax_advice(&error.kind),
                )
            });
            first.unwrap_or_default()
        })?;
        let mut entries = Vec::new();
        for entry in &resource.body {
            if let Entry::Message(message) = entry {
                entries.push((
                    message.id.name,
                    "",
                    message
                        .value
                        .as_ref()
                        .filter(|_| message.attributes.is_empty()),
                ));
            } else if let Entry::Term(term) = entry {
                entries.push((term.id.name, "-", Some(&term.value)));
            }
        }
        let terms = BTreeSet::from_iter(
            entries
                .iter()
                .filter(|entry| entry.1 == "-")
                .map(|entry| entry.0),
        );
        let (catalogue, mut warnings, mut seen) =
            (Self::unchecked(tag, source), Vec::new(), BTreeSet::new());
        for (name, prefix, pattern) in entries {
            let id = format!("{prefix}{name}");
            // The parser's names are slices of the source.
            let here = |problem: &str| {
                at(
                    name.as_ptr().addr() - source.as_ptr().addr(),
                    &format!("{id} {problem}"),
                )
            };
            let outline = Outline::new(
                pattern.ok_or_else(|| here("may have no line that starts with a full stop"))?,
            );
            if !seen.insert(id.clone()) {
                return Err(here("is defined twice"));
            }
            check_parts(&id, &outline, &terms).map_err(|problem| here(&problem))?;
            let mut assigned = outline
                .text
                .lines()
                .filter_map(|line| Some(line.split_once('=')?.0.trim()));
            if let Some(next) = assigned.find(|next| english.bundle.has_message(next)) {
                return Err(here(&format!(
                    "runs on into {next}; remove the spaces before that id"
                )));
            }
            let is_custom = CUSTOM
                .iter()
                .any(|known| id == *known || (known.ends_with('-') && id.starts_with(known)));
            if is_custom && matches!(tag, ENGLISH | CHINESE) {
                return Err(here(
                    "is for added languages; change the cluster's setting instead",
                ));
            }
            match english.variables(&id).or(is_custom.then(BTreeSet::new)) {
                Some(given) => catalogue
                    .check_values(&id, &outline, &given)
                    .map_err(|problem| here(&problem))?,
                // Another release may know it, so that one folder serves through an upgrade.
                None if prefix.is_empty() => {
                    warnings.push(here("is not a text of this release, and is ignored"))
                }
                None => {}
            }
        }
        if !matches!(tag, ENGLISH | CHINESE) && !seen.contains("language-name") {
            return Err(
                "add the line `language-name = ...`, with the language's own name".to_owned(),
            );
        }
        Ok((catalogue, warnings))
    }

    pub(crate) fn variables(&self, id: &str) -> Option<BTreeSet<&str>> {
        Some(Outline::new(self.bundle.get_message(id)?.value()?).variables)
    }

    fn check_values(
        &self,
        id: &str,
        outline: &Outline<'_>,
        given: &BTreeSet<&str>,
    ) -> Result<(), String> {
        if let Some(unknown) = outline.variables.difference(given).next() {
            let known = Vec::from_iter(given.iter().map(|name| format!("${name}"))).join(", ");
            let known = if known.is_empty() { "none" } else { &known };
            return Err(format!("has no variable ${unknown}; it has {known}"));
        }
        if let Some(name) = given
            .iter()
            .find(|name| outline.text.contains(&format!("${name}")))
        {
            return Err(format!("needs braces around its variable: {{ ${name} }}"));
        }
        let is_count = NUMBERS.iter().any(|name| given.contains(name));
        if let Some(key) = outline
            .keys
            .iter()
            .find(|key| is_count && !PLURALS.contains(key))
        {
            return Err(format!(
                "has the variant [{key}]; use a number, or {}",
                PLURALS.join(", ")
            ));
        }
        let samples = Vec::from_iter(
            given
                .iter()
                .map(|name| (*name, if *name == "code" { "\0" } else { "2" })),
        );
        let Some(Ok(text)) = self.format(id, &samples) else {
            return Err("cannot be formatted; check its terms for a loop".to_owned());
        };
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("is longer than {TEXT_BYTES_MAX} bytes"));
        }
        match id {
            "mail-code" if self.tag == ENGLISH && !text.lines().any(|line| line == "Code: \0") => {
                Err("must keep the line `Code: { $code }`, which tools read".to_owned())
            }
            "mail-code" if !text.contains('\0') => Err("must contain { $code }".to_owned()),
            _ => Ok(()),
        }
    }

    /// `None` if the catalogue lacks the text, and `Err` if it cannot be formatted with these values.
    pub(crate) fn format(&self, id: &str, values: &[(&str, &str)]) -> Option<Result<String, ()>> {
        let pattern = self.bundle.get_message(id)?.value()?;
        let (mut arguments, mut errors) = (FluentArgs::new(), Vec::new());
        for (name, value) in values {
            match value.parse::<u32>() {
                Ok(number) if NUMBERS.contains(name) => arguments.set(*name, number),
                Ok(_) | Err(_) => arguments.set(*name, *value),
            }
        }
        let text = self
            .bundle
            .format_pattern(pattern, Some(&arguments), &mut errors);
        let text = match values.iter().find(|(name, _)| *name == "code") {
            // The marks would be copied with a code.
            Some((_, code)) => text.replace(&format!("\u{2068}{code}\u{2069}"), code),
            None => text.into_owned(),
        };
        Some(errors.is_empty().then_some(text).ok_or(()))
    }
}

fn check_parts(id: &str, outline: &Outline<'_>, terms: &BTreeSet<&str>) -> Result<(), String> {
    if let Some(name) = outline.references.first() {
        return Err(format!(
            "refers to {name}; only a $variable or a -term can stand in braces"
        ));
    }
    if let Some(name) = outline.terms.difference(terms).next() {
        return Err(format!(
            "uses the term -{name}, which this file does not define"
        ));
    }
    let text = outline.text.to_ascii_lowercase();
    if IN_MAIL.iter().any(|start| id.starts_with(start))
        && (text.contains("://") || text.contains("www."))
    {
        return Err("has a link, and mail may hold none".to_owned());
    }
    Ok(())
}

/// Returns the offset at which braces nest too deeply.
fn check_nesting(source: &str) -> Result<(), usize> {
    let mut depth = 0_usize;
    for (offset, brace) in source.match_indices(['{', '}']) {
        depth = if brace == "{" {
            depth + 1
        } else {
            depth.saturating_sub(1)
        };
        if depth > BRACES_MAX {
            return Err(offset);
        }
    }
    Ok(())
}

fn syntax_advice(kind: &ErrorKind) -> &'static str {
    if matches!(
        kind,
        ErrorKind::MissingDefaultVariant | ErrorKind::MultipleDefaultVariants
    ) {
        "mark exactly one variant with *, as in *[other]"
    } else if matches!(kind, ErrorKind::ExpectedMessageField { .. }) {
        "the text is empty; remove the line to use the English one"
    } else {
        "expected `id = text`, with ordinary spaces around `=`, variables as `{ $name }`, and further lines indented with spaces"
    }
}
