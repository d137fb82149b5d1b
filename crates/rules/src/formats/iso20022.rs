//! ISO 20022, the messages of banks, in XML: each transaction of a pain.001, pacs.008 or pacs.002 is an
//! event, and the answer is a status report. Elements are found by their names, so every version is read.

use super::{Input, MessageError, Verdict, event_of, refusal};
use crate::model::iso;
use roxmltree::{Document, Node, ParsingOptions};
use tollgate_procedures::{parameter::Parameter, transaction::Outcome};

const NAMESPACE: &str = "urn:iso:std:iso:20022:tech:xsd:";

/// A message is read at once, on a thread that has other connections.
const TRANSACTIONS_MAX: usize = 1000;
const TAGS_MAX: usize = 200_000;
/// The parser compares attributes of one tag, and declared namespaces, each with each.
const ATTRIBUTES_MAX: usize = 128;
/// The standard's longest text. What transactions share is copied for each of them.
const TEXT_CHARS_MAX: usize = 2048;
const REFERENCE_CHARS_MAX: usize = 36;
const INFORMATION_CHARS_MAX: usize = 105;

const TWICE: &str = "is there more than once";
const ELEMENT_IN_TEXT: &str = "has an element within its text";

/// The references of a transaction, in the order in which a report repeats them.
const REFERENCES: [&str; 4] = ["InstrId", "EndToEndId", "TxId", "UETR"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Initiation,
    Transfer,
    Status,
}

/// Each kind with its name, the element of the message, and that of a transaction.
const KINDS: [(Kind, &str, &str, &str); 3] = [
    (Kind::Initiation, "pain.001", "CstmrCdtTrfInitn", "CdtTrfTxInf"),
    (Kind::Transfer, "pacs.008", "FIToFICstmrCdtTrf", "CdtTrfTxInf"),
    (Kind::Status, "pacs.002", "FIToFIPmtStsRpt", "TxInfAndSts"),
];

