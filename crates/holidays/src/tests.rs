//! Holiday files are read in full, or refused.

use domain::schedule::calendar::{Day, Zone};

use super::{Holidays, join_split_characters, parse, parse_in};

fn day(text: &str) -> Day {
    text.parse().unwrap()
}

fn read(text: &str) -> Holidays {
    Holidays::parse(text, &Zone::HongKong, 2027).unwrap_or_else(|found| panic!("{text}: {found:?}"))
}

fn dates(holidays: &Holidays) -> String {
    let days: Vec<String> = holidays.names.keys().map(ToString::to_string).collect();
    days.join(" ")
}

fn assert_refused(text: &str, cause: &str) {
    let problems = Holidays::parse(text, &Zone::HongKong, 2027).unwrap_err();
    assert!(problems[0].what.contains(cause), "{text}: {problems:?}");
}

fn assert_noted(holidays: &Holidays, words: &str) {
    let notes = holidays.notes.join("\n");
    assert!(notes.contains(words), "no \"{words}\" in: {notes}");
}

#[test]
fn ranges_and_lists_load_every_day_with_its_name() {
    for line in [
        "2028-01-26 to 2028-01-28 Lunar New Year",
        "From 2028-01-26 THROUGH 2028-01-28: Lunar New Year",
        "2028-01-26 - 2028-01-28 - Lunar New Year",
        "2028-01-26–2028-01-28\tLunar New Year",
        "2028-01-26..2028-01-28 # Lunar New Year",
        "2028-01-26/2028-01-28,\"Lunar New Year\"",
        "2028-01-26/28 Lunar New Year",
        "2028-01-26 to 01-28 Lunar New Year",
        "2028/1/26~2028/1/28 Lunar New Year",
        "2028年1月26日至28日 Lunar New Year",
        "26 Jan 2028 to 28 January 2028, Lunar New Year",
        "January 26, 2028 (Wed) - 28/01/2028 Lunar New Year",
        "2028-01-26 (Wed) to 2028-01-28 (Friday) Lunar New Year",
        "2028-01-26 2028-01-27 2028-01-28 Lunar New Year",
        "2028-01-26, 2028-01-27 and 2028-01-28 Lunar New Year",
        "2028-01-26 Lunar New Year\r2028-01-27..28 Lunar New Year\r",
    ] {
        let holidays = read(line);
        assert_eq!(
            dates(&holidays),
            "2028-01-26 2028-01-27 2028-01-28",
            "{line}"
        );
        assert_eq!(holidays.names[&day("2028-01-28")], "Lunar New Year");
        assert!(holidays.notes.is_empty(), "{line}: {:?}", holidays.notes);
    }
    let named = read("2028-07-04 - 4th of July\n2028-04-04 Tomb Sweeping Day");
    assert_eq!(dates(&named), "2028-04-04 2028-07-04");
    for sign in ["", "- "] {
        let observed = read(&format!("2026-07-03 {sign}July 4, 2026 (observed)"));
        assert_eq!(dates(&observed), "2026-07-03");
    }
}

#[test]
fn line_that_cannot_be_read_in_full_is_refused() {
    for (line, cause) in [
        ("2028-01-28 to 2028-01-26", "ends before it starts"),
        ("2028-01-26 to 2029-01-28", "longer than 31 days"),
        ("2028-01-26 to Friday", "no readable end"),
        ("2028-01-26 -", "no readable end"),
        ("2028-01-01 to 3 February", "no readable end"),
        ("2028-01-26 to 2028-02-30", "not a date"),
        ("2028-01-26, 27, 28", "another date"),
        ("2028-01-26 - 28 Lunar New Year", "another date"),
        ("2028-01-26 New Year (ends 28/01/2028)", "another date"),
        ("2028-01-26 One 2028-01-27 Two", "another date"),
        ("2028-01-26 (Thu)", "is a Wednesday"),
        ("2208-01-26", "year"),
        ("01/02/2028", "not a date"),
        ("26-28 Jan 2028", "not a date"),
        ("2028-01-26..28\n2028-01-27", "named twice"),
    ] {
        assert_refused(line, cause);
    }
}

#[test]
fn doubtful_line_is_loaded_with_a_warning() {
    for (line, words) in [
        ("2028-01-26,2028-01-28,New Year", "two single days"),
        ("2028-01-26 New Year (3 days)", "read as a name"),
        ("2028-01-26 New Year until Friday", "read as a name"),
        ("2028-12-22 Half day", "is a half day"),
        ("2028-02-14 Valentine’s Day", "observance"),
        ("# nothing yet", "all holidays are removed"),
    ] {
        assert_noted(&read(line), words);
    }
}

