//! Checks the commands that the manual shows against the argument parser.

use std::fs;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _};
use tidemark::parser::Tidemark;
use tidemark::parser::help::COMMON;

use super::reference::{leaves, shell_words};
use crate::cluster::repository;

/// The name and the text of each page in these folders of `docs`.
fn pages(folders: &[&str]) -> Vec<(String, String)> {
    let mut pages = Vec::new();
    for folder in folders {
        for entry in fs::read_dir(repository(&format!("docs/{folder}"))).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap();
            if name.ends_with(".md") && name != "cli.md" {
                pages.push((format!("{folder}/{name}"), fs::read_to_string(&path).unwrap()));
            }
        }
    }
    pages
}

/// Returns the command's error, unless only the profile is missing, or a value is a placeholder.
fn parse_error(root: &Command, line: &str) -> Option<String> {
    let words = shell_words(line).into_iter();
    let mut words: Vec<_> = words
        .take_while(|word| !word.starts_with(['>', '<', '|', '&', ';']) && !word.starts_with("2>"))
        .collect();
    let error = root.clone().try_get_matches_from(&words).err()?;
    words.push("--profile=profile.toml".to_owned());
    let error = match error.kind() {
        ErrorKind::MissingRequiredArgument => root.clone().try_get_matches_from(&words).err()?,
        _ => error,
    };
    let is_variable = matches!(error.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue)
        && error.to_string().contains('$');
    (error.use_stderr() && !is_variable).then(|| error.to_string())
}

/// Returns the first subcommand or flag that does not exist. A sentence may leave arguments out.
fn unknown_name(root: &Command, span: &str) -> Option<String> {
    let mut command = root;
    for word in shell_words(span).into_iter().skip(1) {
        if let Some(flag) = word.strip_prefix("--") {
            let flag = flag.split('=').next();
            let mut known = command.get_arguments().chain(root.get_arguments());
            if !known.any(|arg| arg.get_long() == flag) && !matches!(flag, Some("help" | "version")) {
                return Some(word);
            }
        } else if let Some(subcommand) = command.find_subcommand(&word) {
            command = subcommand;
        } else if command.has_subcommands() {
            return word.starts_with(char::is_lowercase).then_some(word);
        }
    }
    None
}

/// Returns the number of commands on a page, and those that are wrong.
fn check(root: &Command, page: &str) -> (usize, Vec<String>) {
    let (mut count, mut problems, mut language) = (0, Vec::new(), None);
    let page = page.replace("\\\n", " ");
    for line in page.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix("```") {
            language = language.xor(Some(name));
            continue;
        }
        let commands: Vec<&str> = match language {
            Some("console") => line.strip_prefix("$ ").into_iter().collect(),
            Some("sh" | "shell" | "bash") => vec![line],
            Some(_) => Vec::new(),
            None => line.split('`').skip(1).step_by(2).collect(),
        };
        for command in commands.into_iter().filter(|it| it.starts_with("tidemark ")) {
            count += 1;
            let problem = match language {
                Some(_) => parse_error(root, command),
                None => unknown_name(root, command),
            };
            problems.extend(problem.map(|problem| format!("{command}\n    {problem}")));
        }
    }
    (count, problems)
}

#[test]
fn every_command_in_the_manual_parses() {
    let root = Tidemark::command();
    let (mut total, mut wrong) = (0, Vec::new());
    for (name, page) in pages(&["", "start", "guide", "runbooks", "operate", "login", "rules"]) {
        let (count, problems) = check(&root, &page);
        total += count;
        wrong.extend(problems.iter().map(|problem| format!("{name}: {problem}")));
    }
    assert!(total > 300, "found only {total} commands");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_check_of_the_manual_finds_wrong_commands() {
    let page = "Run `tidemark status --nodes`, `tidemark centre promote` or `tidemark COMMAND`.
Not `tidemark centre promot`, or `tidemark status --everything`.
```console
$ tidemark account stolen OLIVIA \\
    --reason phished > log
tidemark is not a command here
$ tidemark node replace five
```
```sh
tidemark backup verify
```";
    let (count, problems) = check(&Tidemark::command(), page);
    let wrong: Vec<_> = problems.iter().filter_map(|it| it.lines().next()).collect();
    assert_eq!(count, 8);
    assert_eq!(
        wrong,
        [
            "tidemark centre promot",
            "tidemark status --everything",
            "tidemark node replace five",
            "tidemark backup verify"
        ]
    );
}

#[test]
fn help_leads_with_commands_that_the_operators_guide_lists() {
    let mut root = Tidemark::command();
    let help = root.render_help().to_string();
    let first = help.lines().take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ");
    assert!(first.contains("passkeys") && first.contains("OpenID Connect"), "{first}");
    let (lead, _) = help.split_once("\nCommands:").unwrap();
    let guide = fs::read_to_string(repository("docs/guide/operate.md")).unwrap();
    let all = leaves("", &root);
    for name in COMMON.iter().flat_map(|(_, names)| *names) {
        assert!(all.iter().any(|(path, _)| *path == format!(" tidemark {name}")), "{name}");
        assert!(lead.contains(name), "--help lacks {name}");
        assert!(guide.contains(&format!("`{name}")), "the guide lacks {name}");
    }
}