/// What a report repeats of its message.
pub(super) struct References {
    kind: Kind,
    /// Such as `pain.001.001.09`.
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

/// One bank would pass over an element of another namespace, and the next would take it by its name. Only
/// the envelope of supplementary data may have such.
fn check_namespaces(document: Element<'_>, root: Element<'_>) -> Result<(), MessageError> {
    let mut open = vec![root];
    while let Some(element) = open.pop() {
        let tag = element.tag_name();
        if tag.namespace() != document.tag_name().namespace() {
            return Err(refusal(format!("{:.40}", tag.name()), "is of another namespace than its message"));
        }
        open.extend(element.children().filter(|child| child.is_element() && tag.name() != "Envlp"));
    }
    Ok(())
}

/// The text of the first element at a path, or of its `@attribute`. Rules must see what the bank behind them
/// will, so a text that could be read in two ways is an error.
fn find(mut element: Element<'_>, path: &[impl AsRef<str>]) -> Result<Option<String>, String> {
    let bounded = |text: &str| match text.trim() {
        text if text.chars().nth(TEXT_CHARS_MAX).is_some() => {
            Err(format!("has more than {TEXT_CHARS_MAX} characters"))
        }
        text => Ok(text.to_string()),
    };
    // Much may be there several times, but no party has two accounts.
    let is_single = path.first().is_some_and(|first| first.as_ref().ends_with("Acct"));
    for name in path.iter().map(AsRef::as_ref) {
        if let Some(wanted) = name.strip_prefix('@') {
            let attribute = element.attributes().find(|it| it.name() == wanted && it.namespace().is_none());
            return attribute.map(|attribute| bounded(attribute.value())).transpose();
        }
        let mut found = children(element, name);
        let Some(child) = found.next() else { return Ok(None) };
        if is_single && found.next().is_some() {
            return Err(TWICE.to_string());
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
    match find(element, path)
        .map_err(|reason| refusal(path.join("."), reason))?
        .filter(|text| !text.is_empty())
    {
        Some(text) if text.chars().count() > REFERENCE_CHARS_MAX => {
            Err(refusal(path.join("."), format!("has more than {REFERENCE_CHARS_MAX} characters")))
        }
        text => Ok(text),
    }
}

fn required(element: Element<'_>, path: &[&str]) -> Result<String, MessageError> {
    reference(element, path)?.ok_or_else(|| refusal(path.join("."), "is missing"))
}

fn parse(bytes: &[u8]) -> Result<Document<'_>, String> {
    let text = str::from_utf8(bytes).map_err(|_| "must be XML in UTF-8")?;
    if text.matches(['<', '=']).count() > TAGS_MAX {
        return Err("has too many elements: send its transactions in several messages".to_string());
    }
    let is_crowded = |tag: &str| tag.matches('=').count() > ATTRIBUTES_MAX;
    if text.matches("xmlns").count() > ATTRIBUTES_MAX || text.split('<').any(is_crowded) {
        return Err(format!("declares more than {ATTRIBUTES_MAX} namespaces, or attributes in one tag"));
    }
    // Without a DTD there are no entities that grow, or name files.
    let options = ParsingOptions { allow_dtd: false, ..ParsingOptions::default() };
    Document::parse_with_options(text, options)
        .map_err(|error| format!("is no plain XML: {:.200}", error.to_string()))
}

/// The one `Document`, in whatever envelope, and the definition that its namespace names.
fn document<'a>(xml: &'a Document<'a>) -> Option<(Element<'a>, &'a str)> {
    let mut documents = xml.descendants().filter(|node| node.tag_name().name() == "Document");
    let document = documents.next().filter(|_| documents.next().is_none())?;
    let (_, definition) = document.tag_name().namespace()?.rsplit_once([':', '/'])?;
    Some((document, definition.get(.."pain.001.001.09".len())?))
}

/// The parameter set of each transaction.
pub(super) fn read(
    bytes: &[u8],
    inputs: &[Input],
    parameters: &[Parameter],
) -> Result<(Vec<Vec<u8>>, References), MessageError> {
    let xml = parse(bytes).map_err(|reason| refusal("Document", reason))?;
    let unknown =
        || refusal("Document", "must be there once, as a pain.001, pacs.008 or pacs.002 by its xmlns");
    let (document, definition) = document(&xml).ok_or_else(unknown)?;
    let known = KINDS.into_iter().find(|(_, name, ..)| definition.starts_with(name));
    let (kind, name, root, transaction) = known.ok_or_else(unknown)?;
    let [root] = Vec::from_iter(children(document, root))[..] else {
        return Err(refusal(root, "must be there once"));
    };
    check_namespaces(document, root)?;
    let (message, created) = (required(root, &["GrpHdr", "MsgId"])?, required(root, &["GrpHdr", "CreDtTm"])?);
    // What transactions share is looked for once: it stands among all of them.
    let texts_of = |element| inputs.iter().map(|input| find(element, &input.path)).collect::<Vec<_>>();
    let (of_message, mut events, mut groups) = (texts_of(root), Vec::new(), Vec::new());
    for (parent, transactions) in transactions(kind, root, transaction)? {
        let id = (kind == Kind::Initiation).then(|| required(parent, &["PmtInfId"])).transpose()?;
        let (of_group, mut group) = (texts_of(parent), Group { id, transactions: Vec::new() });
        for transaction in transactions {
            let number = events.len() + 1;
            let member = |position: usize, input: &Input| match input.path[0].as_str() {
                "message" => Ok(Some(name.to_string())),
                "id" => Ok(Some(format!("{message}/{created}/{number}"))),
                "amount" => amount(kind, transaction, &[]),
                "currency" => amount(kind, transaction, &["@Ccy"]),
                "GrpHdr" => of_message[position].clone(),
                // A pain.001 has these once for many transactions, and a bank looks nowhere else.
                "Dbtr" | "DbtrAcct" | "DbtrAgt" if kind == Kind::Initiation => of_group[position].clone(),
                _ => find(transaction, &input.path)
                    .transpose()
                    .or_else(|| of_group[position].clone().transpose())
                    .or_else(|| of_message[position].clone().transpose())
                    .transpose(),
            };
            events.push(event_of(inputs, parameters, member).map_err(|error| match error {
                MessageError::Member { member, reason } => {
                    refusal(member, format!("{reason}, in transaction {number}"))
                }
                error => error,
            })?);
            let mut references = Vec::new();
            for name in REFERENCES {
                references.extend(reference(transaction, &["PmtId", name])?.map(|text| (name, text)));
            }
            group.transactions.push(references);
        }
        groups.push(group);
    }
    Ok((events, References { kind, definition: definition.to_string(), message, groups }))
}

/// The transactions of a message, behind the element that they are in.
fn transactions<'a>(
    kind: Kind,
    root: Element<'a>,
    name: &str,
) -> Result<Vec<(Element<'a>, Vec<Element<'a>>)>, MessageError> {
    let parents = if kind == Kind::Initiation { children(root, "PmtInf").collect() } else { vec![root] };
    let groups = parents.into_iter().map(|parent| (parent, children(parent, name).collect::<Vec<_>>()));
    let groups: Vec<_> = groups.filter(|(_, transactions)| !transactions.is_empty()).collect();
    let announced = reference(root, &["GrpHdr", "NbOfTxs"])?;
    match groups.iter().map(|(_, transactions)| transactions.len()).sum::<usize>() {
        // A report may speak of a whole message only.
        0 if kind == Kind::Status => Ok(vec![(root, vec![root])]),
        0 => Err(refusal(name, "is missing")),
        count if count > TRANSACTIONS_MAX => {
            Err(refusal(name, format!("is there more than {TRANSACTIONS_MAX} times: send several messages")))
        }
        count if announced.is_some_and(|announced| announced.parse() != Ok(count)) => {
            Err(refusal("GrpHdr.NbOfTxs", format!("must be {count}, as many as the message has")))
        }
        _ => Ok(groups),
    }
}

