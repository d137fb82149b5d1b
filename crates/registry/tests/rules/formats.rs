//! Messages that other implementations wrote, through the pack `bank`. The programs beside them in
//! `tests/messages` read the answers that are kept there.

use super::pack;
use expect_test::expect_file;
use proptest::prelude::*;
use std::{collections::BTreeMap, sync::Arc};
use tollgate_registry::{Registry, pack_tests, registry::check_pack, testing::Database};
use tollgate_rules::{
    Policy,
    formats::{
        json_event::{self, MessageError},
        tokens::{self, TokenKey},
    },
    model::{Dialect, Encoding},
};
use tollgate_schema::{
    catalog::PackDef,
    codec::ParamReader,
    value::{Decimal, Value},
};

const PAN: &str = "4111111111111111";
const NOW_US: i64 = 1_772_445_600_000_000;
const WRITERS: [(&str, &str, Encoding); 4] = [
    ("jpos", "iso8583", Encoding::Ascii),
    ("jpos", "iso8583-bcd", Encoding::Bcd),
    ("pyiso8583", "iso8583", Encoding::Ascii),
    ("pyiso8583", "iso8583-binary", Encoding::Binary),
];

fn path(name: &str) -> String {
    format!("{}/tests/messages/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn fixture(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap()
}

/// A 0100, a 0120 and a 0400.
fn card_messages(writer: &str, format: &str) -> Vec<Vec<u8>> {
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
    let lines = fixture(&format!("{writer}.{format}.hex"));
    lines.lines().map(|line| line.as_bytes().chunks(2).map(byte).collect()).collect()
}

fn token(number: &str) -> String {
    TokenKey::of_cases().token(number).unwrap()
}

fn changed(from: &str, to: &str) -> PackDef {
    let mut pack = pack("bank");
    pack.files.iter_mut().for_each(|(_, text)| *text = text.replace(from, to));
    pack
}

struct Bank {
    database: Database,
    policy: Arc<Policy>,
}

impl Bank {
    fn new(pack: &PackDef, procedure: &str) -> Bank {
        let registry = Registry::new().pack(pack).unwrap_or_else(|error| panic!("{error}"));
        let policy = registry.get(registry.find(procedure).unwrap()).policy.clone().unwrap();
        Bank { database: Database::new(registry), policy }
    }

    /// The events of a message, and its answer.
    fn send(&mut self, bytes: &[u8]) -> Result<(Vec<Vec<Value>>, Vec<u8>), MessageError> {
        let (policy, door) = (&*self.policy, self.policy.trigger.http.as_ref().unwrap());
        let message = door.format.read(bytes, &door.inputs, &policy.event.parameters)?;
        let (mut events, mut answers) = (Vec::new(), Vec::new());
        for event in &message.events {
            let event =
                tokens::tokenize(&policy.event, &policy.trigger, Some(&TokenKey::of_cases()), event).unwrap();
            let values = ParamReader::new(&event).unwrap().map(|raw| raw.unwrap().to_value().unwrap());
            let values: Vec<Value> = values.collect();
            answers.push(self.database.call(&policy.trigger.procedure, values.clone()).unwrap());
            events.push(values);
        }
        let rows: Vec<_> = answers.iter().map(|answer| (policy, &answer.tables[0].rows[0][..])).collect();
        Ok((events, message.answer(door, &rows, NOW_US)))
    }
}

#[test]
fn fields_are_read_as_others_wrote_them_and_no_part_of_a_message_is_one() {
    let sent: BTreeMap<String, BTreeMap<usize, String>> =
        serde_json::from_str(&fixture("fields.json")).unwrap();
    for (writer, format, encoding) in WRITERS {
        let dialect = Dialect::new(encoding);
        for (bytes, (mti, fields)) in card_messages(writer, format).iter().zip(&sent) {
            let request =
                dialect.read(bytes).unwrap_or_else(|error| panic!("{writer} {format} {mti}: {error}"));
            assert_eq!(request.member("mti").as_ref(), Some(mti));
            for number in 2..=128 {
                let expected = fields.get(&number).map(|text| match number {
                    28 => text.replace('C', ""),
                    35 if encoding == Encoding::Bcd => text.replace('=', "D"),
                    _ => text.trim().to_string(),
                });
                assert_eq!(request.member(&number.to_string()), expected, "{writer} {format} {mti} {number}");
            }
            assert!((0..bytes.len()).all(|length| dialect.read(&bytes[..length]).is_err()));
            assert!(dialect.read(&[bytes, &b"0"[..]].concat()).is_err());
        }
    }
}

#[test]
fn a_stolen_card_is_declined_and_its_reversal_taken() {
    for (writer, format, _) in WRITERS {
        let mut bank = Bank::new(&changed("iso8583", format), "Authorize");
        bank.database.put_on_list("stolen_cards", &[token(PAN)]).unwrap();
        let (mut events, mut answers) = (Vec::new(), String::new());
        for message in card_messages(writer, format) {
            let (event, answer) = bank.send(&message).unwrap();
            events.extend(event);
            answers.extend(answer.iter().map(|byte| format!("{byte:02x}")).chain(["\n".to_string()]));
        }
        assert_eq!(events[0][2..6], ["0100".into(), Value::BigInt(1250), "411111".into(), "TERM1".into()]);
        assert_eq!(events[2][6], events[0][1], "a reversal names what it reverses");
        expect_file![path(&format!("{writer}.{format}.answer.hex"))].assert_eq(&answers);
    }
}

#[test]
fn a_number_that_is_filled_up_at_the_wrong_end_is_no_other_number() {
    let with_card = |digits: [u8; 8]| [&[0x01, 0x00, 0x40, 0, 0, 0, 0, 0, 0, 0, 0x15], &digits[..]].concat();
    let dialect = Dialect::new(Encoding::Bcd);
    let read = |digits| dialect.read(&with_card(digits)).ok().and_then(|request| request.member("2"));
    assert_eq!(read([0x37, 0x82, 0x82, 0x24, 0x63, 0x10, 0x00, 0x5F]).as_deref(), Some("378282246310005"));
    assert_eq!(read([0x03, 0x78, 0x28, 0x22, 0x46, 0x31, 0x00, 0x00]), None);
}

#[test]
fn a_repeat_is_the_same_event_and_a_network_lays_out_its_own_fields() {
    let message = String::from_utf8(card_messages("jpos", "iso8583").remove(0)).unwrap();
    let mut bank = Bank::new(&pack("bank"), "Authorize");
    let first = bank.send(message.as_bytes()).unwrap();
    assert_eq!(bank.send(message.replacen("0100", "0101", 1).as_bytes()).unwrap(), first);
    assert_eq!(bank.database.table("authorizations").rows.len(), 1);

    let other = message.replace("TERM1   ", "05TERM1");
    assert!(bank.send(other.as_bytes()).is_err());
    let mut bank = Bank::new(&changed("[lists]", "[iso8583.fields]\n41 = 'ans..8'\n[lists]"), "Authorize");
    assert_eq!(bank.send(other.as_bytes()).unwrap().0, first.0);
}

#[test]
fn each_transaction_is_an_event_with_a_status_of_its_own() {
    for name in ["pain.001.001.03", "pain.001.001.09", "pacs.008.001.08"] {
        let mut bank = Bank::new(&pack("bank"), "ScreenTransfer");
        let xml = fixture(&format!("{name}.xml"));
        let (events, answer) = bank.send(xml.as_bytes()).unwrap();
        assert_eq!(events[1][0], token("DE89370400440532013000").into());
        let amount = Value::Decimal(Decimal::new(60005, 1));
        assert_eq!(
            events[0][2..6],
            ["rent & heat".into(), amount, "EUR".into(), token("NL91ABNA0417164300").into()]
        );
        expect_file![path(&format!("{name}.answer.xml"))].assert_eq(str::from_utf8(&answer).unwrap());
        let split = xml.replace(">6000.5", ">6<!-- -->0<![CDATA[0]]>0.5");
        assert_eq!(bank.send(split.as_bytes()).unwrap(), (events, answer));
    }
    let mut bank = Bank::new(&pack("bank"), "NoteStatus");
    let (events, answer) = bank.send(fixture("pacs.002.001.10.xml").as_bytes()).unwrap();
    assert_eq!((&events[0][2..], answer), (&["RJCT".into(), "FR01".into()][..], Vec::new()));
}

#[test]
fn hostile_xml_is_refused_with_its_element() {
    let (xml, mut bank) = (fixture("pain.001.001.03.xml"), Bank::new(&pack("bank"), "ScreenTransfer"));
    for (from, to, expected) in [
        ("<Document", "<!DOCTYPE a [<!ENTITY b SYSTEM 'c'>]><Document", "Document: is no plain XML"),
        ("<GrpHdr>", &"<a>".repeat(50_000), "Document: is no plain XML"),
        ("<GrpHdr>", &format!("<GrpHdr{}>", " a=''".repeat(200)), "Document: declares more"),
        ("<GrpHdr>", "<Document/><GrpHdr>", "Document: must be there once"),
        ("pain.001", "pain.008", "Document: must be there once"),
        ("<NbOfTxs>2", "<NbOfTxs>1", "GrpHdr.NbOfTxs: must be 2"),
        ("</PmtInf>", &("<CdtTrfTxInf/>".repeat(999) + "</PmtInf>"), "CdtTrfTxInf: is there more"),
        (">4000.00<", "><", "amount: is missing, in transaction 2"),
        (">4000.00<", &format!(">{}4000.00<", "0".repeat(2047)), "amount: has more than 2048 characters"),
        ("</PmtInf>", "<CdtTrfTxInf xmlns='urn:other'/></PmtInf>", "CdtTrfTxInf: is of another namespace"),
        ("<CstmrCdtTrfInitn>", "<CstmrCdtTrfInitn xmlns='urn:a'>", "CstmrCdtTrfInitn: is of another"),
        ("</DbtrAcct>", "</DbtrAcct><DbtrAcct/>", "DbtrAcct.Id.IBAN: is there more than once"),
        (">4000.00<", "><b>4000</b><", "amount: has an element within its text"),
        ("</IBAN>", "<b/>0</IBAN>", "DbtrAcct.Id.IBAN: has an element within its text"),
        ("<Amt>", "<Amt><InstdAmt>1</InstdAmt></Amt><Amt>", "amount: is there more than once"),
    ] {
        let error = bank.send(xml.replace(from, to).as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn rules_see_nothing_that_a_bank_would_pass_over() {
    let xml = fixture("pain.001.001.03.xml");
    let events = |xml: &str| Bank::new(&pack("bank"), "ScreenTransfer").send(xml.as_bytes()).unwrap().0;
    for addition in [
        "<IntrBkSttlmAmt Ccy='JPY'>1</IntrBkSttlmAmt>",
        "<SplmtryData><Envlp><Risk xmlns='urn:other'><Amt xmlns=''/></Risk></Envlp></SplmtryData>",
        "<DbtrAcct><Id><IBAN>DE00</IBAN></Id></DbtrAcct>",
    ] {
        assert_eq!(events(&xml.replace("<Amt>", &format!("{addition}<Amt>"))), events(&xml), "{addition}");
    }
    assert_eq!(events(&xml.replace(" Ccy=", " xmlns:x='urn:other' x:Ccy='JPY' Ccy=")), events(&xml));
}

#[test]
fn one_transaction_beyond_its_bounds_refuses_its_message() {
    let xml = fixture("pain.001.001.03.xml").replace(">4000.00<", ">0<");
    let policy = Bank::new(&pack("bank"), "ScreenTransfer").policy;
    let door = policy.trigger.http.as_ref().unwrap();
    let message = door.format.read(xml.as_bytes(), &door.inputs, &policy.event.parameters).unwrap();
    let error = message.events_for(&policy, Some(&TokenKey::of_cases()), 0).unwrap_err().to_string();
    assert!(error.contains("in transaction 2"), "{error}");
}

#[test]
fn spellings_of_a_card_that_have_one_token_have_one_issuer() {
    for number in ["4111 1111-1111 1111", "4111.1111.1111.1111", "(+4111)111111111111/"] {
        assert_eq!((token(number), json_event::bin(number)), (token(PAN), "411111".into()));
    }
}

#[test]
fn what_would_store_a_number_or_fail_later_is_no_pack() {
    for (from, to, expected) in [
        ("bin(2)", "2", "would keep '2' in clear"),
        ("\"41\"", "\"02\"", "nothing in ISO 8583"),
        ("\"41\"", "\"35\"", "a card's secrets"),
        ("terminal = \"41\"", "at = \"7\"", "no year"),
        ("[\"pan\"]", "[\"pam\"]", "callers give no pam"),
        ("[\"pan\"]", "[\"message_id\"]", "the event's id"),
        ("(36 BYTES)", "(35 BYTES)", "make it VARCHAR(36 BYTES)"),
        ("id = \"message_id\"", "", "give [event] an id"),
        ("\"43\"", "\"043\"", "no response code"),
        ("RJCT/AM02", "RJCT/", "no status"),
        ("{ BLOCK", "{ BLOK", "has the action BLOK"),
        ("stolen_cards = \"pan\"", "stolen_cards = { of = 'pan', first = ['4111'] }", "no `first` entry"),
        ("stolen_cards = \"pan\"", "stolen_cards = { of = 'pan', match = 'prefix' }", "no prefix"),
        ("[lists]", "[iso8583.fields]\n41 = 'x'\n[lists]", "no layout"),
    ] {
        let found = check_pack(&Registry::new(), &changed(from, to)).err().unwrap_or_default();
        assert!(found.iter().any(|finding| finding.message.contains(expected)), "{to}: {found:?}");
    }
    let mut pack = pack("bank");
    assert!(
        tokens::check(&Registry::new().pack(&pack).unwrap().decision_policies(), None)
            .unwrap_err()
            .contains(tokens::NO_KEY)
    );
    let second = "policy = 'second'\nevent = { table = 'authorizations', time = 'at' }\n\
                  entities.card = 'pan'\notherwise.action = 'PASS'";
    pack.files.push(("second.toml".to_string(), second.to_string()));
    let refusal =
        tokens::check(&Registry::new().pack(&pack).unwrap().decision_policies(), Some(&TokenKey::of_cases()));
    assert!(refusal.unwrap_err().contains("second of pack bank would not"));
    let [found] = &check_pack(&Registry::new(), &pack).err().unwrap_or_default()[..] else { panic!() };
    assert!(
        found.file == "second.toml" && found.message.contains("second of pack bank would not"),
        "{found}"
    );
}

#[test]
fn a_rule_that_looks_into_a_token_is_warned_of() {
    for when in ["pan == \"4111\"", "pan.startsWith(\"4\")", "card.messages.exists(m, m.pan == \"4111\")"] {
        let (_, found) = check_pack(&Registry::new(), &changed("pan in lists.stolen_cards", when)).unwrap();
        assert!(found.iter().any(|finding| finding.message.contains("sees a token")), "{when}: {found:?}");
    }
}

#[test]
fn a_case_makes_tokens_of_its_entries_and_takes_no_row_in_clear() {
    let failure = |before: &str| {
        let mut pack = pack("bank");
        pack.files.retain(|(name, _)| !name.ends_with(tollgate_rules::TEST_SUFFIX));
        let case = format!(
            "[[case]]\nname = 'it'\n{before}\n[[case.event]]\nat = '2026-03-02 10:00:00'\nexpect.action = 'BLOCK'
            body = {{ id = 'a', mti = '0100', 2 = '{PAN}', 4 = 1 }}"
        );
        pack.files.push(("authorizations.test.toml".to_string(), case));
        pack_tests::run(&Registry::new().pack(&pack).unwrap(), &pack)
            .unwrap()
            .remove(0)
            .failure
            .unwrap_or_default()
    };
    for entry in [PAN, "token((4111) 1111 1111 1111)"] {
        assert_eq!(failure(&format!("lists.stolen_cards = ['{entry}']")), "", "{entry}");
    }
    let row =
        "pan = '4111', message_id = 'b', mti = '0100', cents = 1, at = '2026-03-01', action = 'APPROVE'";
    let told = failure(&format!("rows.authorizations = [{{ {row} }}]"));
    assert!(told.contains("is kept as a token"), "{told}");
    assert_eq!(
        failure("rows.tollgate_lists = [{ list = 'a' }]"),
        "no row can be inserted into tollgate_lists"
    );
}

#[test]
fn the_cases_of_the_pack_pass_and_its_procedure_takes_only_tokens() {
    let (registry, found) = check_pack(&Registry::new(), &pack("bank")).unwrap();
    assert!(found.is_empty(), "{found:?}");
    let failures = pack_tests::run(&registry, &pack("bank")).unwrap().into_iter().map(|case| case.failure);
    assert_eq!(failures.collect::<Vec<_>>(), [const { None }; 5]);
    let event: Vec<Value> = vec![PAN.into(), "a".into(), "0100".into(), Value::BigInt(1)];
    let error =
        Bank::new(&pack("bank"), "Authorize").database.call("Authorize", event).unwrap_err().to_string();
    assert!(error.contains("is kept as a token") && !error.contains(PAN), "{error}");
}

#[test]
fn a_token_is_what_openssl_makes_of_the_key() {
    let key = TokenKey::new(b"0123456789abcdef0123456789abcdef\n").unwrap();
    assert_eq!(key.token(PAN).unwrap(), "tok_7b7e6cb2715c7b1c37110f035123abd3");
    assert!(TokenKey::new(b"0123456789abcdef0123456789abcde\n").is_err());
}

proptest! {
    #[test]
    fn numbers_have_one_token_if_their_digits_are_the_same(a in "[01 +-]{0,4}1", b in "[01 ().]{0,4}1") {
        let digits = |text: &str| text.matches(char::is_numeric).collect::<String>();
        prop_assert_eq!(token(&a) == token(&b), digits(&a) == digits(&b));
        prop_assert_eq!(token(&token(&a)), token(&a));
    }
}
