//! Tests that generated packs compile, pass their own tests and can read the file that they came from.

use super::*;
use clap::Parser;
use tollgate_analysis::mapping::ColumnMapping;
use tollgate_registry::{Registry, pack_tests, registry::check_pack};
use tollgate_rules::model::{ImportDefaults, iso};

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    scaffold: Scaffold,
}

/// Writes a file with 200 rows, and returns a command that reads it.
fn command(header: &str, row: impl Fn(u32) -> String, options: &str) -> (Scaffold, tempfile::TempDir) {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().join("shop").display().to_string();
    let file = temporary.path().join("in.csv").display().to_string();
    fs::write(&file, format!("{header}\n{}\n", Vec::from_iter((0..200).map(row)).join("\n"))).unwrap();
    let arguments = ["new", &directory, "--from", &file].into_iter().chain(options.split_whitespace());
    (Command::parse_from(arguments).scaffold, temporary)
}

/// Verifies the pack. Returns its files, the warnings and a summary of the events, with single spaces.
fn generate(header: &str, row: impl Fn(u32) -> String, options: &str) -> String {
    let (scaffold, _temporary) = command(header, row, options);
    let Generated { pack, warnings: notes, .. } = scaffold.generate().unwrap();
    let (registry, warnings) = check_pack(&Registry::new(), &pack).unwrap();
    assert_eq!(warnings, []);

    let policies = registry.policies();
    let outcomes = pack_tests::run(&registry, &pack).unwrap();
    let policy = policies.of_pack("shop").next().unwrap();
    assert!(!outcomes.is_empty());
    assert!(outcomes.iter().all(|outcome| outcome.failure.is_none()), "{outcomes:?}");

    let mut data = DataFile::open(&scaffold.from, &scaffold.csv.format()).unwrap();
    let defaults = ImportDefaults::default();
    let mapping = ColumnMapping::new(policy, policies, registry.catalog(), &data.headers, &defaults).unwrap();
    let mut times_us = Vec::new();
    let mut frauds = 0;

    while data.advance().unwrap() {
        if let Ok(event) = mapping.read(policy, None, data.line(), |index| data.cell(index), Vec::new()) {
            assert_eq!(event.action, None);
            times_us.push(event.at_us);
            frauds +=
                u32::from(event.label.is_some_and(|label| policy.event.fraud.contains(&label.to_string())));
        }
    }

    let summary = format!("{} events, {frauds} frauds, second at {}", times_us.len(), iso(times_us[1]));
    let texts = pack.files.iter().map(|(_, text)| text).chain(&notes).chain([&summary]);
    texts.flat_map(|text| text.split_whitespace()).collect::<Vec<_>>().join(" ")
}

fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }
}

#[test]
fn infers_types_and_roles_despite_awkward_headers_and_bad_rows() {
    let header =
        "\u{feff},Payment ID,createdAt,Customer ID,Email,Amount,Mcc,3DS,Score,action,in,Größe,scenario";
    let row = |index| {
        let amount = if index == 9 { "oops".into() } else { format!("{index}.25") };
        let mcc = if index == 199 { 0 } else { 1 };
        let id = format!("aaaaaaaa-0000-4000-8000-{index:012}");
        let size = if index < 50 { "NA" } else { "4" };
        let row = format!(
            "{index},{id},{}000,secret{},secret@x.example,{amount},{mcc}1067,{},0.12345,buy,x,{size},{}",
            1_772_445_600 + index * 3600,
            index % 4,
            index % 2 == 0,
            index % 100 / 49
        );

        if index == 5 { "cut,short".to_owned() } else { row }
    };

    let text = generate(header, row, "");
    assert!(!text.contains("secret") && !text.contains("aaaaaaaa"));
    assert_contains(
        &text,
        &[
            "( payment_id UUID NOT NULL, created_at TIMESTAMPTZ NOT NULL, customer_id TEXT NOT NULL,",
            "amount DECIMAL NOT NULL, email TEXT PERSONAL, mcc TEXT, source_3ds BOOLEAN,",
            "source_score DOUBLE PRECISION, source_action TEXT, source_in TEXT, gro_e BIGINT, --",
            "source_score = 'source_score'",
            "label_delay = \"7d\"",
            "not a valid DECIMAL in 1 row",
            "1 malformed row",
            "198 events, 102 frauds, second at 2026-03-02T11:00:00",
        ],
    );
}

