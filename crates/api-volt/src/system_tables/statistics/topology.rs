//! The TOPO and PARTITIONCOUNT statistics. Clients use TOPO to send each call to its partition's leader.

use super::{int, prefixed};
use crate::system_tables::{
    info::{ClusterInfo, NodeStats},
    tables::{BINARY, INTEGER, ResultTables, STRING},
};
use flate2::{Compression, write::GzEncoder};
use std::io::Write;
use tollgate_schema::ring::Ring;

/// The pseudo-partition ID of the multi-partition coordinator.
const COORDINATOR_PARTITION: i32 = 16_383;

/// Builds two tables: the leader and replicas of each partition, and the hash ring. The ring is gzipped JSON
/// if `json` is set, and binary otherwise.
pub(super) fn topo(cluster: &ClusterInfo, ring: &Ring, json: bool) -> ResultTables {
    // VoltDB calls a partition replica a site. The partition number doubles as the site ID.
    let site = |node: i32, partition: usize| format!("{node}:{partition}");
    let mut rows: Vec<(i32, String, String)> = cluster
        .partitions
        .iter()
        .enumerate()
        .map(|(number, partition)| {
            let sites: Vec<_> = partition.replicas.iter().map(|node| site(*node, number)).collect();
            (int(number), sites.join(","), site(partition.leader, number))
        })
        .collect();

    let coordinator_site = cluster.partitions.len();
    let sites: Vec<_> = cluster.nodes.iter().map(|node| site(node.host_id, coordinator_site)).collect();
    rows.push((COORDINATOR_PARTITION, sites.join(","), site(cluster.coordinator, coordinator_site)));

    let config = if json { gzip(ring.json_config().as_bytes()) } else { ring.raw_config() };
    ResultTables::new()
        .with(
            &[("Partition", INTEGER), ("Sites", STRING), ("Leader", STRING)],
            rows,
            |row, (partition, sites, leader)| {
                row.put_i32(partition).put_str(&sites).put_str(&leader);
            },
        )
        .with(&[("HASHTYPE", STRING), ("HASHCONFIG", BINARY)], [config], |row, config| {
            row.put_str("ELASTIC").put_bytes(&config);
        })
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("writing to a Vec cannot fail");
    encoder.finish().expect("writing to a Vec cannot fail")
}

pub(super) fn partition_count(cluster: &ClusterInfo, stats: &NodeStats) -> ResultTables {
    prefixed(stats, &[("PARTITION_COUNT", INTEGER)], [cluster.partitions.len()], |row, count| {
        row.put_i32(int(count));
    })
}

#[cfg(test)]
mod tests {
    use super::{super::super::testing::*, *};
    use crate::system_tables::info::{NodeInfo, PartitionInfo};
    use expect_test::expect;
    use std::io::Read;
    use tollgate_schema::value::Value;

    fn cluster() -> ClusterInfo {
        let node = |host_id| NodeInfo { host_id, ..NodeInfo::default() };
        let partition = |leader| PartitionInfo { leader, replicas: vec![0, 1] };
        ClusterInfo {
            coordinator: 1,
            nodes: vec![node(0), node(1)],
            partitions: vec![partition(0), partition(1)],
            ..ClusterInfo::default()
        }
    }

    #[test]
    fn leaders_replicas_and_the_ring() {
        let result = topo(&cluster(), &Ring::new(2), false);
        expect![[r#"
            Partition | Sites | Leader
              0 | 0:0,1:0 | 0:0
              1 | 0:1,1:1 | 1:1
              16383 | 0:2,1:2 | 1:2
            HASHTYPE | HASHCONFIG
              ELASTIC | 131076 bytes
        "#]]
        .assert_eq(&render(&result));
    }

    #[test]
    fn flag_selects_gzipped_json_ring() {
        let ring = Ring::new(2);
        let result = topo(&cluster(), &ring, true);
        let table = result.tables().iter().nth(1).unwrap().unwrap().to_values().unwrap();
        let Value::Varbinary(config) = &table[0][1] else { panic!("{table:?}") };

        let mut json = String::new();
        flate2::read::GzDecoder::new(&config[..]).read_to_string(&mut json).unwrap();
        let read: serde_json::Map<String, serde_json::Value> = serde_json::from_str(&json).unwrap();
        assert_eq!(read.len(), 16_384);

        for (token, partition) in ring.tokens() {
            assert_eq!(read[&token.to_string()], partition);
        }
    }
}
