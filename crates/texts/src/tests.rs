//! Tests the built-in catalogues, and the loading of a folder.

use crate::catalogue::Catalogue;
use crate::languages::SOURCES;
use crate::{CommonTexts, Languages, ListTexts};

fn load(files: &[(&str, &[u8])]) -> Result<Languages, String> {
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        std::fs::write(folder.path().join(name), bytes).unwrap();
    }
    Languages::load(Some(folder.path())).map_err(|error| error.to_string())
}

#[test]
fn built_in_catalogues_are_valid_and_have_the_same_texts() {
    let english = Catalogue::unchecked("en", SOURCES[0].1);
    for (tag, source) in SOURCES {
        let (catalogue, warnings) = Catalogue::parse(tag, source, &english).unwrap();
        assert_eq!(warnings, [""; 0]);
        let ids = SOURCES[0]
            .1
            .lines()
            .filter_map(|line| Some(line.split_once(" =")?.0));
        for id in ids.filter(|id| *id != "common-cluster-refusal") {
            assert_eq!(
                catalogue.variables(id),
                english.variables(id),
                "{tag}: {id}"
            );
        }
    }
}

#[test]
fn missing_text_falls_back_to_the_reworded_english_and_then_to_the_built_in() {
    let french = "\u{feff}language-name = Français\r\n-x = Voir\r\ncommon-show = { -x }\r\n";
    let files: [(&str, &[u8]); 3] = [
        ("fr.ftl", french.as_bytes()),
        ("en.ftl", b"common-log-out = Sign out"),
        ("fr.ftl~", b"{"),
    ];
    let languages = load(&files).unwrap();
    let [fr, zh] = ["fr-CA", "zh"].map(|tag| CommonTexts::get(languages.find(tag).unwrap()));
    assert_eq!(
        [fr.show, fr.log_out, fr.hide, zh.log_out],
        ["Voir", "Sign out", "Hide", "登出"]
    );
}

#[test]
fn counts_follow_the_plural_rules_and_separator_of_the_language() {
    let polish = b"language-name = Polski\nlanguage-thousands-separator = {\" \"}\nlist-remind-people = { $count ->\n [few] few\n *[many] { $count }\n}";
    let language = load(&[("pl.ftl", polish)]).unwrap().find("pl").unwrap();
    let texts = [22, 25, 1_020_005]
        .map(|count| ListTexts::get(language).remind_people(&language.number(count)));
    assert_eq!(texts, ["few", "25", "1 020 005"]);
}

