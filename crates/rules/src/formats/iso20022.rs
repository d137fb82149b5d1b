//! Decodes and encodes ISO 20022 XML bank messages. Each transaction in a pain.001, pacs.008 or pacs.002
//! message is an event, and the response is a status report. Elements are located by name, so all message
//! versions are supported.

use super::{EventResult, Input, MessageError, event_of, member_error};
use crate::model::iso;
use roxmltree::{Document, Node, ParsingOptions};
use tollgate_procedures::{parameter::Parameter, transaction::Outcome};

const NAMESPACE: &str = "urn:iso:std:iso:20022:tech:xsd:";

/// The limit on transactions per message. Parsing blocks a thread that also serves other connections.
const TRANSACTIONS_MAX: usize = 1000;
const TAGS_MAX: usize = 200_000;
/// The limit on namespaces and on attributes per tag. Parsing time is quadratic in both.
const ATTRIBUTES_MAX: usize = 128;
/// The longest text that the standard allows. The limit matters because shared values are copied into each
/// transaction.
const TEXT_CHARS_MAX: usize = 2048;
const REFERENCE_CHARS_MAX: usize = 36;
const INFORMATION_CHARS_MAX: usize = 105;

const DUPLICATE_ELEMENT: &str = "occurs more than once";
const ELEMENT_IN_TEXT: &str = "must not mix text and child elements";

/// The reference elements of a transaction, in status report order.
const REFERENCES: [&str; 4] = ["InstrId", "EndToEndId", "TxId", "UETR"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Initiation,
    Transfer,
    Status,
}

/// The name, root element and transaction element of each message kind.
const KINDS: [(Kind, &str, &str, &str); 3] = [
    (Kind::Initiation, "pain.001", "CstmrCdtTrfInitn", "CdtTrfTxInf"),
    (Kind::Transfer, "pacs.008", "FIToFICstmrCdtTrf", "CdtTrfTxInf"),
    (Kind::Status, "pacs.002", "FIToFIPmtStsRpt", "TxInfAndSts"),
];

/// The identifiers that a status report echoes from the request.
pub(super) struct References {
    kind: Kind,
    /// The message definition, such as `pain.001.001.09`.
    definition: String,
    message: String,
    groups: Vec<Group>,
}

/// A `PmtInf`, or all transactions of a message that has none.
struct Group {
    id: Option<String>,
    transactions: Vec<Vec<(&'static str, String)>>,
}

type Element<'a> = Node<'a, 'a>;

fn children<'a>(parent: Element<'a>, name: &str) -> impl Iterator<Item = Element<'a>> {
    parent.children().filter(move |child| child.tag_name().name() == name)
}

/// Rejects elements from other namespaces, which some banks ignore and others match by local name. They are
/// allowed only in the supplementary data envelope.
fn check_namespaces(document: Element<'_>, root: Element<'_>) -> Result<(), MessageError> {
    let mut pending = vec![root];
    while let Some(element) = pending.pop() {
        let tag = element.tag_name();
        if tag.namespace() != document.tag_name().namespace() {
            return Err(member_error(
                format!("{:.40}", tag.name()),
                "has a different namespace than the document",
            ));
        }

        if tag.name() != "Envlp" {
            pending.extend(element.children().filter(Node::is_element));
        }
    }

    Ok(())
}

/// Returns the text of the first element at `path`, or the value of a final `@attribute`. Ambiguous content
/// is an error, because the rules must see the same value as the downstream bank.
fn find(mut element: Element<'_>, path: &[impl AsRef<str>]) -> Result<Option<String>, String> {
    let bounded = |text: &str| match text.trim() {
        text if text.chars().nth(TEXT_CHARS_MAX).is_some() => {
            Err(format!("has more than {TEXT_CHARS_MAX} characters"))
        }
        text => Ok(text.to_string()),
    };

    // Many elements can repeat, but a party has only one account.
    let is_single = path.first().is_some_and(|first| first.as_ref().ends_with("Acct"));
    for name in path.iter().map(AsRef::as_ref) {
        if let Some(wanted) = name.strip_prefix('@') {
            let attribute = element
                .attributes()
                .find(|attribute| attribute.name() == wanted && attribute.namespace().is_none());
            return attribute.map(|attribute| bounded(attribute.value())).transpose();
        }

        let mut found = children(element, name);
        let Some(child) = found.next() else { return Ok(None) };
        if is_single && found.next().is_some() {
            return Err(DUPLICATE_ELEMENT.to_string());
        }
        if is_single && name == "IBAN" && children(element, "Othr").next().is_some() {
            return Err("must not be combined with Othr".to_string());
        }

        element = child;
    }

    // A comment within an amount must not hide its last digits from the rules.
    let parts = element.children().filter(Node::is_text).filter_map(|part| part.text());
    let text = bounded(&parts.collect::<String>())?;
    if !text.is_empty() && element.children().any(|child| child.is_element()) {
        return Err(ELEMENT_IN_TEXT.to_string());
    }

    Ok(Some(text))
}