#[test]
fn observances_are_skipped_with_a_note_as_each_feed_marks_them() {
    let holiday = "DTSTART;VALUE=DATE:20280414\nSUMMARY:Good Friday\nTRANSP:TRANSPARENT";
    for marks in [
        "SUMMARY:Some Day\nDESCRIPTION:Observance",
        "SUMMARY:Some Day\nDESCRIPTION:Gedenktag in Wien",
        "SUMMARY:Some Day\nDESCRIPTION:Merkkipäivä\\nPiilota: Google-kalenteri > Lomat",
        "SUMMARY:Some Day\nDESCRIPTION:假日節慶",
        "SUMMARY:Some Day\nCATEGORIES:Holidays,Observance",
        "SUMMARY:Some Day (Not a Public Holiday)",
        "SUMMARY:Some Day\nX-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY",
        "SUMMARY:Some Day\nSTATUS:CANCELLED",
        "SUMMARY:Some Day: Valentine's Day\nCATEGORIES:Holiday",
    ] {
        let holidays = read(&icalendar(&[
            &format!("DTSTART:20280214\n{marks}"),
            holiday,
        ]));
        assert_eq!(dates(&holidays), "2028-04-14", "{marks}");
        assert_noted(&holidays, "skipped \"Some Day");
        assert_noted(&holidays, "(line 8, 2028-02-14)");
    }
    let other = "DTSTART:20280214\nSUMMARY:Some Day\nTRANSP:TRANSPARENT";
    for mark in [
        "X-APPLE-SPECIAL-DAY:WORK-HOLIDAY",
        "CATEGORIES:Holidays\nTRANSP:OPAQUE",
    ] {
        let file = icalendar(&[other, &format!("DTSTART:20280414\n{mark}")]);
        let file = file.replace("END:VCALENDAR", "PRODID:-//Mozilla.org\r\nEND:VCALENDAR");
        assert_eq!(dates(&read(&file)), "2028-04-14", "{mark}");
    }
}

#[test]
fn true_holidays_are_not_taken_for_observances() {
    let holidays = read(&icalendar(&[
        "DTSTART:20280815\nSUMMARY:Mother's Day\nDESCRIPTION:Public holiday",
        "DTSTART:20281226\nSUMMARY:Christmas (observed)\nDESCRIPTION:Observance of Christmas",
        "DTSTART:20280106\nSUMMARY:Epiphany (regional holiday)\nCATEGORIES:節慶",
    ]));
    assert_eq!(dates(&holidays), "2028-01-06 2028-08-15 2028-12-26");
    assert_eq!(holidays.notes.len(), 1);
    assert_noted(&holidays, "is regional");
}

#[test]
fn repetitions_follow_rfc_5545() {
    for (event, expected) in [
        (
            "20271225\nRRULE:FREQ=YEARLY;COUNT=2",
            "2027-12-25 2028-12-25",
        ),
        (
            "20280229\nRRULE:FREQ=YEARLY;COUNT=2",
            "2028-02-29 2032-02-29",
        ),
        (
            "20270101\nRRULE:FREQ=YEARLY;INTERVAL=2;UNTIL=20290101",
            "2027-01-01 2029-01-01",
        ),
        (
            "20270101\nRRULE:FREQ=YEARLY;UNTIL=20281231T155959Z",
            "2027-01-01 2028-01-01",
        ),
        (
            "20270101\nRRULE:FREQ=YEARLY;UNTIL=20271231T160000Z",
            "2027-01-01 2028-01-01",
        ),
        (
            "20270430T160000Z\nRRULE:FREQ=YEARLY;COUNT=2",
            "2027-05-01 2028-05-01",
        ),
        (
            "20271125\nRRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH;COUNT=2",
            "2027-11-25 2028-11-23",
        ),
        (
            "20270531\nRRULE:FREQ=YEARLY;BYMONTH=5;BYDAY=-1MO;COUNT=2",
            "2027-05-31 2028-05-29",
        ),
        (
            "20270104\nRRULE:FREQ=YEARLY;BYDAY=1MO;COUNT=2",
            "2027-01-04 2028-01-03",
        ),
        (
            "20270830\nRRULE:FREQ=MONTHLY;INTERVAL=12;BYDAY=MO;BYSETPOS=-1;COUNT=2",
            "2027-08-30 2028-08-28",
        ),
        (
            "20270524\nRRULE:FREQ=YEARLY;BYMONTH=5;BYDAY=MO;BYMONTHDAY=18,19,20,21,22,23,24;COUNT=2",
            "2027-05-24 2028-05-22",
        ),
        (
            "20271231\nRRULE:FREQ=YEARLY;BYYEARDAY=-1;COUNT=2",
            "2027-12-31 2028-12-31",
        ),
        (
            "20280126\nRRULE:FREQ=DAILY;COUNT=2",
            "2028-01-26 2028-01-27",
        ),
        (
            "20280126\nRRULE:FREQ=WEEKLY;BYDAY=MO,WE;COUNT=2",
            "2028-01-26 2028-01-31",
        ),
        (
            "20271225\nDURATION:PT48H\nRRULE:FREQ=YEARLY;COUNT=2\nEXDATE;VALUE=DATE:20271225",
            "2028-12-25 2028-12-26",
        ),
        (
            "20270326\nRDATE;VALUE=DATE:20280414,20290330\nRDATE:20300419\nEXDATE:20290330",
            "2027-03-26 2028-04-14 2030-04-19",
        ),
    ] {
        let holidays = read(&icalendar(&[&format!("DTSTART:{event}")]));
        assert_eq!(dates(&holidays), expected, "{event}");
        assert!(holidays.notes.is_empty(), "{event}: {:?}", holidays.notes);
    }
}

