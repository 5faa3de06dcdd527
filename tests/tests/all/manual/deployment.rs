//! Counts the commands and approvals with which the deployment guide reaches production.
//!
//! A command is a call in an `sh` block. Each part of a pipeline or a list counts, also inside a
//! loop, a function or `ssh`. It counts once, however many machines run it. An approval is a
//! command that two operators must each run, however many statements it signs.

use super::read;

/// Returns the numbers of commands and of approvals.
fn count(page: &str) -> (usize, usize) {
    let (mut commands, mut approvals) = (0, 0);
    for rest in page.split("```sh\n").skip(1) {
        let block = rest.split("```").next().unwrap().replace("\\\n", " ");
        let lines = block.lines().filter_map(|line| line.split('#').next());
        let lines: Vec<String> = lines.map(|line| line.replace(" |", ";")).collect();
        let parts = lines
            .iter()
            .flat_map(|line| line.split(';').flat_map(|part| part.split("&&")));
        let calls = parts.filter(|part| is_call(part)).count();
        commands += calls;
        if block.contains("# On two operators' machines") {
            approvals += calls;
        }
    }
    (commands, approvals)
}

fn is_call(part: &str) -> bool {
    match part.split_whitespace().collect::<Vec<_>>().as_slice() {
        [] | ["do" | "done" | "}"] | ["for", ..] | [_, "{"] => false,
        [word] => !word.contains('='),
        [word, ..] => !word.contains("=$(("),
    }
}

#[test]
fn commands_in_pipelines_loops_and_ssh_are_counted() {
    let page = "```sh\n# On admin\nn=1\nfor h in a b; do\n tar -c . | ssh h 'x &&\n y'\ndone\n```\n\
        text\n```sh\n# On two operators' machines\na \\\n --flag; N=1 b\n```";
    assert_eq!(count(page), (5, 2));
}

#[test]
fn production_takes_at_most_twenty_commands_and_three_approvals() {
    let page = read("docs/operate/deployment.md");
    let (set_up, _) = page.split_once("\n## Schedule a drill").unwrap();
    let (commands, approvals) = count(set_up);
    let claim = format!("{commands} commands, of which {approvals} need two operators");
    assert!(
        commands <= 20 && approvals <= 3 && page.contains(&claim),
        "{claim}"
    );
    let code: String = set_up.split("```").skip(1).step_by(2).collect();
    for part in [
        "--operator-requests",
        "--witness automatic",
        "--wrap",
        "[mail.smtp]",
        "--portal-url",
        "cluster witness",
        "cluster nodes",
        "cluster gateway",
        "cluster drill",
        "cluster backup vault",
        "cluster status",
        "--set-up",
        "application register",
        "account import",
    ] {
        assert!(code.contains(part), "the counted commands lack {part}");
    }
}

#[test]
fn kubernetes_takes_at_most_ten_commands() {
    let page = read("docs/operate/kubernetes.md");
    let (install, _) = page.split_once("\n### A small trial").unwrap();
    let (commands, _) = count(install);
    assert!((1..=10).contains(&commands), "{commands} commands");
}