fn reference(element: Element<'_>, path: &[&str]) -> Result<Option<String>, MessageError> {
    let text = find(element, path).map_err(|reason| member_error(path.join("."), reason))?;
    match text.filter(|text| !text.is_empty()) {
        Some(text) if text.chars().count() > REFERENCE_CHARS_MAX => {
            Err(member_error(path.join("."), format!("has more than {REFERENCE_CHARS_MAX} characters")))
        }
        text => Ok(text),
    }
}

fn required(element: Element<'_>, path: &[&str]) -> Result<String, MessageError> {
    reference(element, path)?.ok_or_else(|| member_error(path.join("."), "is missing"))
}

fn parse(bytes: &[u8]) -> Result<Document<'_>, String> {
    let text = str::from_utf8(bytes).map_err(|_| "must be UTF-8 encoded XML")?;

    // Counting characters overestimates the tags and attributes, but bounds the work before parsing.
    if text.matches(['<', '=']).count() > TAGS_MAX {
        return Err("has too many elements; split the transactions across several messages".to_string());
    }

    let has_too_many_attributes = |tag: &str| tag.matches('=').count() > ATTRIBUTES_MAX;
    if text.matches("xmlns").count() > ATTRIBUTES_MAX || text.split('<').any(has_too_many_attributes) {
        return Err(format!("has more than {ATTRIBUTES_MAX} namespaces or attributes per tag"));
    }

    // Disallowing DTDs prevents entity expansion and external entity attacks.
    let options = ParsingOptions { allow_dtd: false, ..ParsingOptions::default() };
    Document::parse_with_options(text, options)
        .map_err(|error| format!("is invalid or unsupported XML: {:.200}", error.to_string()))
}

/// Returns the single `Document` element, which may be inside an envelope, and the message definition from
/// its namespace.
fn document<'a>(xml: &'a Document<'a>) -> Option<(Element<'a>, &'a str)> {
    let mut documents = xml.descendants().filter(|node| node.tag_name().name() == "Document");
    let document = documents.next()?;
    if documents.next().is_some() {
        return None;
    }

    let (_, definition) = document.tag_name().namespace()?.rsplit_once([':', '/'])?;
    Some((document, definition.get(.."pain.001.001.09".len())?))
}