/// Each kind of message has the amount in a place of its own.
fn amount(kind: Kind, transaction: Element<'_>, within: &[&str]) -> Result<Option<String>, String> {
    let places: &[&[&str]] = match kind {
        Kind::Initiation => &[&["Amt", "InstdAmt"], &["Amt", "EqvtAmt", "Amt"]],
        Kind::Transfer => &[&["IntrBkSttlmAmt"]],
        Kind::Status => &[&["OrgnlTxRef", "IntrBkSttlmAmt"]],
    };
    let all_at = |place: &&[&str]| {
        let step =
            |parents: Vec<_>, name: &&str| parents.into_iter().flat_map(|it| children(it, name)).collect();
        place.iter().fold(vec![transaction], step)
    };
    match Vec::from_iter(places.iter().flat_map(all_at))[..] {
        [] => Ok(None),
        [amount] if amount.children().any(|child| child.is_element()) => Err(ELEMENT_IN_TEXT.to_string()),
        [amount] => find(amount, within),
        _ => Err(TWICE.to_string()),
    }
}

/// Why a column can't come from there.
pub(crate) fn check_input(input: &Input) -> Result<(), String> {
    let member = input.member();
    let is_known = ["message", "id", "amount", "currency"].contains(&member.as_str())
        || member.starts_with(|c: char| c.is_ascii_uppercase());
    is_known.then_some(()).ok_or_else(|| {
        format!("'{member}' is nothing in ISO 20022: a path such as Cdtr.Nm, message, id, amount or currency")
    })
}

/// Why an answer can't have that code.
pub(crate) fn check_code(code: &str) -> Result<(), String> {
    let is_code = |part: &str| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let wrong = || format!("'{code}' is no status, such as PDNG, or RJCT/AM02 with its reason");
    code.splitn(2, '/').all(is_code).then_some(()).ok_or_else(wrong)
}

impl References {
    /// The status report. A report itself gets none.
    pub(super) fn answer(&self, verdicts: &[Verdict<'_>], now_us: i64) -> Vec<u8> {
        let (name, root) = match self.kind {
            Kind::Initiation => ("pain.002", "CstmrPmtStsRpt"),
            Kind::Transfer => ("pacs.002", "FIToFIPmtStsRpt"),
            Kind::Status => return Vec::new(),
        };
        let is_of_2009 = ["pain.001.001.03", "pacs.008.001.02"].contains(&self.definition.as_str());
        let version = if is_of_2009 { "03" } else { "10" };
        let id = verdicts.first().and_then(|verdict| verdict.id).unwrap_or(&self.message);
        let mut report = element("GrpHdr", &(leaf("MsgId", id) + &leaf("CreDtTm", &iso(now_us))));
        let original = leaf("OrgnlMsgId", &self.message) + &leaf("OrgnlMsgNmId", &self.definition);
        report += &element("OrgnlGrpInfAndSts", &original);
        let mut verdicts = verdicts.iter();
        for Group { id, transactions } in &self.groups {
            let statuses = transactions.iter().zip(&mut verdicts);
            let statuses: String =
                statuses.map(|(references, verdict)| status(references, verdict)).collect();
            report += &match id {
                Some(id) => element("OrgnlPmtInfAndSts", &(leaf("OrgnlPmtInfId", id) + &statuses)),
                None => statuses,
            };
        }
        let (declaration, report) = (r#"<?xml version="1.0" encoding="UTF-8"?>"#, element(root, &report));
        format!("{declaration}\n<Document xmlns=\"{NAMESPACE}{name}.001.{version}\">{report}</Document>\n")
            .into()
    }
}

fn status(references: &[(&str, String)], verdict: &Verdict<'_>) -> String {
    let code = verdict.code.unwrap_or(match verdict.outcome {
        Outcome::Accept => "ACCP",
        Outcome::Review | Outcome::None => "PDNG",
        Outcome::Reject => "RJCT/MS03",
        Outcome::Block => "RJCT/FR01",
    });
    let (status, mut reason) = match code.split_once('/') {
        Some((status, reason)) => (status, element("Rsn", &leaf("Cd", reason))),
        None => (code, String::new()),
    };
    let information = verdict.customer.filter(|text| !text.is_empty());
    reason.extend(information.map(|text| leaf("AddtlInf", &format!("{text:.INFORMATION_CHARS_MAX$}"))));
    let mut out = verdict.id.map(|id| leaf("StsId", id)).unwrap_or_default();
    out.extend(references.iter().map(|(name, text)| leaf(&format!("Orgnl{name}"), text)));
    out += &leaf("TxSts", status);
    out.extend((!reason.is_empty()).then(|| element("StsRsnInf", &reason)));
    element("TxInfAndSts", &out)
}

fn element(name: &str, xml: &str) -> String {
    format!("<{name}>{xml}</{name}>")
}

fn leaf(name: &str, text: &str) -> String {
    let text = text.replace(|c: char| c < ' ' || matches!(c, '\u{fffe}' | '\u{ffff}'), " ");
    element(name, &text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
}
