//! Finds and parses the files of Keycloak's export: one file, or the folder of `export --dir`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::error::Category;
use zeroize::Zeroizing;

use super::{EXPORT_AGAIN, OTHER_JSON, Realm};
use crate::AccountOptions;
use crate::person::printable;
use crate::spreadsheet::{OpenFile, ReadError, Source};
use crate::summary::first_names;

/// Deepest nesting. Each level of groups takes two.
const DEPTH_MAX: usize = 64;
/// Most objects and lists in a file. A person takes about ten, and each takes more memory than text.
const CONTAINERS_MAX: usize = 4_000_000;
/// Most values in a file.
const VALUES_MAX: usize = 8 * CONTAINERS_MAX;
/// Most entries in a folder. By default, Keycloak writes a file for every 50 users.
const ENTRIES_MAX: usize = 100_000;
const REALM_SUFFIX: &str = "-realm.json";
/// A copy of the folder may write its files in any order, within this time.
const COPY_TIME_MAX: Duration = Duration::from_mins(1);

/// The files of one realm.
pub(super) struct Export {
    /// The realm's own file.
    pub(super) realm: Realm,
    /// The files with its users, in order.
    pub(super) user_files: Vec<PathBuf>,
    /// The files with the data of users from a federated directory.
    pub(super) federated_files: Vec<PathBuf>,
    /// The printable names of the realms in the same file that are not read.
    pub(super) other_realms: Vec<String>,
}

impl Export {
    /// Reads the one realm in a folder.
    pub(super) fn from_folder(folder: &Path, options: &AccountOptions) -> Result<Self, ReadError> {
        let wanted = options.realm.as_deref();
        let mut realms = file_names(folder)?;
        // macOS adds a file `._NAME` for each file in an archive.
        realms.retain(|name| {
            let stem = name
                .strip_suffix(REALM_SUFFIX)
                .filter(|_| !name.starts_with("._"));
            stem.is_some_and(|stem| wanted.is_none_or(|wanted| wanted == stem))
        });
        realms.sort();
        match realms.as_slice() {
            [name] => {
                let path = folder.join(name);
                Self::from_realm(&path, read_sibling(&path)?)
            }
            [] => Err(ReadError::new(
                format!(
                    "the folder has no file {}{REALM_SUFFIX}",
                    printable(wanted.unwrap_or("NAME"))
                ),
                EXPORT_AGAIN,
            )),
            all => Err(ReadError::new(
                format!(
                    "the folder has several realms: {}",
                    first_names(all.iter().map(|name| printable(name)), all.len())
                ),
                "choose one with --realm NAME, or give the path of its file",
            )),
        }
    }

    /// Reads a file with the others that it needs. A users file lacks the definitions of its roles.
    pub(super) fn from_file(
        path: &Path,
        file: OpenFile,
        options: &AccountOptions,
    ) -> Result<Self, ReadError> {
        let mut realms = parse(file)?;
        let given = realms.remove(choose(&realms, options)?);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // `export --file` takes any name, but only a whole realm has clients.
        let Some((stem, _)) = numbered(&name, "-users-").filter(|_| given.clients.is_empty())
        else {
            return Ok(Self {
                other_realms: realms.iter().map(|one| printable(&one.realm)).collect(),
                ..Self::from_realm(path, given)?
            });
        };
        if stem.strip_suffix("-federated") == Some(&given.realm) {
            return Err(ReadError::new(
                "this file has only people of a federated directory",
                "import that directory's own export",
            ));
        }
        let own = format!("{stem}{REALM_SUFFIX}");
        let realm_path = path.with_file_name(&own);
        if !realm_path.exists() {
            return Err(ReadError::new(
                format!("a users file needs {own} beside it, which defines the roles and groups"),
                "give the whole folder that kc.sh export --dir wrote",
            ));
        }
        let mut realm = read_sibling(&realm_path)?;
        check_realm(&given, &realm)?;
        check_age(path, &realm_path)?;
        realm.users = given.users;
        Ok(Self {
            realm,
            user_files: Vec::new(),
            federated_files: Vec::new(),
            other_realms: Vec::new(),
        })
    }