#[test]
fn supplies_ids_and_times_for_simulated_data() {
    let row = |index| format!("{index},{index}.5,C{index},M{},{},0", index % 3, index / 190);
    let text = generate("step,amount,nameOrig,nameDest,isFraud,isFlaggedFraud", row, "--label-delay 1d");
    assert_contains(&text, &["ON COLUMN name_orig;", "(name_dest, at)", "omitted isFlaggedFraud"]);
    assert_contains(&text, &["200 events, 10 frauds, second at 2000-01-01T01:00:00"]);

    let text = generate("Time,V1,Amount,Class", |index| format!("{index}.0,-1e-3,{index},0"), "");
    assert_contains(&text, &["the unit of Time is guessed to be 1s"]);
    assert_contains(&text, &["pass --entity", "200 events, 0 frauds, second at 2000-01-01T00:00:01"]);
}

#[test]
fn accepts_guest_payments_and_dispute_dates() {
    let row = |index| {
        let dispute = if index % 20 == 0 { "fraudulent,2026-04-01 00:00" } else { "," };
        format!(
            "ch_{index},2026-03-02 10:00,\"$1,{index:03}.50\",{},{dispute}",
            if index < 50 { "" } else { "A@b.example" }
        )
    };

    let text = generate("id,Created (UTC),Amount,Customer Email,Dispute Reason,Dispute Date (UTC)", row, "");
    assert_contains(
        &text,
        &[
            "label_time = \"Dispute Date (UTC)\"",
            "'amount > 1200'",
            "number_format = \"1,234.5\"",
            "200 events, 10 frauds",
        ],
    );
}

