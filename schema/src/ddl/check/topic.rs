//! Validates `CREATE TOPIC`.

use super::{
    super::{
        DdlError, DdlErrorKind, Position, Result,
        keys::is_key_property,
        statement::{CreateTopic, Name},
    },
    Builder, find_columns,
};
use crate::catalog::{TableId, TableKind, TopicDef, TopicSource};

/// The default table procedures that a topic can run for each record.
const DEFAULT_PROCEDURES: [&str; 4] = ["insert", "upsert", "update", "delete"];

impl Builder {
    pub(super) fn create_topic(&mut self, create: &CreateTopic) -> Result<()> {
        let topic = self.topic(create)?;
        if create.using_stream {
            let id = self.find_modifiable(&stream_name(create), "stream")?;
            self.publish(id, create)?;
        }
        self.add_topic(topic, create.name.at)
    }

    pub(super) fn add_topic(&mut self, topic: TopicDef, at: Position) -> Result<()> {
        if self.catalog.topic(&topic.name).is_some() {
            return Err(DdlErrorKind::DuplicateObject.at(at, format!("topic {} already exists", topic.name)));
        }
        self.catalog.topics.push(topic);
        Ok(())
    }

    pub(in super::super) fn topic(&self, create: &CreateTopic) -> Result<TopicDef> {
        let error = |message: &str| Err(DdlError::at(create.name.at, message));
        let source = match (&create.procedure, create.using_stream, create.opaque) {
            (None, true, false) => {
                let id = self.find(&stream_name(create), "stream")?;
                let stream = self.catalog.table(id);
                if !stream.is_stream() {
                    return error(&format!("{} is not a stream", stream.name));
                }

                TopicSource::Stream(stream.name.clone())
            }
            (Some(procedure), false, false) => {
                self.check_default_procedure(procedure)?;
                TopicSource::Procedure(procedure.text.clone())
            }
            (None, false, true) => TopicSource::Opaque { partitioned: create.partitioned },
            (None, false, false) => return error("expected USING STREAM, EXECUTE PROCEDURE or OPAQUE"),
            _ => return error("USING STREAM, EXECUTE PROCEDURE and OPAQUE are mutually exclusive"),
        };

        if create.opaque && !create.properties.is_empty() {
            return error("an OPAQUE topic cannot have PROPERTIES");
        }
        if !create.keys.is_empty() && !create.using_stream {
            return error("KEYS requires USING STREAM");
        }

        Ok(TopicDef {
            name: create.name.text.clone(),
            source,
            profile: create.profile.clone(),
            allow: create.allow.clone(),
            properties: create
                .properties
                .iter()
                .map(|property| (property.name.clone(), property.value.clone()))
                .collect(),
        })
    }

    /// Validates a default procedure name such as `table.insert`. The registry validates all other names.
    fn check_default_procedure(&self, procedure: &Name) -> Result<()> {
        let Some((table, verb)) = procedure.text.split_once('.') else {
            return Ok(());
        };

        if !DEFAULT_PROCEDURES.iter().any(|known| known.eq_ignore_ascii_case(verb)) {
            let message =
                format!("expected {table}.insert, upsert, update or delete, found `{}`", procedure.text);
            return Err(DdlErrorKind::Syntax.at(procedure.at, message));
        }

        self.find(&Name { text: table.to_ascii_uppercase(), at: procedure.at }, "table")?;
        Ok(())
    }

    /// Records the topic name and message key in the stream's definition.
    fn publish(&mut self, stream: TableId, create: &CreateTopic) -> Result<()> {
        let table = self.catalog.table(stream);
        let TableKind::Stream { topic: published, .. } = &table.kind else {
            return Err(DdlError::at(create.name.at, format!("{} is not a stream", table.name)));
        };

        if let Some(known) = published {
            return Err(DdlErrorKind::Redefinition
                .at(create.name.at, format!("{} is already published as topic {known}", table.name)));
        }

        let key = find_columns(table, &key_columns(create))?;
        let topic = Some(create.name.text.clone());
        self.catalog.tables[usize::from(stream)].kind = TableKind::Stream { key, topic };
        Ok(())
    }
}

fn stream_name(create: &CreateTopic) -> Name {
    Name { text: create.name.text.to_ascii_uppercase(), at: create.name.at }
}

/// Returns the message key columns from the KEYS clause, or else from the `consumer.keys` property.
fn key_columns(create: &CreateTopic) -> Vec<Name> {
    if !create.keys.is_empty() {
        return create.keys.clone();
    }

    let property = create.properties.iter().find(|property| is_key_property(&property.name));
    let names = property.into_iter().flat_map(|property| {
        property.value.split(',').map(|name| Name { text: name.trim().to_ascii_uppercase(), at: property.at })
    });
    names.collect()
}