    fn from_realm(path: &Path, realm: Realm) -> Result<Self, ReadError> {
        let (mut user_files, mut federated_files) = (Vec::new(), Vec::new());
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(stem) = name.strip_suffix(REALM_SUFFIX) {
            let names = file_names(&path.with_file_name("."))?;
            let find = |infix| series(&names, stem, infix, path);
            (user_files, federated_files) = (find("-users-")?, find("-federated-users-")?);
        }
        if !user_files.is_empty() && !realm.users.is_empty() {
            return Err(ReadError::new(
                "the realm's file has users, so the users files beside it are from another export",
                EXPORT_AGAIN,
            ));
        }
        for users in &user_files {
            check_age(users, path)?;
        }
        Ok(Self {
            realm,
            user_files,
            federated_files,
            other_realms: Vec::new(),
        })
    }
}

/// Returns the position of the realm to read. Without `--realm`, `export --file` writes all realms,
/// and `master` holds Keycloak's own administrators.
fn choose(realms: &[Realm], options: &AccountOptions) -> Result<usize, ReadError> {
    let only = |fits: &dyn Fn(&Realm) -> bool| {
        let mut found = realms.iter().enumerate().filter(|(_, realm)| fits(realm));
        let (first, second) = (found.next(), found.next());
        first.filter(|_| second.is_none()).map(|(at, _)| at)
    };
    let firm = options.participant.as_deref().unwrap_or_default();
    let (chosen, what) = match &options.realm {
        Some(name) => (
            only(&|realm| realm.realm == *name),
            format!("--realm {} matches no single realm", printable(name)),
        ),
        None => (
            only(&|_| true)
                .or_else(|| only(&|realm| realm.realm.eq_ignore_ascii_case(firm)))
                .or_else(|| only(&|realm| realm.realm != "master" && realm.has_people())),
            "the realm is not clear".to_owned(),
        ),
    };
    chosen.ok_or_else(|| {
        let names = realms.iter().map(|one| printable(&one.realm));
        ReadError::new(
            format!("{what}; the file has {}", first_names(names, realms.len())),
            "choose one with --realm NAME",
        )
    })
}

fn file_names(folder: &Path) -> Result<Vec<String>, ReadError> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        if names.len() >= ENTRIES_MAX {
            return Err(ReadError::new(
                format!("too large: the limit is {ENTRIES_MAX} files in the folder"),
                "export again into an empty folder, with a larger --users-per-file",
            ));
        }
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Splits a name such as `firm-users-3.json` around its infix.
fn numbered<'a>(name: &'a str, infix: &str) -> Option<(&'a str, usize)> {
    let (stem, number) = name.strip_suffix(".json")?.rsplit_once(infix)?;
    let parsed: usize = number.parse().ok()?;
    (parsed.to_string() == number).then_some((stem, parsed))
}

/// Returns a realm's numbered files, which must count from 0 without a gap.
fn series(
    names: &[String],
    stem: &str,
    infix: &str,
    beside: &Path,
) -> Result<Vec<PathBuf>, ReadError> {
    let found = names.iter().filter_map(|name| {
        let (own, number) = numbered(name, infix)?;
        (own == stem).then(|| (number, beside.with_file_name(name)))
    });
    let found: BTreeMap<usize, PathBuf> = found.collect();
    match (0..found.len()).find(|number| !found.contains_key(number)) {
        None => Ok(found.into_values().collect()),
        Some(missing) => Err(ReadError::new(
            format!("{}{infix}{missing}.json is missing", printable(stem)),
            "copy the whole folder that kc.sh export --dir wrote",
        )),
    }
}

/// Refuses a users file from an earlier export, which may hold people who were deleted since.
/// Keycloak writes the realm's file first, and removes no file.
fn check_age(users: &Path, realm: &Path) -> Result<(), ReadError> {
    let written = |path: &Path| path.metadata().and_then(|data| data.modified()).ok();
    let times = written(realm).zip(written(users));
    let age = times.and_then(|(realm, users)| realm.duration_since(users).ok());
    if age.is_none_or(|age| age <= COPY_TIME_MAX) {
        return Ok(());
    }
    let error = ReadError::new(
        "it is older than the realm's file, so it may be left from an earlier export",
        format!("{EXPORT_AGAIN}; keep the files' times in a copy, as cp -rp does"),
    );
    Err(in_file(users, error))
}

/// Like [`check_age`], for a copy that has lost the times. `earlier` has the number of users in each
/// file before this one. Keycloak fills every file but the last.
pub(super) fn check_size(path: &Path, users: usize, earlier: &[usize]) -> Result<(), ReadError> {
    let ends = earlier.first().zip(earlier.last());
    if users == 0 || ends.is_none_or(|(first, last)| last == first && users <= *first) {
        return Ok(());
    }
    let error = ReadError::new(
        "it follows a file that is not full, so it may be left from an earlier export",
        format!("{EXPORT_AGAIN}, or into one file with --file"),
    );
    Err(in_file(path, error))
}

