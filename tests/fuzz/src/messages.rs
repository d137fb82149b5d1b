//! Fuzz targets for the ISO 8583 and ISO 20022 endpoints of the `bank` pack. Each target parses a message and
//! encodes a response.

use crate::{Decoder, outcome_of};
use std::{error::Error, sync::LazyLock};
use tollgate_rules::{
    Policy,
    formats::{prepare, tokens::TokenKey},
    runtime::decide,
};
use tollgate_schema::catalog::PackDef;

macro_rules! text_of {
    ($path:literal) => {
        include_str!(concat!("../../../", $path))
    };
}

fn policy(text: &str) -> Policy {
    let files = [
        ("card_currencies.csv", text_of!("procedures/packs/bank/card_currencies.csv")),
        ("policy.toml", text),
        ("rates.csv", text_of!("procedures/packs/bank/rates.csv")),
        ("schema.sql", text_of!("procedures/packs/bank/schema.sql")),
    ];

    let files = files.map(|(name, text)| (name.to_string(), text.to_string())).into();
    let pack = PackDef { name: "bank".to_string(), files };
    let registry = tollgate_registry::Registry::new().pack(&pack).expect("valid pack");
    tollgate_rules::compile(registry.catalog(), &pack).expect("valid pack").policies.remove(0)
}

fn respond(policy: &Policy, bytes: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let endpoint = policy.trigger.http.as_ref().expect("the policy has an HTTP endpoint");
    let key = TokenKey::for_test_cases();
    let message = endpoint.format.read(bytes, &endpoint.inputs, policy.event.fields())?;
    let mut rows = Vec::new();

    for event in &message.events {
        rows.extend(decide::fallback_response(
            policy,
            &prepare::parameters(&policy.event, &policy.trigger, Some(&key), event)?,
            0,
            "",
        )?);
    }

    Ok(message.encode_response(endpoint, &rows.iter().map(|row| (policy, &row[..])).collect::<Vec<_>>(), 0))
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

/// Input: one byte that selects the dialect, followed by the message.
pub(super) const ISO_8583: Decoder = Decoder {
    name: "iso8583_message",
    target: |bytes| {
        let (dialect, message) = bytes.split_first().unwrap_or((&0, &[]));
        outcome_of(respond(&CARDS[usize::from(*dialect) % DIALECTS.len()], message))
    },
    seeds: || {
        let seed = |dialect: u8, line: &str| {
            let bytes =
                (0..line.len()).step_by(2).map(|start| u8::from_str_radix(&line[start..start + 2], 16));
            [dialect].into_iter().chain(bytes.map(|byte| byte.expect("hexadecimal"))).collect()
        };
        let dialects = (0..).zip(DIALECTS);

        dialects
            .flat_map(|(dialect, (_, lines))| lines.lines().map(move |line| seed(dialect, line)))
            .collect()
    },
    dictionary: &[b"0421", b"999", b"00", b"FFFFFFFF", b"D"],
    memory_base_bytes: 4 << 20,
    memory_per_input_byte: 8,
};

static TRANSFERS: LazyLock<[Policy; 2]> = LazyLock::new(|| {
    [text_of!("procedures/packs/bank/statuses.toml"), text_of!("procedures/packs/bank/transfers.toml")]
        .map(policy)
});

pub(super) const ISO_20022: Decoder = Decoder {
    name: "iso20022_message",
    target: |bytes| outcome_of(respond(&TRANSFERS[0], bytes).or_else(|_| respond(&TRANSFERS[1], bytes))),
    seeds: || {
        let messages = [
            text_of!("crates/registry/tests/messages/pain.001.001.09.xml"),
            text_of!("crates/registry/tests/messages/pacs.008.001.08.xml"),
            text_of!("crates/registry/tests/messages/pacs.002.001.10.xml"),
        ];
        messages.map(Vec::from).into()
    },
    dictionary: &[
        b"<CdtTrfTxInf/>",
        b"<PmtInf/>",
        b"<!-- -->",
        b"<![CDATA[1]]>",
        b"&#x10FFFF;",
        b" xmlns='a'",
    ],
    memory_base_bytes: 4 << 20,
    memory_per_input_byte: 128,
};
