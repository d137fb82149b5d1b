//! The `[cell]` section, which restricts a cluster to the keys of some topic partitions.

use crate::{
    export::check_name,
    validation::{InvalidSetting, require},
};
use serde::Deserialize;
use tollgate_schema::cell::{CellEntry, CellMap, Ownership, Partitioner};

/// The settings of a cell. Only `name` differs between the cells of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CellConfig {
    /// The name of this cell in `map`. Empty if the cluster holds all keys.
    pub name: String,
    pub key: String,
    pub partitioner: Option<Partitioner>,
    pub topic_partitions: u16,
    pub map: Vec<CellEntry>,
}

impl CellConfig {
    /// Returns the map of the cells, or `None` if the cluster is not a cell.
    pub fn to_map(&self) -> Option<CellMap> {
        let own = self.map.iter().find(|cell| cell.name == self.name)?;
        let ownership = Ownership {
            key: self.key.to_ascii_lowercase(),
            partitioner: self.partitioner?,
            topic_partitions: self.topic_partitions,
            partitions: own.partitions.clone(),
        };
        Some(CellMap { name: self.name.clone(), ownership, cells: self.map.clone() })
    }

    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if *self == CellConfig::default() {
            return Ok(());
        }

        let CellConfig { name, key, partitioner, topic_partitions, map } = self;
        require!(
            ["cell.key"],
            (1..=128).contains(&key.len()),
            "cell.key must name the column by which producers key their records"
        );
        require!(
            ["cell.partitioner"],
            partitioner.is_some(),
            "cell.partitioner is missing; use \"murmur2\" for Java producers, \"crc32\" for librdkafka or \
             \"fnv1a\" for Sarama"
        );
        require!(
            ["cell.topic_partitions"],
            *topic_partitions > 0,
            "cell.topic_partitions must be the partition count of the input topics"
        );
        require!(
            ["cell.name"],
            map.iter().any(|cell| cell.name == *name),
            "cell.name must be the name of a [[cell.map]] entry, not {name:?}"
        );

        for index in 0..map.len() {
            self.check_entry(index)?;
        }

        for partition in 0..*topic_partitions {
            let owners = map.iter().filter(|cell| cell.partitions.0.contains(&partition)).count();
            require!(
                ["cell.map.partitions"],
                owners == 1,
                "cell.map: topic partition {partition} belongs to {owners} cells; assign it to exactly one"
            );
        }

        Ok(())
    }

    fn check_entry(&self, index: usize) -> Result<(), InvalidSetting> {
        let CellEntry { name, urls, partitions } = &self.map[index];
        check_name("cell.map", name)?;
        require!(
            ["cell.map.name"],
            self.map[..index].iter().all(|other| other.name != *name),
            "cell.map.name: duplicate cell {name}"
        );

        // Clients receive the URLs, so they must not contain credentials.
        let is_url = |url: &String| {
            let host = url.strip_prefix("http://").or(url.strip_prefix("https://")).unwrap_or_default();
            !host.is_empty() && !host.contains(['/', '@', ',', ' '])
        };
        require!(
            ["cell.map.urls"],
            !urls.is_empty() && urls.iter().all(is_url),
            "cell {name}: urls must list the HTTP ports of its nodes, such as [\"https://risk-a:8080\"]"
        );
        require!(
            ["cell.map.partitions"],
            partitions.0.last().is_some_and(|last| *last < self.topic_partitions),
            "cell {name}: partitions must be from 0 to {}, not \"{partitions}\"",
            self.topic_partitions - 1
        );

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    const CELL: &str = "
        [cell]
        name = 'b'
        key = 'Card_ID'
        partitioner = 'crc32'
        topic_partitions = 6
        map = [
            { name = 'a', urls = ['http://a:1'], partitions = '0-2' },
            { name = 'b', urls = ['http://b:1'], partitions = '3-5' },
        ]";

    #[test]
    fn cell_owns_the_partitions_of_its_entry() {
        let map = Config::parse(CELL).unwrap().cell.to_map().unwrap();
        assert_eq!(map.ownership.to_string(), "topic partitions 3-5 of 6 (crc32 of card_id)");
        assert_eq!(map.wrong_cell(2).owner.name, "a");
        assert_eq!(Config::default().cell.to_map(), None);
    }

    #[test]
    fn incomplete_or_ambiguous_maps_are_rejected() {
        for (from, to, expected) in [
            ("name = 'b'\n", "", "cell.name"),
            ("key = 'Card_ID'", "", "cell.key"),
            ("partitioner = 'crc32'", "", "cell.partitioner"),
            ("topic_partitions = 6", "", "cell.topic_partitions"),
            ("'0-2'", "'0-1'", "partition 2 belongs to 0 cells"),
            ("'0-2'", "'0-3'", "partition 3 belongs to 2 cells"),
            ("'3-5'", "'3-6'", "must be from 0 to 5"),
            ("'3-5'", "'5-3'", "expected partition numbers"),
            ("name = 'a'", "name = 'b'", "duplicate cell b"),
            ("http://a:1", "http://ann:secret@a:1", "cell a: urls"),
        ] {
            let error = Config::parse(&CELL.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(expected), "{from}: {error}");
        }
    }
}
