//! Validates `CREATE STREAM`.

use super::{
    super::{
        DdlWarning, Result,
        statement::{CreateStream, Name},
    },
    Builder, columns, find_columns, table,
};
use crate::{
    catalog::{TableDef, TableKind, TopicDef, TopicSource},
    row::Layout,
};

impl CreateStream {
    /// Returns a reminder that an export target must be configured, if the stream has one.
    pub(in super::super) fn warning(&self) -> Option<DdlWarning> {
        let target = self.target.as_ref()?;
        let message = format!(
            "rows for target {} accumulate on disk unless an [[export]] section of the configuration lists \
             the stream {}",
            target.text, self.name.text
        );
        Some(DdlWarning { at: target.at, message })
    }
}

impl Builder {
    pub(super) fn create_stream(&mut self, create: &CreateStream) -> Result<()> {
        let (stream, topic) = self.stream(create)?;
        self.add_table(&create.name, stream)?;
        self.warnings.extend(create.warning());
        if let Some(topic) = topic
            && let Some(clause) = &create.topic
        {
            self.add_topic(topic, clause.name.at)?;
        }

        Ok(())
    }

    /// Builds the definitions of the stream and of its `EXPORT TO TOPIC` topic, if it has one.
    pub(in super::super) fn stream(&self, create: &CreateStream) -> Result<(TableDef, Option<TopicDef>)> {
        let columns = columns::columns(&create.name, &create.columns)?;
        let layout = Layout::from_columns(&columns);
        let kind = TableKind::Stream { key: Vec::new(), topic: None };
        let mut stream = TableDef::new(create.name.text.clone(), kind, layout, columns);
        stream.export_target = create.target.as_ref().map(|target| target.text.clone());

        super::constraints::add_checks(&mut stream, &create.checks)?;
        if let Some(column) = &create.partition_column {
            stream.partition_column = Some(table::partition_column(&stream, column)?);
        }

        let Some(clause) = &create.topic else {
            return Ok((stream, None));
        };

        let key = find_columns(&stream, &clause.key)?;
        let value = find_columns(&stream, &clause.value)?;
        stream.kind = TableKind::Stream { key, topic: Some(clause.name.text.clone()) };
        Ok((stream, Some(exported_topic(&create.name, &clause.name, &clause.value, &value))))
    }
}

/// Builds the topic for `EXPORT TO TOPIC`. The VALUE columns are stored in the `consumer.value` property, as
/// they would be by `CREATE TOPIC`.
fn exported_topic(stream: &Name, topic: &Name, value: &[Name], found: &[usize]) -> TopicDef {
    debug_assert_eq!(value.len(), found.len());

    let names: Vec<&str> = value.iter().map(|name| name.text.as_str()).collect();
    let properties =
        if names.is_empty() { Vec::new() } else { vec![("consumer.value".to_owned(), names.join(","))] };

    TopicDef {
        name: topic.text.clone(),
        source: TopicSource::Stream(stream.text.clone()),
        profile: None,
        allow: Vec::new(),
        properties,
    }
}
