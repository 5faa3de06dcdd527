//! Tests a language that an institution adds, and that pages take their words from the catalogues.

use std::collections::BTreeSet;

use portal::config::Brand;
use tests::Cluster;
use tests::cast::{CHEUNG, WONG};
use texts::Languages;

use super::{Instance, Site};

const FRENCH: &str = "language-name = Français
common-skip = <b>Aller</b> au contenu
custom-support = le guichet
notice-initiated = La double authentification est active.
";

async fn site(cluster: Cluster, languages: Languages) -> Site {
    cluster.serves_at("2023-06-10 18:00").await;
    let nodes = portal::config::connect(&cluster.profile_path(), Some("web-1"), None).unwrap();
    let brand = Brand {
        languages,
        ..Brand::default()
    };
    let portal = Instance::with_brand(&cluster, nodes, brand).await;
    Site { cluster, portal }
}

#[tokio::test(flavor = "multi_thread")]
async fn added_language_appears_in_pages_and_mail_and_a_broken_one_stops_the_start() {
    let mut cluster = Box::pin(Cluster::pair()).await;
    let folder = cluster.folder().join("texts");
    std::fs::create_dir(&folder).unwrap();
    cluster.configure("texts = \"../../texts\"", "");
    std::fs::write(folder.join("fr.ftl"), format!("{FRENCH}broken")).unwrap();
    cluster.stop(1).await;
    let error = cluster.start_node(1).await.unwrap_err().to_string();
    assert!(error.contains("fr.ftl: line 5"), "{error}");

    std::fs::write(folder.join("fr.ftl"), FRENCH).unwrap();
    let nodes = Vec::from_iter(cluster.profile().nodes().iter().map(|node| node.id));
    cluster.stop_all_and_start(&nodes).await;
    cluster.main_leader().await;
    let mut policy = cluster.policy().await;
    let mut institution = policy.institution().clone();
    institution.languages.push("fr".to_owned());
    policy.institution = Some(Box::new(institution));
    cluster.apply_policy(&policy).await;

    let site = Box::pin(site(cluster, Languages::load(Some(&folder)).unwrap())).await;
    let page = site.browser().get("/?lang=fr-CA").await;
    for text in [
        "<html lang=\"fr\" dir=\"ltr\">",
        "au contenu",
        "le guichet",
        "Participant login",
        ">English<",
        ">繁體中文<",
    ] {
        page.assert_has(text);
    }
    assert!(!page.body.contains("<b>"));
    site.cluster.sets_up_app(&WONG).await;
    let mail = site
        .cluster
        .notice(&WONG, "La double authentification")
        .await;
    assert!(mail.text.contains("le guichet") && mail.text.contains("雙重身份驗證"));
    site.end().await;
}

/// The words that have a lower-case ASCII letter. Ids and the pseudo-language have none.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphabetic())
        .filter(|word| word.contains(|c: char| c.is_ascii_lowercase()))
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_in_the_pseudo_language_show_no_words_but_the_clusters_data() {
    let cluster = Box::pin(Cluster::pair()).await;
    let site = Box::pin(site(cluster, Languages::pseudo())).await;
    site.cluster.sets_up_app(&CHEUNG).await;
    site.cluster.sets_up_app(&WONG).await;
    let state = site.cluster.node(1).lines().main().state();
    let (firms, people) = tests::cast::rows(site.cluster.params());
    let names = Vec::from_iter(people.iter().map(|person| (&person.title, &person.email)));
    // The node's catalogue supplies the password rules. The rest are names of things.
    let rules = texts::ApiTexts::get(texts::Language::english()).password_rules("", "");
    let data = format!(
        "{firms:?} {names:?} {:?} {} {rules} {:?} tidemark east west Big5 Windows alice bob",
        state.policy().institution(),
        state.policy().support().english,
        state
            .calendar()
            .links_released(state.header().clock, None)
            .map(|link| &link.text)
            .collect::<Vec<_>>()
    );
    let data = BTreeSet::from_iter(words(&data));

    let (mut seen, mut strays) = (BTreeSet::new(), BTreeSet::new());
    for (browser, start) in [
        (site.browser(), "/"),
        (site.logged_in(&WONG).await, "/account"),
        (site.logged_in(&CHEUNG).await, "/dms/users"),
    ] {
        let mut links = vec![start.to_owned(), "/missing".to_owned()];
        while let Some(url) = links.pop() {
            if !seen.insert(url.split('?').next().unwrap().to_owned()) {
                continue;
            }
            let page = browser.send(&url, "", None).await;
            if !page.body.starts_with("<!doctype") {
                continue;
            }
            for (tag, text) in page.body.split('<').filter_map(|part| part.split_once('>')) {
                let attribute =
                    |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
                links.extend(
                    attribute("href")
                        .filter(|url| url.starts_with('/'))
                        .map(|url| url.replace("&#38;", "&")),
                );
                let shown = ["aria-label", "alt", "title", "placeholder"]
                    .into_iter()
                    .filter_map(attribute)
                    .chain([text]);
                let outside = shown.filter(|text| words(text).any(|word| !data.contains(word)));
                strays.extend(outside.map(|text| format!("{url}: {text}")));
            }
        }
    }
    assert!(seen.len() > 25, "{seen:?}");
    assert!(strays.is_empty(), "{strays:#?}");
    site.end().await;
}