/// Decodes a message into one parameter set per transaction, plus the references for the response.
pub(super) fn read(
    bytes: &[u8],
    inputs: &[Input],
    parameters: &[Parameter],
) -> Result<(Vec<Vec<u8>>, References), MessageError> {
    let xml = parse(bytes).map_err(|reason| member_error("Document", reason))?;
    let unknown = || {
        member_error("Document", "must occur exactly once, with the xmlns of pain.001, pacs.008 or pacs.002")
    };
    let (document, definition) = document(&xml).ok_or_else(unknown)?;
    let known = KINDS.into_iter().find(|(_, name, ..)| definition.starts_with(name));
    let (kind, name, root, transaction) = known.ok_or_else(unknown)?;

    let [root] = Vec::from_iter(children(document, root))[..] else {
        return Err(member_error(root, "must occur exactly once"));
    };

    check_namespaces(document, root)?;
    let message = required(root, &["GrpHdr", "MsgId"])?;
    let created = required(root, &["GrpHdr", "CreDtTm"])?;

    // Look up shared values only once, because each lookup scans past all the transactions.
    let texts_of = |element| inputs.iter().map(|input| find(element, &input.path)).collect::<Vec<_>>();
    let message_values = texts_of(root);
    let mut events = Vec::new();
    let mut groups = Vec::new();

    for (parent, transactions) in transactions(kind, root, transaction)? {
        let id = (kind == Kind::Initiation).then(|| required(parent, &["PmtInfId"])).transpose()?;
        let group_values = texts_of(parent);
        let mut group = Group { id, transactions: Vec::new() };
        for transaction in transactions {
            let number = events.len() + 1;
            let member = |position: usize, input: &Input| match input.path[0].as_str() {
                "message" => Ok(Some(name.to_string())),
                "id" => Ok(Some(format!("{message}/{created}/{number}"))),
                "amount" => amount(kind, transaction, &[]),
                "currency" => amount(kind, transaction, &["@Ccy"]),
                "GrpHdr" => message_values[position].clone(),
                // In pain.001, banks read the debtor only from the payment group.
                "Dbtr" | "DbtrAcct" | "DbtrAgt" if kind == Kind::Initiation => group_values[position].clone(),
                // Any other path is looked up in the transaction, then in its group, then in the message.
                _ => find(transaction, &input.path)
                    .transpose()
                    .or_else(|| group_values[position].clone().transpose())
                    .or_else(|| message_values[position].clone().transpose())
                    .transpose(),
            };

            events.push(event_of(inputs, parameters, member).map_err(|error| match error {
                MessageError::Member { member, reason } => {
                    member_error(member, format!("{reason}, in transaction {number}"))
                }
                error => error,
            })?);

            let mut references = Vec::new();
            for name in REFERENCES {
                if let Some(text) = reference(transaction, &["PmtId", name])? {
                    references.push((name, text));
                }
            }

            group.transactions.push(references);
        }

        groups.push(group);
    }

    debug_assert!((1..=TRANSACTIONS_MAX).contains(&events.len()), "the transaction count was checked");
    Ok((events, References { kind, definition: definition.to_string(), message, groups }))
}

/// Returns the transactions of a message, grouped by parent element.
fn transactions<'a>(
    kind: Kind,
    root: Element<'a>,
    name: &str,
) -> Result<Vec<(Element<'a>, Vec<Element<'a>>)>, MessageError> {
    let parents = if kind == Kind::Initiation { children(root, "PmtInf").collect() } else { vec![root] };
    let groups = parents.into_iter().map(|parent| (parent, children(parent, name).collect::<Vec<_>>()));
    let groups: Vec<_> = groups.filter(|(_, transactions)| !transactions.is_empty()).collect();
    let declared = reference(root, &["GrpHdr", "NbOfTxs"])?;

    match groups.iter().map(|(_, transactions)| transactions.len()).sum::<usize>() {
        // A status report may cover the whole message without listing transactions.
        0 if kind == Kind::Status => Ok(vec![(root, vec![root])]),
        0 => Err(member_error(name, "is missing")),
        count if count > TRANSACTIONS_MAX => {
            Err(member_error(name, format!("occurs more than {TRANSACTIONS_MAX} times; split the message")))
        }
        count if declared.is_some_and(|declared| declared.parse() != Ok(count)) => Err(member_error(
            "GrpHdr.NbOfTxs",
            format!("must be {count}, the number of transactions in the message"),
        )),
        _ => Ok(groups),
    }
}

/// Returns a transaction's amount, or the attribute of it named by `within`. The path depends on the message
/// kind.
fn amount(kind: Kind, transaction: Element<'_>, within: &[&str]) -> Result<Option<String>, String> {
    let paths: &[&[&str]] = match kind {
        Kind::Initiation => &[&["Amt", "InstdAmt"], &["Amt", "EqvtAmt", "Amt"]],
        Kind::Transfer => &[&["IntrBkSttlmAmt"]],
        Kind::Status => &[&["OrgnlTxRef", "IntrBkSttlmAmt"]],
    };

    // Collect every candidate instead of the first, because a bank might pay a different one.
    let all_at = |path: &&[&str]| {
        let step = |parents: Vec<_>, name: &&str| {
            parents.into_iter().flat_map(|parent| children(parent, name)).collect()
        };
        path.iter().fold(vec![transaction], step)
    };

    match paths.iter().flat_map(all_at).collect::<Vec<_>>()[..] {
        [] => Ok(None),
        [amount] if amount.children().any(|child| child.is_element()) => Err(ELEMENT_IN_TEXT.to_string()),
        [amount] => find(amount, within),
        _ => Err(DUPLICATE_ELEMENT.to_string()),
    }
}

