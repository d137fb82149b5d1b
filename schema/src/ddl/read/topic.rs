//! Parses both of VoltDB's `CREATE TOPIC` syntaxes: with `KEYS` and `FORMAT` clauses, or with `PROPERTIES`.

use super::{
    super::{
        Result,
        deviation::Risk,
        statement::{CreateTopic, Property, Statement},
        tokens::Tokens,
    },
    names::{column_names, roles},
};

/// Parses `[OPAQUE [PARTITIONED]] TOPIC [USING STREAM] name [clauses]` after `CREATE`.
pub(super) fn create_topic(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let opaque = tokens.accept("OPAQUE");
    let partitioned = opaque && tokens.accept("PARTITIONED");
    tokens.expect("TOPIC")?;

    let using_stream = tokens.is_next("USING STREAM");
    if using_stream {
        tokens.take();
        tokens.take();
    }

    let name = tokens.name_as_written("a topic name")?;
    let mut topic = CreateTopic {
        name,
        opaque,
        partitioned,
        using_stream,
        procedure: None,
        allow: Vec::new(),
        profile: None,
        keys: Vec::new(),
        properties: Vec::new(),
    };

    while clause(tokens, &mut topic)? {}
    Ok(Statement::CreateTopic(topic))
}

/// Parses one clause into `topic`. Returns `false` if there are no more clauses.
fn clause(tokens: &mut Tokens<'_>, topic: &mut CreateTopic) -> Result<bool> {
    let at = tokens.at();
    if tokens.accept("EXECUTE") {
        tokens.expect("PROCEDURE")?;
        topic.procedure = Some(tokens.dotted_name("a procedure name")?);
    } else if tokens.accept("ALLOW") {
        topic.allow = roles(tokens)?;
    } else if tokens.accept("PROFILE") {
        let profile = tokens.name_as_written("a profile name")?.text;
        if profile.eq_ignore_ascii_case("retain_compact") {
            topic.profile = Some(profile);
        } else {
            let message = format!("PROFILE {profile} is ignored: the topic has the default retention");
            tokens.deviate(Risk::Silent, at, message);
        }
    } else if tokens.accept("FORMAT") {
        let value = tokens.name_as_written("avro, csv, json or protobuf")?.text.to_ascii_lowercase();
        topic.properties.push(Property { name: "topic.format".to_owned(), value, at });
    } else if tokens.accept("KEYS") || tokens.accept("KEY") {
        topic.keys =
            if tokens.is_next("(") { column_names(tokens)? } else { vec![tokens.name("a column name")?] };
    } else if tokens.accept("PROPERTIES") {
        topic.properties.extend(tokens.parenthesized_list(property)?);
    } else {
        return Ok(false);
    }

    Ok(true)
}

/// Parses `name = value`. The value is a quoted string, or extends to the next comma or closing parenthesis.
fn property(tokens: &mut Tokens<'_>) -> Result<Property> {
    let name = tokens.dotted_name("a property name")?;
    tokens.expect("=")?;
    if let Some(value) = tokens.peek().plain_string() {
        tokens.take();
        return Ok(Property { name: name.text, value, at: name.at });
    }

    let start = tokens.start_byte();
    while !matches!(tokens.peek().text, "," | ")" | ";" | "") {
        tokens.take();
    }

    if tokens.start_byte() == start {
        return Err(tokens.expected("a property value"));
    }

    Ok(Property { name: name.text, value: tokens.text_from(start).to_owned(), at: name.at })
}