#[test]
fn endless_repetition_is_loaded_for_ten_years_with_a_note() {
    let christmas = "DTSTART:19701225\nRRULE:FREQ=YEARLY";
    let holidays = read(&icalendar(&[christmas, "DTSTART:20280414"]));
    assert_eq!(holidays.names.len(), 39);
    assert_eq!(holidays.days().last(), Some(&day("2037-12-25")));
    for words in ["before 2000", "end of 2037", "do not repeat end in 2028"] {
        assert_noted(&holidays, words);
    }
}

#[test]
fn changed_repetitions_and_later_revisions_replace_the_original() {
    let holidays = read(&icalendar(&[
        "UID:a\nRECURRENCE-ID;VALUE=DATE:20271225\nDTSTART:20271227",
        "UID:a\nDTSTART:20271225\nRRULE:FREQ=YEARLY;COUNT=3",
        "UID:a\nRECURRENCE-ID:20281225\nDTSTART:20281225\nSTATUS:CANCELLED",
        "UID:b\nSEQUENCE:1\nDTSTART:20280502",
        "UID:b\nDTSTART:20280501",
    ]));
    assert_eq!(dates(&holidays), "2027-12-27 2028-05-02 2029-12-25");
    assert_noted(&holidays, "later revision");
}

#[test]
fn names_survive_folding_escapes_and_joined_files() {
    let first = icalendar(&["DTSTART:20280101\nSUMMARY;ALTREP=\"cid:a;b\":元旦: A\\, B\\nC"]);
    let mut bytes =
        (first + &icalendar(&["DTSTART;TZID=Europe/London:20280126T160000"])).into_bytes();
    let inside = bytes.iter().position(|byte| *byte == 0xe5).unwrap() + 1;
    bytes = [&bytes[..inside], &b"\r\n "[..], &bytes[inside..]].concat();
    let holidays = read(&String::from_utf8(join_split_characters(&bytes)).unwrap());
    assert_eq!(dates(&holidays), "2028-01-01 2028-01-27");
    assert_eq!(holidays.names[&day("2028-01-01")], "元旦: A, B C");
}

#[test]
fn unsupported_or_broken_icalendar_is_refused_by_name() {
    for (lines, cause) in [
        ("RRULE:FREQ=YEARLY;BYWEEKNO=20", "BYWEEKNO"),
        ("RRULE:RSCALE=CHINESE;FREQ=YEARLY", "RSCALE"),
        ("RRULE:FREQ=YEARLY;INTERVAL=0", "INTERVAL"),
        ("RRULE:FREQ=WEEKLY", "without COUNT or UNTIL"),
        ("RRULE:FREQ=DAILY;COUNT=5000", "more than 4096"),
        ("EXRULE:FREQ=YEARLY", "EXRULE"),
        ("UID:a\nRECURRENCE-ID;RANGE=THISANDFUTURE:20280101", "RANGE"),
        ("DTSTART:20280102", "more than one DTSTART"),
        ("DTEND:20280103\nDURATION:P1D", "disagree"),
        ("DURATION:PT4H", "not a number of days"),
        ("BEGIN:VEVENT", "out of place"),
        ("BEGIN:VALARM", "does not match"),
        ("a line that lost its fold", "damaged"),
        (
            "END:VEVENT\nBEGIN:VJOURNAL\nEND:VJOURNAL\nBEGIN:VEVENT",
            "VJOURNAL",
        ),
    ] {
        assert_refused(&icalendar(&[&format!("DTSTART:20280101\n{lines}")]), cause);
    }
    let whole = icalendar(&["DTSTART:20280101"]);
    assert_refused(&format!("{whole}SUMMARY:x"), "after END:VCALENDAR");
    assert_refused(&format!("{whole}BEGIN:VCALENDAR"), "ends before");
}

