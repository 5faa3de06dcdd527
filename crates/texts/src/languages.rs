//! The set of available languages: loading it from a folder, and choosing one for a person.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use crate::catalogue::{self, CHINESE, Catalogue, CatalogueError, ENGLISH, is_tag};
use crate::language::Language;
use crate::matching;

const FILES_MAX: usize = 32;

pub(crate) const SOURCES: [(&str, &str); 2] = [
    (ENGLISH, include_str!(concat!(env!("OUT_DIR"), "/en.ftl"))),
    (
        CHINESE,
        include_str!(concat!(env!("OUT_DIR"), "/zh-Hant.ftl")),
    ),
];

static BUILT_IN: LazyLock<[Arc<Catalogue>; 2]> =
    LazyLock::new(|| SOURCES.map(|(tag, source)| Arc::new(Catalogue::unchecked(tag, source))));

/// The content of each file, by language tag.
type Files = BTreeMap<String, String>;

/// English, and the other languages in order. The default has the built-in ones.
#[derive(Debug, Clone)]
pub struct Languages {
    english: Language,
    others: Vec<Language>,
    /// For a browser that asks for none of them. If `only` has left it out, English is.
    default: Language,
}

impl Default for Languages {
    fn default() -> Self {
        static DEFAULT: LazyLock<Languages> = LazyLock::new(|| Languages::new(&[]));
        DEFAULT.clone()
    }
}

impl Language {
    /// English as it is built in, without an institution's rewording.
    #[must_use]
    pub fn english() -> Self {
        Languages::default().english
    }
}

impl Languages {
    fn new(added: &[Arc<Catalogue>]) -> Self {
        let all = || added.iter().chain(&*BUILT_IN);
        let language = |tag: &str| {
            let own = all().filter(|one| one.tag == tag && tag != ENGLISH);
            Language::new(
                tag,
                own.chain(all().filter(|one| one.tag == ENGLISH))
                    .cloned()
                    .collect(),
            )
        };
        let tags = added
            .iter()
            .map(|one| one.tag.as_str())
            .filter(|tag| !matches!(*tag, ENGLISH | CHINESE));
        let english = language(ENGLISH);
        Self {
            english,
            default: english,
            others: [CHINESE].into_iter().chain(tags).map(language).collect(),
        }
    }

    /// Lays the `TAG.ftl` files of a folder, if any, over the built-in catalogues.
    ///
    /// # Errors
    /// The first problem, with its file and line.
    pub fn load(folder: Option<&Path>) -> Result<Self, CatalogueError> {
        // Languages are never freed, so a reload of unchanged files reuses them.
        static LAST: Mutex<Option<(Files, Languages)>> = Mutex::new(None);
        let Some(folder) = folder else {
            return Ok(Self::default());
        };
        let files = read_folder(folder)?;
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, languages)) = last.as_ref().filter(|(known, _)| *known == files) {
            return Ok(languages.clone());
        }
        let ([english, _], mut added) = (&*BUILT_IN, Vec::new());
        for (tag, source) in &files {
            let path = folder.join(format!("{tag}.ftl"));
            let (catalogue, warnings) = Catalogue::parse(tag, source, english)
                .map_err(|problem| CatalogueError::new(&path, problem))?;
            for warning in warnings {
                tracing::warn!("{}: {warning}", path.display());
            }
            added.push(Arc::new(catalogue));
        }
        Ok(last.insert((files, Self::new(&added))).1.clone())
    }

    /// English alone, in full-width letters. Any ASCII word in a page then comes from outside the
    /// catalogues, which is how tests find it.
    #[must_use]
    pub fn pseudo() -> Self {
        let mut catalogue = Catalogue::unchecked(ENGLISH, SOURCES[0].1);
        catalogue.bundle.set_transform(Some(|text| {
            let widen = |c: char| {
                char::from_u32(u32::from(c) + 0xfee0)
                    .filter(|_| c.is_ascii_alphabetic())
                    .unwrap_or(c)
            };
            text.chars().map(widen).collect()
        }));
        Self::new(&[Arc::new(catalogue)]).only(&[])
    }

    /// English, with any rewording.
    #[must_use]
    pub fn fallback(&self) -> Language {
        self.english
    }

    /// Every language, English first.
    pub fn iter(&self) -> impl Iterator<Item = Language> {
        [self.english]
            .into_iter()
            .chain(self.others.iter().copied())
    }

    /// Joins a text in each language. An untranslated one does not repeat the English.
    #[must_use]
    pub fn joined(&self, separator: &str, text: &dyn Fn(Language) -> &'static str) -> String {
        let english = text(self.english);
        let others = self
            .others
            .iter()
            .map(|other| text(*other))
            .filter(|other| *other != english);
        Vec::from_iter([english].into_iter().chain(others)).join(separator)
    }

    /// Keeps English, and those of an institution's languages that have a catalogue, in its order.
    #[must_use]
    pub fn only(&self, tags: &[String]) -> Self {
        let known = |tag: &String| {
            let found = self
                .others
                .iter()
                .find(|one| one.tag().eq_ignore_ascii_case(tag));
            if found.is_none() && tag != ENGLISH {
                warn_of_missing(tag);
            }
            found
        };
        Self {
            english: self.english,
            default: self.default,
            others: tags.iter().filter_map(known).copied().collect(),
        }
    }

    /// Makes the language with exactly this tag the default. `None` if it has no catalogue.
    #[must_use]
    pub fn with_default(&self, tag: &str) -> Option<Self> {
        let default = self.iter().find(|one| one.tag() == tag)?;
        Some(Self {
            default,
            ..self.clone()
        })
    }

    /// Returns the language with this tag, or else its closest form: `zh-HK` finds `zh-Hant`.
    #[must_use]
    pub fn find(&self, tag: &str) -> Option<Language> {
        matching::closest(self.iter(), tag)
    }

    /// Selects the language with the highest weight in an `Accept-Language` header, or else the
    /// default.
    #[must_use]
    pub fn negotiate(&self, header: &str) -> Language {
        let mut offered = Vec::from_iter(self.iter());
        offered.sort_by_key(|one| *one != self.default);
        let chosen = matching::negotiate(&offered, header);
        chosen.or(offered.first().copied()).unwrap_or(self.english)
    }
}

/// Logs each tag once.
fn warn_of_missing(tag: &str) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() < FILES_MAX && logged.insert(tag.to_owned()) {
        tracing::warn!(
            "the institution's language {tag} is left out: no `texts` folder has {tag}.ftl"
        );
    }
}

fn read_folder(folder: &Path) -> Result<Files, CatalogueError> {
    let mut files = Files::new();
    let unreadable = |error| CatalogueError::new(folder, error);
    for entry in folder.read_dir().map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Editors leave hidden files and backups behind, and some add `.txt` to a name.
        if name.starts_with('.')
            || !name
                .to_ascii_lowercase()
                .trim_end_matches(".txt")
                .ends_with(".ftl")
        {
            continue;
        }
        let Some(tag) = name.strip_suffix(".ftl").filter(|tag| is_tag(tag)) else {
            return Err(CatalogueError::new(
                &path,
                "name it by its language tag, such as fr.ftl or pt-BR.ftl",
            ));
        };
        if files.len() == FILES_MAX {
            return Err(CatalogueError::new(
                folder,
                format!("more than {FILES_MAX} catalogues"),
            ));
        }
        files.insert(
            tag.to_owned(),
            catalogue::read(&path).map_err(|problem| CatalogueError::new(&path, problem))?,
        );
    }
    if files.is_empty() {
        tracing::warn!("{} has no catalogue, such as fr.ftl", folder.display());
    }
    Ok(files)
}
