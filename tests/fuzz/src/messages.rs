//! The messages of banks, at the doors of the pack `bank`. What is read is also answered.

use crate::{Decoder, said};
use std::{error::Error, sync::LazyLock};
use tollgate_rules::{
    Policy,
    formats::tokens::{self, TokenKey},
    runtime::decide,
};
use tollgate_schema::catalog::PackDef;

macro_rules! text_of {
    ($path:literal) => {
        include_str!(concat!("../../../", $path))
    };
}

fn policy(text: &str) -> Policy {
    let files = [("policy.toml", text), ("schema.sql", text_of!("procedures/packs/bank/schema.sql"))];
    let files = files.map(|(name, text)| (name.to_string(), text.to_string())).into();
    let pack = PackDef { name: "bank".to_string(), files };
    let registry = tollgate_registry::Registry::new().pack(&pack).expect("the pack is sound");
    tollgate_rules::compile(registry.catalog(), &pack).expect("the pack is sound").policies.remove(0)
}

fn answer(policy: &Policy, bytes: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let (door, key) = (policy.trigger.http.as_ref().expect("it has a path"), TokenKey::new(&[1; 32])?);
    let message = door.format.read(bytes, &door.inputs, &policy.event.parameters)?;
    let mut rows = Vec::new();
    for event in &message.events {
        rows.push(decide::fallback_answer(
            policy,
            &tokens::tokenize(&policy.event, &policy.trigger, Some(&key), event)?,
            0,
            "",
        )?);
    }
    Ok(message.answer(door, &rows.iter().map(|row| (policy, &row[..])).collect::<Vec<_>>(), 0))
}

const DIALECTS: [(&str, &str); 3] = [
    ("iso8583", text_of!("crates/registry/tests/messages/jpos.iso8583.hex")),
    ("iso8583-binary", text_of!("crates/registry/tests/messages/pyiso8583.iso8583-binary.hex")),
    ("iso8583-bcd", text_of!("crates/registry/tests/messages/jpos.iso8583-bcd.hex")),
];

static CARDS: LazyLock<[Policy; 3]> = LazyLock::new(|| {
    DIALECTS.map(|(format, _)| {
        policy(&text_of!("procedures/packs/bank/authorizations.toml").replace("iso8583", format))
    })
});

/// The first byte chooses the dialect.
pub(super) const ISO_8583: Decoder = Decoder {
    name: "iso8583_message",
    target: |bytes| {
        let (dialect, message) = bytes.split_first().unwrap_or((&0, &[]));
        said(answer(&CARDS[usize::from(*dialect) % DIALECTS.len()], message))
    },
    seeds: || {
        let seed = |dialect: u8, line: &str| {
            let bytes = (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16));
            [dialect].into_iter().chain(bytes.map(|byte| byte.expect("hexadecimal"))).collect()
        };
        let dialects = (0..).zip(DIALECTS);
        dialects
            .flat_map(|(dialect, (_, lines))| lines.lines().map(move |line| seed(dialect, line)))
            .collect()
    },
    words: &[b"0421", b"999", b"00", b"FFFFFFFF", b"D"],
    held_fixed: 4 << 20,
    held_times: 8,
};

static TRANSFERS: LazyLock<[Policy; 2]> = LazyLock::new(|| {
    [text_of!("procedures/packs/bank/statuses.toml"), text_of!("procedures/packs/bank/transfers.toml")]
        .map(policy)
});

pub(super) const ISO_20022: Decoder = Decoder {
    name: "iso20022_message",
    target: |bytes| said(answer(&TRANSFERS[0], bytes).or_else(|_| answer(&TRANSFERS[1], bytes))),
    seeds: || {
        let messages = [
            text_of!("crates/registry/tests/messages/pain.001.001.09.xml"),
            text_of!("crates/registry/tests/messages/pacs.008.001.08.xml"),
            text_of!("crates/registry/tests/messages/pacs.002.001.10.xml"),
        ];
        messages.map(Vec::from).into()
    },
    words: &[b"<CdtTrfTxInf/>", b"<PmtInf/>", b"<!-- -->", b"<![CDATA[1]]>", b"&#x10FFFF;", b" xmlns='a'"],
    held_fixed: 4 << 20,
    held_times: 128,
};