/// Checks that an input is an element path or a derived value.
pub(crate) fn check_input(input: &Input) -> Result<(), String> {
    let member = input.member();
    let is_known = ["message", "id", "amount", "currency"].contains(&member.as_str())
        || member.starts_with(|first: char| first.is_ascii_uppercase());
    if is_known {
        return Ok(());
    }

    Err(format!(
        "unknown ISO 20022 field '{member}'; expected message, id, amount, currency or a path such as \
             Cdtr.Nm"
    ))
}

/// Checks the format of a status code and its optional reason code.
pub(crate) fn check_code(code: &str) -> Result<(), String> {
    let is_code = |part: &str| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if code.splitn(2, '/').all(is_code) {
        return Ok(());
    }

    Err(format!(
        "invalid status code '{code}'; expected a status such as PDNG, or a status and reason such as \
             RJCT/AM02"
    ))
}

impl References {
    /// Encodes the status report. The result is empty if the request was itself a status report.
    pub(super) fn encode_response(&self, results: &[EventResult<'_>], now_us: i64) -> Vec<u8> {
        let (name, root) = match self.kind {
            Kind::Initiation => ("pain.002", "CstmrPmtStsRpt"),
            Kind::Transfer => ("pacs.002", "FIToFIPmtStsRpt"),
            Kind::Status => return Vec::new(),
        };

        let is_2009_version = ["pain.001.001.03", "pacs.008.001.02"].contains(&self.definition.as_str());
        let version = if is_2009_version { "03" } else { "10" };
        let id = results.first().and_then(|result| result.id).unwrap_or(&self.message);
        let mut report = element("GrpHdr", &(leaf("MsgId", id) + &leaf("CreDtTm", &iso(now_us))));
        let original = leaf("OrgnlMsgId", &self.message) + &leaf("OrgnlMsgNmId", &self.definition);
        report += &element("OrgnlGrpInfAndSts", &original);

        // The results are in message order, so each group consumes as many as it has transactions.
        let mut results = results.iter();
        for Group { id, transactions } in &self.groups {
            let statuses = transactions.iter().zip(&mut results);
            let statuses: String = statuses.map(|(references, result)| status(references, result)).collect();
            report += &match id {
                Some(id) => element("OrgnlPmtInfAndSts", &(leaf("OrgnlPmtInfId", id) + &statuses)),
                None => statuses,
            };
        }

        let declaration = r#"<?xml version="1.0" encoding="UTF-8"?>"#;
        let report = element(root, &report);
        format!("{declaration}\n<Document xmlns=\"{NAMESPACE}{name}.001.{version}\">{report}</Document>\n")
            .into()
    }
}

fn status(references: &[(&str, String)], result: &EventResult<'_>) -> String {
    let code = result.code.unwrap_or(match result.outcome {
        Outcome::Accept => "ACCP",
        Outcome::Review | Outcome::None => "PDNG",
        Outcome::Reject => "RJCT/MS03",
        Outcome::Block => "RJCT/FR01",
    });

    let (status, mut reason) = match code.split_once('/') {
        Some((status, reason)) => (status, element("Rsn", &leaf("Cd", reason))),
        None => (code, String::new()),
    };
    if let Some(text) = result.customer.filter(|text| !text.is_empty()) {
        reason += &leaf("AddtlInf", &format!("{text:.INFORMATION_CHARS_MAX$}"));
    }

    let mut out = result.id.map(|id| leaf("StsId", id)).unwrap_or_default();
    out.extend(references.iter().map(|(name, text)| leaf(&format!("Orgnl{name}"), text)));
    out += &leaf("TxSts", status);
    if !reason.is_empty() {
        out += &element("StsRsnInf", &reason);
    }

    element("TxInfAndSts", &out)
}

fn element(name: &str, xml: &str) -> String {
    format!("<{name}>{xml}</{name}>")
}

fn leaf(name: &str, text: &str) -> String {
    // XML cannot represent most control characters, even as escapes.
    let text =
        text.replace(|character: char| character < ' ' || matches!(character, '\u{fffe}' | '\u{ffff}'), " ");
    element(name, &text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
}