#[test]
fn broken_catalogue_is_refused_with_its_file_and_line() {
    let (deep, long) = (
        format!("a = {}", "{".repeat(100_000)),
        format!("common-show = {}", "x".repeat(2_001)),
    );
    let cases: [(&[u8], &str); 16] = [
        (b"common-wait-seconds = $count s", "needs braces"),
        (
            b"common-wait-seconds = { $count ->\n *[autre] x\n}",
            "[autre]",
        ),
        (b"common-show = a\n common-hide = b", "runs on into"),
        (b"common-show Voir", "expected `id = text`"),
        (
            b"common-show = { $a\ncommon-hide = x",
            "expected `id = text`",
        ),
        (b"common-show =", "is empty"),
        (b"common-show = \xe9", "not valid UTF-8"),
        (b"language-name = G", "defined twice"),
        (
            b"common-wait-seconds = { $n }",
            "no variable $n; it has $count",
        ),
        (b"common-wait-seconds = { count }", "refers to count"),
        (b"common-show = { -x }", "the term -x"),
        (b"common-show = { -x }\n-x = { -x }", "a loop"),
        (b"mail-code = Bonjour", "must contain { $code }"),
        (b"notice-welcome = https://a.example", "has a link"),
        (deep.as_bytes(), "open braces"),
        (long.as_bytes(), "longer than"),
    ];
    for (text, problem) in cases {
        let error = load(&[("fr.ftl", &[b"language-name = F\n\n", text].concat())]).unwrap_err();
        assert!(
            error.contains("fr.ftl: line 3: ") && error.contains(problem),
            "{error}"
        );
    }
    for (name, problem) in [
        ("fr.ftl", "language-name"),
        ("french.ftl", "language tag"),
        ("pt_BR.ftl", "language tag"),
        ("en.ftl", "tools read"),
    ] {
        let error = load(&[(name, b"mail-code = { $code }")]).unwrap_err();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn unknown_id_is_a_warning() {
    let english = Catalogue::unchecked("en", SOURCES[0].1);
    let (_, warnings) = Catalogue::parse("en", "\ncommon-shw = x", &english).unwrap();
    assert!(warnings[0].starts_with("line 2: common-shw is not a text"));
}

#[test]
fn the_supported_language_with_the_highest_weight_wins() {
    for (header, expected) in [
        ("zh-HK,zh;q=0.9,en;q=0.8", "zh-Hant"),
        ("en-GB, zh-TW", "en"),
        ("fr, en;q=0.2, ZH; q=0.7", "zh-Hant"),
        ("zh;q=0", "en"),
        ("zh;q=junk,,;", "en"),
        ("", "en"),
    ] {
        assert_eq!(
            Languages::default().negotiate(header).tag(),
            expected,
            "{header}"
        );
    }
}

fn with_catalogues(tags: &[&str]) -> Languages {
    let names = Vec::from_iter(tags.iter().map(|tag| format!("{tag}.ftl")));
    let files = names
        .iter()
        .map(|name| (name.as_str(), &b"language-name = x"[..]));
    load(&Vec::from_iter(files)).unwrap()
}

#[test]
fn script_and_region_choose_among_the_forms_of_a_language() {
    let languages = with_catalogues(&["zh", "pt-PT", "pt-BR", "fr"]);
    for (header, expected) in [
        ("zh-HK", "zh-Hant"),
        ("zh-TW-u-ca-roc", "zh-Hant"),
        ("zh-CN", "zh"),
        ("zh-Hans-HK", "zh"),
        ("pt", "pt-BR"),
        ("PT-pt", "pt-PT"),
        ("pt, pt-BR;q=0", "pt-PT"),
        ("fr-CA;q=0.9, pt;q=7", "fr"),
        ("en;q=0, zh;q=0, pt;q=0, *", "fr"),
        ("en-US;q=0, *", "en"),
        ("und, x-klingon, fr;q=0.1", "fr"),
    ] {
        assert_eq!(languages.negotiate(header).tag(), expected, "{header}");
    }
    assert_eq!(Languages::default().negotiate("zh-CN, en").tag(), "zh-Hant");
}

#[test]
fn default_language_serves_browsers_that_ask_for_none_on_offer() {
    let languages = Languages::default().with_default("zh-Hant").unwrap();
    for (header, expected) in [
        ("", "zh-Hant"),
        ("de", "zh-Hant"),
        ("*, en;q=0.5", "zh-Hant"),
        ("de, en;q=0.1", "en"),
        ("zh;q=0", "en"),
    ] {
        assert_eq!(languages.negotiate(header).tag(), expected, "{header}");
    }
    assert_eq!(languages.only(&[]).negotiate("de").tag(), "en");
    assert!(languages.with_default("fr").is_none());
}

#[test]
fn right_to_left_text_isolates_its_values_but_not_a_code() {
    let arabic = "language-name = x\nmail-code = { $support }: { $code }.";
    let files = [
        ("ar.ftl", arabic.as_bytes()),
        ("he.ftl", b"language-name = x"),
    ];
    let languages = load(&files).unwrap();
    let directions =
        ["ar-EG", "he", "zh", "en"].map(|tag| languages.find(tag).unwrap().direction());
    assert_eq!(directions, ["rtl", "rtl", "ltr", "ltr"]);
    let values = [("support", "IT"), ("code", "123456")];
    let text = languages.find("ar").unwrap().find("mail-code", &values);
    assert_eq!(text.unwrap(), "\u{2068}IT\u{2069}: 123456.");
}
