//! Decides the meaning of `-` for every path argument: stdin, stdout, or an error.
//!
//! An argument that is not listed here refuses `-`, so a new one cannot create a file of that name.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser as _, ValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};

use crate::render::stdout;
use crate::stream::{STDIN, STDOUT, is_stdin, is_stdout};

/// The commands and ids of the arguments that are read once, from start to end. A file that names
/// other files by relative paths, or that is rewritten, does not belong here.
const INPUTS: &[(&str, &str)] = &[
    ("account create", "card_verifier_file"),
    ("account import", "accounts"),
    ("account import", "participants"),
    ("account import-roles", "file"),
    ("account register-card", "card_verifier_file"),
    ("application register", "public_key"),
    ("application update", "public_key"),
    ("audit access", "archives"),
    ("audit list", "archives"),
    ("audit verify", "file"),
    ("backup diff", "file"),
    ("backup export", "audit"),
    ("backup export", "file"),
    ("backup export", "keys"),
    ("backup recover", "audit"),
    ("backup recover", "file"),
    ("backup restore", "audit"),
    ("backup restore", "card_anchors"),
    ("backup restore", "file"),
    ("backup restore", "keys"),
    ("backup restore", "node_settings"),
    ("backup show", "file"),
    ("backup verify", "file"),
    ("backup verify", "keys"),
    ("calendar lint", "holidays"),
    ("calendar lint", "timetable"),
    ("calendar set", "holidays"),
    ("calendar set", "timetable"),
    ("caller register", "certificate"),
    ("certificate card-identity", "file"),
    ("certificate issue", "request"),
    ("drill start", "via_ca"),
    ("drill verify", "report"),
    ("init", "holidays"),
    ("init", "institution"),
    ("init", "node_settings"),
    ("init", "timetable"),
    ("institution set", "file"),
    ("key list", "file"),
    ("log list", "file"),
    ("log replay", "file"),
    ("log replay", "restored_from"),
    ("policy set", "file"),
    ("request approve", "card_verifier_file"),
    ("revocation set", "list"),
    ("script approve", "set_up"),
    ("session answer-holds", "audit"),
];

/// The commands and ids of the arguments that are written once, from start to end.
const OUTPUTS: &[(&str, &str)] = &[
    ("audit access", "file"),
    ("audit export", "file"),
    ("backup take", "out"),
    ("centre reinstate", "out"),
    ("drill start", "junit"),
    ("log export", "file"),
];

const REFUSAL: &str = "this argument cannot use stdin or stdout; give a path (./- for the name -)";

/// Sets the meaning of `-` in a top-level command and its subcommands.
pub(super) fn declare(command: Command) -> Command {
    let name = command.get_name().to_owned();
    declare_named(command, &name)
}

fn declare_named(command: Command, name: &str) -> Command {
    command
        .mut_args(|arg| declare_argument(arg, name))
        .mut_subcommands(|child| {
            let name = format!("{name} {}", child.get_name());
            declare_named(child, &name)
        })
}

fn declare_argument(arg: Arg, command: &str) -> Arg {
    if !is_path(&arg) {
        return arg;
    }
    let is_in = |list: &[(&str, &str)]| {
        let id = arg.get_id().as_str();
        list.iter().any(|entry| entry.0 == command && entry.1 == id)
    };
    let (stream, note) = match (is_in(INPUTS), is_in(OUTPUTS)) {
        (true, _) => (STDIN, "`-` reads stdin"),
        (false, true) => (STDOUT, "`-` writes to stdout"),
        (false, false) => return replace_dash(arg, None),
    };
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let help = format!("{}. {note}", help.trim_end_matches('.'));
    replace_dash(arg.help(help), Some(stream))
}

fn replace_dash(arg: Arg, stream: Option<&'static str>) -> Arg {
    let parser = PathBufValueParser::new().try_map(move |path: PathBuf| {
        if path.as_os_str() == "-" {
            stream.map(PathBuf::from).ok_or(REFUSAL)
        } else {
            Ok(path)
        }
    });
    arg.value_parser(parser)
}

fn is_path(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == ValueParser::path_buf().type_id()
}

/// Whether the command has an argument for which `-` means stdout.
pub(super) fn has_output(command: &str) -> bool {
    OUTPUTS.iter().any(|entry| entry.0 == command)
}

/// Gives stdin to at most one argument, and stdout to the argument that names it.
pub(super) fn assign(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(child) = command.find_subcommand(name)
    {
        return assign(child, matches);
    }
    let mut readers = Vec::new();
    for arg in command.get_arguments().filter(|arg| is_path(arg)) {
        let id = arg.get_id().as_str();
        for path in matches.get_many::<PathBuf>(id).into_iter().flatten() {
            if is_stdin(path) {
                let flag = arg.get_long().map(|long| format!("--{long}"));
                readers.push(flag.unwrap_or_else(|| id.to_uppercase()));
            } else if is_stdout(path) {
                stdout::reserve();
            }
        }
    }
    if readers.len() < 2 {
        return Ok(());
    }
    let message = format!(
        "only one argument can read stdin, but {} do; give a path, or use <(COMMAND)\n",
        readers.join(" and ")
    );
    Err(clap::Error::raw(ErrorKind::ArgumentConflict, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::tests::{arguments, parse_alone};

    #[test]
    fn a_dash_is_a_stream_or_refused_for_every_path_argument() {
        let mut streams = 0;
        for (command, arg) in arguments() {
            let name = (command.as_str(), arg.get_id().as_str());
            if !is_path(&arg) {
                let mut value_names = arg.get_value_names().into_iter().flatten();
                let names_path = value_names.any(|it| ["FILE", "DIR"].contains(&it.as_str()));
                assert!(!names_path, "{name:?} must be a PathBuf");
                continue;
            }
            let expected = match (INPUTS.contains(&name), OUTPUTS.contains(&name)) {
                (true, _) => Some(PathBuf::from(STDIN)),
                (false, true) => Some(PathBuf::from(STDOUT)),
                (false, false) => None,
            };
            streams += usize::from(expected.is_some());
            assert_eq!(parse_alone(&arg, "-"), expected, "{name:?}");
            assert_eq!(parse_alone(&arg, "./-"), Some(PathBuf::from("./-")));
        }
        let listed = INPUTS.len() + OUTPUTS.len();
        assert_eq!(streams, listed, "a listed argument does not exist");
    }
}
