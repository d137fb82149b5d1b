//! The topics of an export: those that are missing are made, their schemas are registered, and each partition
//! of a stream is told where its rows go.

use super::{
    calls::Caller,
    error::ExportError,
    partition_export::PartitionExport,
    target::{self, Producer, TopicSpec},
};
use rdkafka::producer::Producer as _;
use tollgate_config::export::ExportConfig;

/// What is known of an export's topics.
#[derive(Debug, Default)]
pub(super) struct Topics {
    /// All of them were there once, so none is made.
    were_there: bool,
}

impl Topics {
    /// Tells each partition's export which partition of its topic its rows go to. `memory`: a compacted topic
    /// of one partition that has to be there, too.
    pub(super) fn find(
        &mut self,
        export: &ExportConfig,
        caller: &Caller,
        producer: &Producer,
        partition_exports: &mut [PartitionExport],
        memory: Option<&str>,
    ) -> Result<(), ExportError> {
        let partitions = i32::from(caller.node.executors.partitions());
        let mut wanted: Vec<TopicSpec<'_>> = Vec::new();
        for partition_export in partition_exports.iter() {
            if wanted.iter().all(|wanted| wanted.name != partition_export.facts.topic) {
                wanted.push(TopicSpec {
                    name: &partition_export.facts.topic,
                    partitions,
                    is_compacted: false,
                });
            }
        }
        wanted.extend(memory.map(|name| TopicSpec { name, partitions: 1, is_compacted: true }));
        let reason = match std::mem::take(&mut self.were_there) {
            true => None,
            false => target::make_topics(caller, &target::config(export), &wanted)?,
        };
        let mut counts: Vec<(String, i32)> = Vec::new();
        for name in wanted.iter().map(|wanted| wanted.name) {
            let count = target::partitions_of(producer.client(), name);
            let count = count.map_err(|trouble| match (trouble, &reason) {
                (ExportError::NoTopic(topic), Some(reason)) => ExportError::NotMade(reason.clone(), topic),
                (trouble, _) => trouble,
            })?;
            counts.push((name.to_string(), count));
        }
        for partition_export in partition_exports {
            let found = counts.iter().find(|(name, _)| *name == partition_export.facts.topic);
            let (_, count) = found.expect("it was wanted");
            partition_export.target_partition = i32::from(partition_export.facts.partition) % count;
            partition_export.register_schemas(caller)?;
            partition_export.facts.runs();
        }
        self.were_there = true;
        Ok(())
    }
}
