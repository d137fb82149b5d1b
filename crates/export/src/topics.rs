//! Prepares the topics of an export: creates missing ones, registers their schemas, and maps stream
//! partitions to topic partitions.

use crate::{
    calls::Caller,
    error::ExportError,
    partition_export::PartitionExport,
    target::{self, Producer, TopicSpec},
};
use rdkafka::producer::Producer as _;
use tollgate_config::export::ExportConfig;

/// The topic setup state of an export.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// Whether all topics existed at the last attempt, so that creation can be skipped.
    all_exist: bool,
}

impl Topics {
    /// Ensures that the topics exist and assigns each partition export its target partition.
    /// `checkpoint_topic` is an additional compacted topic with one partition.
    pub(crate) fn prepare(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        producer: &Producer,
        partition_exports: &mut [PartitionExport],
        checkpoint_topic: Option<&str>,
    ) -> Result<(), ExportError> {
        let partitions = i32::from(caller.node.executors.partitions());
        let mut wanted: Vec<TopicSpec<'_>> = Vec::new();
        for partition_export in partition_exports.iter() {
            if wanted.iter().all(|wanted| wanted.name != partition_export.stats.topic) {
                wanted.push(TopicSpec {
                    name: &partition_export.stats.topic,
                    partitions,
                    is_compacted: false,
                });
            }
        }
        if let Some(name) = checkpoint_topic {
            wanted.push(TopicSpec { name, partitions: 1, is_compacted: true });
        }

        let reason = if std::mem::take(&mut self.all_exist) {
            None
        } else {
            target::create_topics(caller, &target::config(export), &wanted)?
        };

        let mut counts: Vec<(String, i32)> = Vec::new();
        for name in wanted.iter().map(|wanted| wanted.name) {
            let count = target::partition_count(producer.client(), name);
            let count = count.map_err(|error| match (error, &reason) {
                (ExportError::NoTopic(topic), Some(reason)) => {
                    ExportError::TopicCreation(reason.clone(), topic)
                }
                (error, _) => error,
            })?;
            counts.push((name.to_string(), count));
        }

        for partition_export in partition_exports {
            let found = counts.iter().find(|(name, _)| *name == partition_export.stats.topic);
            let (_, count) = found.expect("every topic was looked up");
            partition_export.target_partition = i32::from(partition_export.stats.partition) % count;
            partition_export.register_schemas(caller)?;
        }

        self.all_exist = true;
        Ok(())
    }
}
