//! Generates the API reference from the protos, and checks that its pages are current.
//!
//! The index is `docs/login/api.md`, and the other pages are in `docs/api`. `TIDEMARK_WRITE_DOCS=1`
//! rewrites them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use prost_reflect::{DescriptorPool, FileDescriptor, ServiceDescriptor};

use pages::{AUDIENCES, ERRORS, INDEX, href, is_for_operators, page_of};
use types::CommonFields;

mod observed;
mod pages;
mod reasons;
mod services;
mod types;

const NOTICE: &str = "<!-- Generated from the protos. Update: TIDEMARK_WRITE_DOCS=1 cargo test --workspace api:: -->\n\n";

const HEAD: &str = "# API reference

Each service has a page with its methods, their messages and their likely \
[error reasons](../api/errors.md). The pages are generated from [proto/](../../proto). Tags such \
as R8 and S34 refer to the numbered [requirements](../rules/REQUIREMENTS.md) and \
[security rules](../rules/STANDARDS.md).
";

const OPERATORS: &str = "These are served on the operator listener.

`SetPolicy`, `RegisterApplication`, the four methods that register a caller, and `ChangeWitness` \
with settings replace a whole record. They need the header `tidemark-rules` with the rules version \
that the client knows, such as `tidemark-rules: 8`. Send every field of that version; the node \
[keeps later fields](../operate/compatibility.md#updates). Without the header, or below version 8, \
they fail with `MALFORMED_RULES`, and change nothing. No other call needs it.";

const TERMS: &str = "
## Reads and writes

A write that takes a `request_id` can be resent with the same id, and is never applied twice. The \
resend gets the first response, unless that held a secret, such as a token. It then gets \
[`ALREADY_DONE`](../api/errors.md#already_done), and the person must start again. The writes that \
spend a code or return a secret are marked **at most once**. A **signed** write carries an \
operator's [approval](../api/types/approval.md#approval).

A method's **line** is the state that it uses:

- `serving`: the line that people log in to now. During a session at the secondary, that is the branch.
- `main`: always the main line.
- `none`: the node's local state. If that is the main line's policy, calendar, sessions or audit \
trail and no leader confirms it, the response metadata has `tidemark-protection: unconfirmed`.

## Common fields

Messages list these fields by name only.

";

fn is_public(name: &str) -> bool {
    let internal = ["tidemark.peer.", "tidemark.options."];
    name.starts_with("tidemark.") && !internal.iter().any(|prefix| name.starts_with(prefix))
}

/// A section of the index, with the first sentence of each service's comment.
fn service_table(title: &str, about: &str, services: &[&ServiceDescriptor]) -> String {
    let mut text = format!("\n## {title}\n\n{about}\n\n| Service | Purpose |\n|---|---|\n");
    for service in services {
        let file = service.parent_file();
        let about = types::comment(&file, service.path());
        let purpose = about.split(". ").next().unwrap().trim_end_matches('.');
        let target = href(INDEX, &page_of(&file), "");
        writeln!(text, "| [{}]({target}) | {purpose} |", service.name()).unwrap();
    }
    text
}

fn index(files: &[FileDescriptor], common: &CommonFields) -> String {
    let mut services: Vec<ServiceDescriptor> = Vec::new();
    let mut shared = BTreeSet::new();
    for file in files {
        services.extend(file.services());
        if file.services().len() == 0 {
            let target = href(INDEX, &page_of(file), "");
            shared.insert(format!("[`{}`]({target})", file.package_name()));
        }
    }
    services.sort_by_key(|service| service.name().to_owned());
    let mut text = HEAD.to_owned();
    for (title, about, names) in AUDIENCES {
        let find = |name: &&str| services.iter().find(|it| it.name() == *name).unwrap();
        let listed: Vec<_> = names.iter().map(find).collect();
        text.push_str(&service_table(title, about, &listed));
    }
    let others: Vec<_> = services.iter().filter(|it| is_for_operators(it)).collect();
    text.push_str(&service_table("Operators", OPERATORS, &others));
    let shared = Vec::from_iter(shared).join(", ");
    writeln!(text, "\n## Shared types\n\n{shared}").unwrap();
    text.push_str(TERMS);
    text.extend(common.values().map(String::as_str));
    text
}

/// The text of every page, by its path below `docs`.
fn generate() -> BTreeMap<String, String> {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let files = pool.files().filter(|file| is_public(file.package_name()));
    let mut files: Vec<FileDescriptor> = files.collect();
    files.sort_by_key(|file| file.name().to_owned());
    let (common, likely) = (types::common_fields(&files), reasons::likely());
    let mut pages = BTreeMap::from([
        (INDEX.to_owned(), index(&files, &common)),
        (ERRORS.to_owned(), reasons::page()),
    ]);
    for file in &files {
        for service in file.services() {
            let earlier = pages.insert(page_of(file), services::page(&service, &common, &likely));
            assert!(earlier.is_none(), "{} shares its page", service.name());
        }
        if file.services().len() == 0 {
            let page = pages.entry(page_of(file)).or_insert_with(|| {
                let (package, index) = (file.package_name(), href(&page_of(file), INDEX, ""));
                format!("# {package}\n\nThe [services]({index}) share these types.\n")
            });
            page.push_str(&types::sections(file, "##", &common));
        }
    }
    for (path, page) in &mut pages {
        // A link to a repeated heading would lead to the first one.
        let mut seen = BTreeSet::new();
        for line in page.lines().filter(|line| line.starts_with('#')) {
            let heading = line.trim_start_matches('#').to_lowercase();
            assert!(seen.insert(heading), "{path} repeats {line}");
        }
        *page = testkit::rule_links::add(page, path);
        page.insert_str(0, NOTICE);
    }
    pages
}

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|entry| files_below(entry.unwrap().path()))
            .collect(),
        Err(_) => vec![path],
    }
}

#[test]
fn api_reference_matches_the_protos() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let pages = generate();
    let extra = || {
        let mut files = files_below(docs.join("api"));
        files.retain(|file| !pages.keys().any(|path| docs.join(path) == *file));
        files
    };
    if std::env::var_os("TIDEMARK_WRITE_DOCS").is_some() {
        for (path, page) in &pages {
            fs::create_dir_all(docs.join(path).parent().unwrap()).unwrap();
            fs::write(docs.join(path), page).unwrap();
        }
        for file in extra() {
            fs::remove_file(file).unwrap();
        }
    }
    let mut stale = extra();
    for (path, page) in &pages {
        if fs::read_to_string(docs.join(path)).unwrap_or_default() != *page {
            stale.push(docs.join(path));
        }
    }
    assert!(
        stale.is_empty(),
        "these pages are out of date; run this test with TIDEMARK_WRITE_DOCS=1: {stale:#?}"
    );
}
