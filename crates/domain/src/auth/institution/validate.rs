//! Validates an institution's settings.

use std::collections::BTreeSet;

use super::{Application, Audience, Institution};
use crate::primitives::id::{NAME_BYTES_MAX, well_formed};
use crate::primitives::text::is_misleading;

/// Every mail has a part in each language.
const LANGUAGES_MAX: usize = 8;
const TAG_BYTES_MAX: usize = 35;
/// Maximum size of the institution's name. It appears twice in an authenticator URI, which must fit
/// in a QR code.
const INSTITUTION_NAME_BYTES_MAX: usize = 64;
const LABEL_BYTES_MAX: usize = 128;
/// The limit on applications, on scopes and on options, each counted separately.
const IDS_MAX: usize = 64;
/// Maximum number of scopes per login option. It is small because a front end may store a token's
/// scopes in a cookie.
const SCOPES_PER_OPTION_MAX: usize = 16;

pub(super) fn problems(institution: &Institution) -> Vec<String> {
    let Institution {
        name,
        name_zh_hant,
        languages,
        applications,
    } = institution;
    let mut problems = Vec::new();
    for (key, name) in [("name", name), ("name_zh_hant", name_zh_hant)] {
        // Reject colons, which separate the issuer from the account in an authenticator URI. Reject
        // links too, because the name appears in mail, which must have none (S29).
        let is_link = name.contains(':') || name.to_ascii_lowercase().contains("www.");
        if !name.is_empty() && (is_link || !is_line(name, INSTITUTION_NAME_BYTES_MAX)) {
            problems.push(format!(
                "{key} must be one line of at most {INSTITUTION_NAME_BYTES_MAX} bytes, without a \
                 colon or a link"
            ));
        }
    }
    if name.is_empty() && !name_zh_hant.is_empty() {
        problems.push("name_zh_hant needs a name as well".to_owned());
    }
    let is_tag = |tag: &String| {
        let mut parts = tag.split('-');
        let language = parts.next().unwrap_or_default();
        (2..=3).contains(&language.len())
            && language.bytes().all(|byte| byte.is_ascii_lowercase())
            && tag.len() <= TAG_BYTES_MAX
            && parts.all(|part| {
                part.len() >= 2 && part.bytes().all(|byte| byte.is_ascii_alphanumeric())
            })
    };
    let is_unique = |tag: &String| {
        languages
            .iter()
            .filter(|other| other.eq_ignore_ascii_case(tag))
            .count()
            == 1
    };
    if languages.first().is_none_or(|tag| tag != "en")
        || languages.len() > LANGUAGES_MAX
        || !languages.iter().all(|tag| is_tag(tag) && is_unique(tag))
    {
        problems.push(format!(r#"languages must be up to {LANGUAGES_MAX} different tags, "en" first, such as ["en", "zh-Hant"]"#));
    }

    let count = |audience: Audience| {
        let all = applications.iter();
        all.filter(|known| known.audience == audience).count()
    };
    if count(Audience::Users) == 0 {
        problems.push(r#"at least one application must have for = "users""#.to_owned());
    }
    // Allow only one application for administrators. Every administrator token can manage users, so
    // a second application could not be given fewer rights.
    if count(Audience::Administrators) != 1 {
        problems.push(r#"exactly one application must have for = "administrators""#.to_owned());
    }

    let ids = applications.iter().map(|known| known.id.as_str());
    check_ids("application", ids.collect(), &mut problems);
    let scopes = applications.iter().flat_map(|known| &known.scopes);
    let ids = scopes.map(|scope| scope.id.as_str());
    check_ids("scope", ids.collect(), &mut problems);
    let offers = institution.offers();
    let ids = offers.map(|offer| offer.definition.id.as_str());
    check_ids("option", ids.collect(), &mut problems);
    for application in applications {
        check_application(application, &mut problems);
    }
    problems
}

fn check_ids(kind: &str, ids: Vec<&str>, problems: &mut Vec<String>) {
    if ids.len() > IDS_MAX {
        problems.push(format!("there may be at most {IDS_MAX} {kind}s in all"));
    }
    let mut seen = BTreeSet::new();
    for id in ids {
        if !well_formed(id) {
            problems.push(format!(
                "{kind} \"{id}\": the id must be 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' \
                 or '.', starting with a letter or digit"
            ));
        } else if !seen.insert(id) {
            problems.push(format!("{kind} {id}: the id is used twice"));
        }
    }
}

fn check_application(application: &Application, problems: &mut Vec<String>) {
    let Application {
        id,
        scopes,
        options,
        ..
    } = application;
    if options.is_empty() {
        problems.push(format!("application {id}: it needs at least one option"));
    }
    for scope in scopes {
        let owner = format!("scope {}", scope.id);
        problems.extend(label_problem(&owner, &scope.label, &scope.label_zh_hant));
    }
    for option in options {
        let owner = format!("option {}", option.id.as_str());
        problems.extend(label_problem(&owner, &option.label, &option.label_zh_hant));
        let granted: BTreeSet<&String> = option.scopes.iter().collect();
        if granted.len() != option.scopes.len()
            || !(1..=SCOPES_PER_OPTION_MAX).contains(&granted.len())
        {
            problems.push(format!(
                "{owner}: scopes must list 1 to {SCOPES_PER_OPTION_MAX} different scopes"
            ));
        }
        for scope in granted {
            if !scopes.iter().any(|known| known.id == *scope) {
                problems.push(format!("{owner}: application {id} has no scope {scope}"));
            }
        }
    }
}

fn label_problem(owner: &str, english: &str, chinese: &str) -> Option<String> {
    let valid = is_line(english, LABEL_BYTES_MAX)
        && (chinese.is_empty() || is_line(chinese, LABEL_BYTES_MAX));
    (!valid).then(|| format!("{owner}: a label must be one line of 1 to {LABEL_BYTES_MAX} bytes"))
}

fn is_line(text: &str, bytes_max: usize) -> bool {
    !text.trim().is_empty() && text.len() <= bytes_max && !text.contains(is_misleading)
}