#[test]
fn keys_and_labels_written_by_pandas_match_live_values() {
    let row = |index: u32| {
        let customer = if index < 20 { String::new() } else { format!("{}.0", index % 9) };
        format!("{index},2026-03-02 10:00,{customer},{}.0,{}.0", index % 7, index / 190)
    };
    let text = generate("id,at,customer,shop,is_fraud", row, "--entity customer --entity shop");
    assert_contains(&text, &["customer.extract(", "shop BIGINT", r#"["1.0", "1","#, "200 events, 10 frauds"]);
}

#[test]
fn reads_local_dates_and_amounts() {
    let row = |index| {
        format!(
            "{}/03/2026 10:00;{};-{index},5;{}",
            index % 28 + 1,
            index % 9,
            ["it's bad", "x"][index as usize % 2]
        )
    };
    let text = generate("Datum;Kunde;Betrag;Urteil", row, "--entity kunde --label Urteil");
    assert_contains(
        &text,
        &[
            "math.abs(betrag)",
            "number_format = \"1.234,5\"",
            "200 events, 100 frauds, second at 2026-03-02T10:00",
        ],
    );

    let text = generate("date,time,user,label", |index| format!("2026-03-02,10:30,{index},gift"), "");
    assert_contains(&text, &["source_label TEXT", "200 events, 0 frauds, second at 2026-03-02T10:30"]);
}

#[test]
fn file_formats_stay_out_of_the_live_policy() {
    let row = |index: u32| {
        let device = if index.is_multiple_of(3) { "NULL".to_owned() } else { format!("d{index}") };
        format!(
            "03/{}/2026;7:30 PM;A{};A{};{device};NA;1.{index:03},50 €",
            index % 20 + 1,
            index % 70,
            index % 90
        )
    };
    let text = generate("Date;Time;Account;Account;device_id;country;Amount", row, "");
    assert!(!text.contains("replace(") && !text.contains("timestamp("), "{text}");
    assert_contains(
        &text,
        &["at = \"Date + Time\"", "nulls = [\"NULL\"]", "(account_1, at)", "amount DECIMAL"],
    );
    assert_contains(&text, &["200 events, 0 frauds, second at 2026-03-02T19:30"]);

    let row = |index| format!("2026,3,{},6:05,{},${index}.10", index % 28 + 1, index % 9);
    let text = generate("Year,Month,Day,Time,User,Amount", row, "--label-delay 7d");
    assert_contains(&text, &["seems to have no labels", "200 events, 0 frauds, second at 2026-03-02T06:05"]);
}

#[test]
fn infers_roles_from_values_if_the_names_do_not_help() {
    let row = |index| format!("2026-03-02 10:00,K{},{index}.25,web", index % 120);
    let text = generate("a,b,c,d", row, "");
    assert_contains(&text, &["time = \"a\"", "ON COLUMN b;", "money = \"c\""]);
}

#[test]
fn order_or_span_resolves_ambiguous_dates() {
    let in_order = |index| format!("{}/{}/2026,{index}", index / 2 % 10 + 1, index / 20 + 1);
    let text = generate("date,amount", in_order, "");
    assert_contains(&text, &["read as '%d/%m/%Y', because only that puts", "pass --time-format '%m/%d/%Y'"]);

    let one_week = |index| format!("11/{}/2017 9:30,{index}", index % 7 + 3);
    let text = generate("date,amount", one_week, "");
    assert_contains(&text, &["read as '%m/%d/%Y %H:%M', because otherwise", "second at 2017-11-04T09:30"]);

    let (monthly, _temporary) =
        command("date,amount", |index| format!("1/{}/2026,{index}", index / 20 + 1), "");
    assert_contains(&monthly.run().unwrap_err().to_string(), &["ambiguous; pass --time-format"]);
}

#[test]
fn two_digit_year_comes_first_only_with_evidence() {
    let dates =
        |date: fn(u32) -> String| generate("date,amount", |index| format!("{},{index}", date(index)), "");
    let text = dates(|index| format!("19/{:02}/{:02} 09:30", index / 100 + 3, index % 100 / 4 + 1));
    assert_contains(&text, &["read as '%y/%m/%d %H:%M'", "second at 2019-03-01T09:30"]);

    let text = dates(|index| format!("{:02}/{:02}/19", index % 100 / 4 + 1, index / 100 + 3));
    assert!(!text.contains("read as") && text.contains("second at 2019-03-01"), "{text}");

    let sorted_as_text = dates(|index| format!("{:02}/{:02}/19", index / 8 + 1, index % 8 / 4 + 3));
    assert_contains(&sorted_as_text, &["second at 2019-03-01"]);
    assert_contains(&dates(|_| "15/03/19".into()), &["read as '%d/%m/%y', because that is more common"]);
}

#[test]
fn implausible_times_cause_a_warning() {
    let mixed = |index| match (index / 100 + 3, index % 100 / 4 + 1) {
        (month, day @ ..=12) => format!("{month}/{day}/2019,{index}"),
        (month, day) => format!("{day}/{month}/2019,{index}"),
    };
    assert_contains(&generate("date,amount", mixed, ""), &["out of order as '%d/%m/%Y', but the 96"]);

    let row = |index| format!("{}-03-02,{index}", if index < 190 { 2019 } else { 2099 });
    assert_contains(&generate("date,amount", row, ""), &["in the future in 10 rows"]);
}

#[test]
fn reads_the_serial_dates_of_spreadsheets() {
    let row = |index| format!("{},{index},{}", 43_525.0 + f64::from(index) / 4.0, 43_000 + index);
    let text = generate("time,amount,branch", row, "");
    assert_contains(&text, &["time_format = \"excel\"", "serial dates", "second at 2019-03-01T06:00"]);
    assert_contains(&text, &["branch BIGINT"]);

    let text = generate("time,amount,branch", row, "--time-unit 1s");
    assert!(!text.contains("guessed") && text.contains("second at 2000-01-01T12:05"), "{text}");
}

#[test]
fn evidence_decides_whether_three_digits_are_a_fraction() {
    for (separator, usual, rare, expected) in [
        (
            ",",
            "4.400",
            "800",
            "4.400 in amount is read as 4400; if it means 4.4, pass --number-format 1,234.5",
        ),
        (",", "4.400", "12.000", "is read as 4.4; if it means 4400, pass --number-format 1.234,5"),
        (";", "4.400", "12.000", "is read as 4400;"),
        (";", "4.400", "1200", "is read as 4.4;"),
        (";", "4,400", "800", "is read as 4400;"),
        (";", "4,400", "12,000", "is read as 4.4;"),
        ("|", "4,400", "12,000", "is read as 4400;"),
    ] {
        let row = |index| format!("2019-03-01{separator}{}", if index < 190 { usual } else { rare });
        assert_contains(&generate(&format!("date{separator}amount"), row, ""), &[expected]);
    }

    let row = |index| format!("2019-03-01;{}", if index < 190 { "4.400" } else { "0.125" });
    let text = generate("date;amount", row, "");
    assert!(!text.contains("number_format") && !text.contains("read as"), "{text}");
}

#[test]
fn doubtful_labels_cause_a_warning() {
    let labels = |usual: &str, rare: [&str; 2], options| {
        let row = |index: u32| match index as usize {
            50 => "date,amount,label".to_owned(),
            index => format!("2019-03-01,{index},{}", rare.get(index % 20).unwrap_or(&usual)),
        };
        generate("date,amount,label", row, options)
    };

    assert_contains(&labels("1", ["0"; 2], ""), &["the rarer 0 counts as fraud", "199 events, 20 frauds"]);
    assert_contains(&labels("1", ["-1"; 2], ""), &["the rarer -1 counts as fraud", " 20 frauds"]);
    assert_contains(&labels("1", ["0"; 2], "--fraud 1"), &["179 frauds"]);
    assert_contains(&labels("fraud", ["ok"; 2], ""), &["90% of the rows count as fraud", "179 frauds"]);
    assert_contains(&labels("legit", ["fraud", "ATO"], ""), &["count as genuine: ATO, legit; if"]);
    assert!(!labels("0", ["1"; 2], "").contains("--fraud"));
}

#[test]
fn without_plausible_times_rules_read_only_the_event() {
    let row = |index| format!("1111/11/11,{},c{},{index}.25,{}", index % 24, index % 9, index % 50 / 49);
    let text = generate("date,time_of_day,customer,amount,is_fraud", row, "--label-delay 7d");
    assert!(!text.contains("within(") && !text.contains("now."), "{text}");
    assert_contains(&text, &["at = \"#row\"", "date has no plausible dates", "200 events, 4 frauds"]);

    let row = |index| format!("2026-03-02,c,{index}");
    assert_contains(&generate("at,customer,amount", row, ""), &["same time", "set --time to none"]);
    let text = generate("at,customer,amount", row, "--time none");
    assert!(text.contains("taken in file order") && !text.contains("within("), "{text}");
}

#[test]
fn reads_a_statement_with_a_title_and_no_header() {
    let row = |index| {
        let fee = if index < 5 { "1" } else { "  " };
        format!("{}.09.2017;Shop;{fee};{index},5;", index % 20 + 10)
    };
    let text = generate("Statement of September", row, "");
    assert_contains(&text, &["time = \"column_1\"", "money = \"column_4\"", "200 events"]);
}

#[test]
fn declares_the_currency_lists_and_a_review_queue() {
    let header = "at,user,shop,device,cents,ccy";
    let row = |index| format!("2026-03-02,{index},s,d,{index},usd");
    let text = generate(header, row, "");
    assert_contains(&text, &["currency_column = \"ccy\" minor_units = true", "[review]", "(device, at)"]);
    assert_contains(&text, &["device in lists.shop_blocked_device", "shop_allowed_source_user ="]);
    assert_contains(&generate(header, row, "--currency eur"), &["currency = \"EUR\""]);
}

#[test]
fn errors_name_the_remedy_and_write_nothing() {
    for (options, remedy) in [
        ("--entity crad", "did you mean card?"),
        ("--time day", "ambiguous; pass --time-format"),
        ("--time status", "cannot read status as timestamps"),
        ("--amount status", "does not hold numbers"),
        ("--label status", "pass --fraud with any of: open"),
        ("--label status --fraud opne", "never has the value opne"),
        ("--fraud 1", "pass --label"),
        ("--id card --entity card", "already has a role"),
    ] {
        let row = |index| format!("2026-03-02T10:00:00Z,03/02/2026,{index},open");
        let (scaffold, temporary) = command("at,day,card,status", row, options);
        assert_contains(&scaffold.run().unwrap_err().to_string(), &[remedy]);
        assert!(!temporary.path().join("shop").exists());
    }
}

#[test]
fn existing_files_are_not_overwritten() {
    let (scaffold, _temporary) = command("at,amount", |index| format!("2026-03-02,{index}"), "");
    let schema = scaffold.directory.join("schema.sql");
    packs::write(&scaffold.directory, &[("schema.sql", "mine")]).unwrap();
    assert_contains(&scaffold.run().unwrap_err().to_string(), &["already exists"]);
    assert_eq!(fs::read_to_string(schema).unwrap(), "mine");
}
