//! The names of stored fields and variants: those that a release knows, and those that a value uses.
//!
//! A name is `Type.member`. A binary cannot list its names, so they are read from its source tree.

use std::collections::BTreeSet;
use std::path::Path;

use serde::de::value::Error;
use serde::ser::{self, Serialize};

use super::{files_below, read};

/// Has a line for each type: its name, and then its members.
pub(super) const FILE: &str = "stored-names.txt";
const SOURCES: [&str; 3] = [
    "crates/credential/src/keys",
    "crates/domain/src",
    "crates/witness-rules/src",
];

/// The enums that a macro declares: the start of its call, and the enum's name.
const MACROS: [(&str, &str); 1] = [("\ncauses! {", "Cause")];

/// Lists the serialisable types of a source tree, which must be formatted by rustfmt.
pub(super) fn record(root: &Path) -> Vec<String> {
    let mut types = vec!["IpAddr V4 V6".to_owned()];
    for file in SOURCES.iter().flat_map(|one| files_below(&root.join(one))) {
        let source = read(&file);
        for (call, name) in MACROS {
            types.extend(
                source
                    .split_once(call)
                    .map(|(_, body)| describe(name, body)),
            );
        }
        for item in source.split("\n#[derive(").skip(1) {
            let (derives, rest) = item.split_once(")]").unwrap();
            let head = rest.lines().find_map(|line| {
                let (_, name) = line.split_once("struct ").or(line.split_once("enum "))?;
                Some((line, name))
            });
            if let Some((head, name)) = head
                && derives.contains("Serialize")
                && head.ends_with('{')
            {
                let (attributes, body) = rest.split_once(head).unwrap();
                // `UsedNames` sees a renamed type under serde's name for it.
                let renamed = attributes.split_once("rename = \"");
                let name = renamed.map_or(name, |(_, stored)| stored);
                types.push(describe(&words(name)[0], body));
            }
        }
    }
    types.sort();
    types
}

/// Returns a type's line, given the source that follows its opening brace.
fn describe(name: &str, source: &str) -> String {
    let body = source.lines().take_while(|line| *line != "}");
    let members: BTreeSet<String> = body.filter_map(|line| member(line.trim())).collect();
    format!("{name} {}", Vec::from_iter(members).join(" "))
}

/// The field or variant that a line declares, or the name that its attribute stores it under.
fn member(line: &str) -> Option<String> {
    if let Some((_, renamed)) = line.split_once("rename = \"") {
        return renamed.split('"').next().map(str::to_owned);
    }
    let line = line
        .trim_start_matches("pub(crate) ")
        .trim_start_matches("pub(super) ");
    let line = line.trim_start_matches("pub ");
    line.starts_with(char::is_alphabetic)
        .then(|| words(line).remove(0))
}

fn words(text: &str) -> Vec<String> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
    words.map(str::to_owned).collect()
}

/// The names that a release recorded.
pub(super) struct KnownNames(BTreeSet<String>);

impl KnownNames {
    pub(super) fn read(release: &Path) -> Self {
        Self::parse(&read(&release.join(FILE)))
    }

    pub(super) fn parse(text: &str) -> Self {
        let mut names = BTreeSet::new();
        for line in text.lines() {
            let (holder, members) = line.split_once(' ').unwrap();
            names.extend(
                members
                    .split(' ')
                    .map(|one| comparable(&format!("{holder}.{one}"))),
            );
        }
        Self(names)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains(&comparable(name))
    }

    /// Returns those of the names that the release lacks.
    pub(super) fn unknown<'a>(&self, names: &'a BTreeSet<String>) -> Vec<&'a str> {
        let unknown = names.iter().filter(|name| !self.has(name));
        unknown.map(String::as_str).collect()
    }

    pub(super) fn forget(&mut self, name: &str) {
        assert!(self.0.remove(&comparable(name)), "{name} is not known");
    }
}

/// Undoes serde's `rename_all`.
fn comparable(name: &str) -> String {
    name.to_lowercase().replace(['-', '_'], "")
}

/// A serialiser that collects the names of the values given to it.
#[derive(Default)]
pub(super) struct UsedNames {
    /// The fields and variants that are encoded.
    pub(super) written: BTreeSet<String>,
    /// The fields that are left out, because they have their default.
    pub(super) skipped: BTreeSet<String>,
    /// The types that are being serialised, with the innermost last.
    open: Vec<&'static str>,
}

impl UsedNames {
    pub(super) fn add(&mut self, value: &impl Serialize) {
        value.serialize(self).unwrap();
    }

    fn write(&mut self, holder: &str, member: &str) -> &mut Self {
        self.written.insert(format!("{holder}.{member}"));
        self
    }

    fn enter(&mut self, holder: &'static str) -> Result<&mut Self, Error> {
        self.open.push(holder);
        Ok(self)
    }
}

type Name = &'static str;
type Done = Result<(), Error>;

macro_rules! without_names {
    ($($method:ident($($argument:ty),*);)*) => {$(
        fn $method(self, $(_: $argument),*) -> Done {
            Ok(())
        }
    )*};
}

impl ser::Serializer for &mut UsedNames {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    without_names! {
        serialize_bool(bool); serialize_char(char); serialize_str(&str);
        serialize_i8(i8); serialize_i16(i16); serialize_i32(i32);
        serialize_u8(u8); serialize_u16(u16); serialize_u32(u32);
        serialize_i64(i64); serialize_u64(u64); serialize_bytes(&[u8]);
        serialize_f32(f32); serialize_f64(f64);
        serialize_none(); serialize_unit(); serialize_unit_struct(Name);
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, holder: Name, _: u32, variant: Name) -> Done {
        self.write(holder, variant);
        Ok(())
    }

    fn serialize_newtype_variant<T>(self, holder: Name, _: u32, variant: Name, value: &T) -> Done
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.write(holder, variant))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        holder: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.write(holder, variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct(self, holder: Name, _: usize) -> Result<Self, Error> {
        self.enter(holder)
    }

    fn serialize_struct_variant(
        self,
        holder: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Self, Error> {
        self.write(holder, variant).enter(holder)
    }
}

macro_rules! unnamed_items {
    ($($compound:ident: $($method:ident),+;)*) => {$(
        impl ser::$compound for &mut UsedNames {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, item: &T) -> Done {
                item.serialize(&mut **self)
            })+

            fn end(self) -> Done {
                Ok(())
            }
        }
    )*};
}

unnamed_items! {
    SerializeSeq: serialize_element;
    SerializeTuple: serialize_element;
    SerializeTupleStruct: serialize_field;
    SerializeTupleVariant: serialize_field;
    SerializeMap: serialize_key, serialize_value;
}

macro_rules! named_fields {
    ($($compound:ident),*) => {$(
        impl ser::$compound for &mut UsedNames {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, field: Name, value: &T) -> Done {
                let holder = *self.open.last().unwrap();
                value.serialize(self.write(holder, field))
            }

            fn skip_field(&mut self, field: Name) -> Done {
                let name = format!("{}.{field}", self.open.last().unwrap());
                self.skipped.insert(name);
                Ok(())
            }

            fn end(self) -> Done {
                self.open.pop();
                Ok(())
            }
        }
    )*};
}

named_fields!(SerializeStruct, SerializeStructVariant);