#[test]
fn likely_typing_errors_get_a_warning() {
    for (line, words) in [
        ("2027-12-25 every year", "adds no days"),
        ("2027-12-27 onwards", "adds no days"),
        ("2027-12-27 Tuesday Christmas", "is a Monday, not a Tuesday"),
    ] {
        assert_noted(&read(line), words);
    }
    let yearly = "UID:a\nDTSTART:20271225\nRRULE:FREQ=YEARLY;COUNT=2";
    let excepted = format!("{yearly}\nEXDATE:20281226");
    let moved = "UID:a\nRECURRENCE-ID:20281224\nDTSTART:20281227";
    for (events, words) in [
        (&["DTSTART:20271225\nDTEDN:20271228"][..], "property DTEDN"),
        (&[excepted.as_str()], "for 2028-12-26, which is not"),
        (&[yearly, moved], "for 2028-12-24, which is not"),
    ] {
        assert_noted(&read(&icalendar(events)), words);
    }
    let right = format!("{yearly}\nEXDATE:20281225\nX-COLOUR:red");
    assert_eq!(read(&icalendar(&[&right])).notes, [""; 0]);
}

fn icalendar(events: &[&str]) -> String {
    let events = events
        .iter()
        .map(|event| format!("BEGIN:VEVENT\n{event}\nEND:VEVENT\n"));
    let zone = "BEGIN:VTIMEZONE\nBEGIN:STANDARD\nDTSTART:19700101T000000\nRRULE:FREQ=YEARLY\n\
                END:STANDARD\nEND:VTIMEZONE\n";
    let events: String = events.collect();
    format!("\u{feff}BEGIN:VCALENDAR\n{zone}{events}END:VCALENDAR\n").replace('\n', "\r\n")
}

#[test]
fn holidays_are_read_from_icalendar() {
    let file = icalendar(&[
        "DTSTART;VALUE=DATE:20270101\nDTEND;VALUE=DATE:20270102\nSUMMARY:元旦: New\n  Year",
        "dtstart;value=date:2027\n 0206\nDURATION:P2D\nBEGIN:VALARM\nDURATION:PT5M\nEND:VALARM",
        "DTSTART;TZID=\"UTC+08:00\":20270326T000000\nDTEND;TZID=x:20270326T235959",
        "DTSTART:20270430T160000Z",
        "DTSTART;VALUE=DATE:20270101\nDTEND;VALUE=DATE:20270101",
        "DTSTART;VALUE=DATE:20270701\nSTATUS:CANCELLED",
    ]);
    let expected = [
        "2027-01-01",
        "2027-02-06",
        "2027-02-07",
        "2027-03-26",
        "2027-05-01",
    ];
    assert_eq!(parse(&file).unwrap(), expected.map(day).into());
}

#[test]
fn ambiguous_icalendar_event_is_rejected_with_its_line_number() {
    for (event, cause) in [
        ("DTSTART;VALUE=DATE:20270101\nRRULE:FREQ=HOURLY", "HOURLY"),
        ("DTSTART:20270101T090000", "whole day"),
        ("DTSTART:20270101\nDTEND:20280101", "longer than"),
        ("DTSTART:20270230", "not a date"),
        ("SUMMARY:x", "no DTSTART"),
    ] {
        let problems = parse(&icalendar(&[event])).unwrap_err();
        assert!(
            problems[0].at == "line 8" && problems[0].what.contains(cause),
            "{problems:?}"
        );
    }
    let cut_short = icalendar(&["DTSTART:20270101"]).replace("END:VCALENDAR", "");
    assert!(parse(&cut_short).is_err() && parse(&icalendar(&[])).is_err());
}

#[test]
fn all_invalid_lines_of_a_holidays_file_are_reported() {
    let found = parse("2023-01-02\n# note\ntomorrow\n2023-01-02 again\n2023-02-30\n").unwrap_err();
    let lines: Vec<&str> = found.iter().map(|problem| problem.at.as_str()).collect();
    assert_eq!(lines, ["line 3", "line 4", "line 5"]);
}

#[test]
fn holidays_begin_at_midnight_in_the_configured_time_zone() {
    let file = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20260601T230000Z\n\
                DTEND:20260602T230000Z\nEND:VEVENT\nEND:VCALENDAR\n";
    let holidays = parse_in(file, &Zone::named("Europe/London").unwrap());
    assert_eq!(holidays, Ok([day("2026-06-02")].into()));
}
