//! Tests what the status page shows for each state of the cluster.

use proto::operator::v1::{
    AnswerState, Assessment, FindingImpact, HealthAnswer, HealthFinding, LossPrediction, NextStep,
};

use super::*;
use crate::i18n::Language;

fn page(now: i64, serving: bool, findings: &[HealthFinding]) -> String {
    render(&snapshot(now, serving, findings))
}

fn finding(code: Code, impact: FindingImpact, observed: &str) -> HealthFinding {
    HealthFinding {
        code: code.to_string(),
        impact: impact.into(),
        observed: observed.to_owned(),
        runbook: code.runbook().to_owned(),
        ..HealthFinding::default()
    }
}

fn render(snapshot: &Snapshot) -> String {
    let t = StatusTexts::get(Language::english());
    let overview = Overview::new(t, snapshot, "", false, String::new());
    overview.render().unwrap()
}

/// The status at second `now`, with one open session from second 100 to 200.
fn snapshot(now: i64, serving: bool, findings: &[HealthFinding]) -> Snapshot {
    let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
    let session = Session {
        session: "S1".to_owned(),
        stage: PlanStage::Open.into(),
        open_time: at(100),
        close_time: at(200),
        serving,
        ..Session::default()
    };
    Snapshot {
        operator: String::new(),
        status: GetStatusResponse {
            clock_time: at(now),
            session: Some(session.clone()),
            assessment: Some(Assessment {
                findings: findings.to_vec(),
                ..Assessment::default()
            }),
            ..GetStatusResponse::default()
        },
        sessions: vec![session],
        silent_nodes: 0,
    }
}

#[test]
fn the_witness_has_a_panel_only_if_there_is_one() {
    let mut found = snapshot(150, true, &[]);
    assert!(!render(&found).contains("id=\"witness\""));
    found.status.witness = Some(proto::operator::v1::WitnessStatus {
        problem: "timed out".to_owned(),
        ..Default::default()
    });
    let shown = render(&found);
    assert!(shown.contains("bad\">Unavailable<") && shown.contains(">timed out<"));
}

#[test]
fn the_heading_reports_silent_nodes_and_paused_codes() {
    let mut healthy = snapshot(150, true, &[]);
    healthy.status.set_verdict(Verdict::Ok);
    assert!(render(&healthy).contains(">Healthy</h2>"));
    healthy.silent_nodes = 1;
    let shown = render(&healthy);
    assert!(shown.contains(">Warning</h2>") && shown.contains("this page: 1"));

    let pause = finding(Code::CodesPaused, FindingImpact::Attention, "until later");
    let mut paused = snapshot(150, true, &[pause]);
    paused.status.set_verdict(Verdict::Warning);
    assert!(render(&paused).contains(">Codes are refused"));
}

#[test]
fn an_open_session_is_green_only_while_it_is_served() {
    for (now, serving, tag) in [
        (150, true, "good\">Open<"),
        (150, false, "bad\">Due, not served<"),
        (50, false, "\">Opened early<"),
        (250, false, "warn\">Ended, not closed<"),
    ] {
        let page = page(now, serving, &[]);
        // Once in the session's panel, and once in the timetable.
        assert_eq!(page.matches(tag).count(), 2, "{page}");
        assert_eq!(page.contains("tag good"), serving, "{page}");
    }
}

#[test]
fn only_an_outage_says_that_people_cannot_log_in() {
    let observed = "node 2 cannot be reached";
    let other = finding(Code::NodeUnreachable, FindingImpact::Redundancy, observed);
    assert!(!page(150, true, std::slice::from_ref(&other)).contains("cannot log in"));

    let step = NextStep {
        text: "restart it".to_owned(),
        ..NextStep::default()
    };
    let outage = HealthFinding {
        runbook: "docs/runbooks/promotion.md".to_owned(),
        next: Some(step.clone()),
        ..finding(Code::ServiceDown, FindingImpact::Service, "no leader")
    };
    let mut found = snapshot(150, false, &[outage, other]);
    let assessment = found.status.assessment.as_mut().unwrap();
    assessment.next = Some(step);
    assessment
        .login
        .get_or_insert_default()
        .set_state(AnswerState::No);
    let shown = render(&found);
    for text in [
        "People cannot log in",
        ">no leader<",
        ">restart it<",
        "<a href=\"/docs/runbooks/promotion.md\">",
        observed,
    ] {
        assert_eq!(shown.matches(text).count(), 1, "{text}: {shown}");
    }
}

#[test]
fn any_unplanned_no_is_an_outage_and_its_step_is_shown_once() {
    let step = NextStep {
        text: "register <b>web-2</b> at node 4001".to_owned(),
        ..NextStep::default()
    };
    let finding = |code: Code| HealthFinding {
        code: code.to_string(),
        impact: FindingImpact::Service.into(),
        next: Some(step.clone()),
        ..HealthFinding::default()
    };
    let mut found = snapshot(150, true, &[]);
    found.status.assessment = Some(Assessment {
        login: Some(HealthAnswer {
            state: AnswerState::No.into(),
            text: "No.".to_owned(),
        }),
        findings: vec![finding(Code::FrontEndMissing), finding(Code::CallerRefused)],
        next: Some(step),
        ..Assessment::default()
    });
    found.status.nodes.push(NodeStatus {
        node_id: 4001,
        peer_address: "east-1.example.com:7446".to_owned(),
        ..NodeStatus::default()
    });
    let shown = render(&found);
    assert!(shown.contains(">People cannot log in</h2>") && shown.contains("CALLER_REFUSED"));
    assert_eq!(shown.matches("web-2").count(), 1, "{shown}");
    assert!(
        shown.contains("at east-1<") && !shown.contains("<b>"),
        "{shown}"
    );
}

#[test]
fn the_page_shows_the_nodes_answers_step_and_predictions() {
    let answer = |text: &str| HealthAnswer {
        text: text.to_owned(),
        ..HealthAnswer::default()
    };
    let mut found = snapshot(150, true, &[]);
    found.status.reasons = vec!["SERVICE_DOWN: a reason is not read".to_owned()];
    found.status.assessment = Some(Assessment {
        login: Some(answer("Yes, at east.")),
        protection: Some(answer("No, since 03:12.")),
        next: Some(NextStep {
            check_first: "west is powered off".to_owned(),
            command: vec!["tidemark".to_owned(), "witness".to_owned()],
            ..NextStep::default()
        }),
        predictions: vec![LossPrediction {
            text: "nobody serves".to_owned(),
            ..LossPrediction::default()
        }],
        ..Assessment::default()
    });
    let shown = render(&found);
    let order = [
        "id=\"picture\"",
        "Yes, at east.",
        "No, since 03:12.",
        "west is powered off",
        "<code class=\"command\">tidemark witness</code>",
        "nobody serves",
    ];
    assert!(
        order
            .map(|part| shown.find(part).expect(&shown))
            .is_sorted()
    );
    assert!(!shown.contains("cannot log in"), "{shown}");
}