fn check_realm(part: &Realm, realm: &Realm) -> Result<(), ReadError> {
    if part.realm == realm.realm {
        return Ok(());
    }
    let (found, expected) = (printable(&part.realm), printable(&realm.realm));
    Err(ReadError::new(
        format!("the users belong to the realm \"{found}\", not to \"{expected}\""),
        EXPORT_AGAIN,
    ))
}

/// Reads one of the realm's numbered files.
pub(super) fn read_part(path: &Path, realm: &Realm) -> Result<Realm, ReadError> {
    let part = read_sibling(path)?;
    check_realm(&part, realm).map_err(|error| in_file(path, error))?;
    Ok(part)
}

/// Reads a file that the operator did not name, so it must not be a pipe that blocks for ever.
fn read_sibling(path: &Path) -> Result<Realm, ReadError> {
    let file = if path.is_file() {
        Source::new(path).open()
    } else {
        Err(ReadError::new("this is not a regular file", EXPORT_AGAIN))
    };
    let realm = file.and_then(parse).and_then(|realms| {
        let [realm] = <[Realm; 1]>::try_from(realms).map_err(|_| {
            ReadError::new("this file of a folder has several realms", EXPORT_AGAIN)
        })?;
        Ok(realm)
    });
    realm.map_err(|error| in_file(path, error))
}

fn in_file(path: &Path, mut error: ReadError) -> ReadError {
    let name = printable(&path.file_name().unwrap_or_default().to_string_lossy());
    let line = error.line.take().map(|line| format!(":{line}"));
    error.what = format!("{name}{}: {}", line.unwrap_or_default(), error.what);
    error
}

/// Limits the whole file. The parser limits only the depth, and only of the parts that it keeps.
fn check_structure(text: &str) -> Result<(), ReadError> {
    let (mut depth, mut containers, mut values, mut is_quoted) = (0_usize, 0, 0, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b'\\', true) => {
                bytes.next();
            }
            (b'{' | b'[', false) => (depth, containers) = (depth + 1, containers + 1),
            (b'}' | b']', false) => depth = depth.saturating_sub(1),
            (b',', false) => values += 1,
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(ReadError::new(
                format!("nested too deeply: the limit is {DEPTH_MAX} levels"),
                EXPORT_AGAIN,
            ));
        }
        if containers > CONTAINERS_MAX || values > VALUES_MAX {
            return Err(ReadError::new(
                format!(
                    "too large: the limit is {CONTAINERS_MAX} objects and lists, and \
                     {VALUES_MAX} values"
                ),
                EXPORT_AGAIN,
            ));
        }
    }
    Ok(())
}

/// Returns the file's realm, or its list of at least one.
fn parse(file: OpenFile) -> Result<Vec<Realm>, ReadError> {
    check_structure(&decode::text::lossy(file.start()))?;
    let text = decode::text::decode(&Zeroizing::new(file.into_bytes()?)).map_err(|error| {
        let line = u32::try_from(error.line).unwrap_or(u32::MAX);
        ReadError::new(error.fault.to_string(), EXPORT_AGAIN).at(line)
    })?;
    check_structure(&text)?;
    let is_list = text.trim_start().starts_with('[');
    let realms: Result<Vec<Realm>, _> = if is_list {
        serde_json::from_str(&text)
    } else {
        serde_json::from_str(&text).map(|realm| vec![realm])
    };
    // The parser's own message could quote a secret.
    let realms = realms.map_err(|error| {
        let what = match error.classify() {
            Category::Eof => "the JSON is cut off",
            Category::Data => {
                "a value is repeated, missing or not of the type that Keycloak writes"
            }
            Category::Syntax | Category::Io => "invalid JSON",
        };
        ReadError::new(
            format!("{what}, at column {}", error.column()),
            EXPORT_AGAIN,
        )
        .at(u32::try_from(error.line()).unwrap_or(u32::MAX))
    })?;
    if is_list && (realms.is_empty() || realms.iter().any(|one| one.realm.is_empty())) {
        return Err(ReadError::new(
            "this is a list, but not of Keycloak's realms",
            OTHER_JSON,
        ));
    }
    Ok(realms)
}
