//! Metrics of the disk tier, and the projected time until a node is full.

use super::exposition::Exposition;
use tollgate_services::status::node_status::NodeStatus;

pub(super) fn write(out: &mut Exposition, status: &NodeStatus) {
    let tables = &status.storage.tables;
    let tier = &status.disk_tier;
    let mut rows = out.gauge("tollgate_table_disk_rows", "Rows of a table that are in the disk tier.");
    for table in tables {
        rows.sample(&[("table", &table.name)], table.disk_rows);
    }

    let mut bytes = out.gauge("tollgate_table_disk_bytes", "Uncompressed size of a table's rows on disk.");
    for table in tables {
        bytes.sample(&[("table", &table.name)], table.disk_bytes);
    }

    out.gauge("tollgate_disk_tier_bytes", "Size of the data files.").value(tier.bytes);
    out.gauge("tollgate_disk_tier_files", "Number of data files.").value(tier.files);
    out.gauge("tollgate_disk_tier_unflushed_bytes", "Memory used by rows that the next flush moves to disk.")
        .value(tier.unflushed_bytes);
    out.gauge("tollgate_disk_tier_cache_bytes", "Memory used to cache data from disk.")
        .value(tier.cache_bytes);
    out.gauge("tollgate_disk_tier_cache_capacity_bytes", "Current capacity of the caches.")
        .value(tier.cache_capacity_bytes);
    out.counter("tollgate_disk_tier_cache_hits_total", "History reads served from the cache.")
        .value(tier.cache_hits);
    out.counter("tollgate_disk_tier_cache_misses_total", "History reads that needed the data files.")
        .value(tier.cache_misses);
    out.counter("tollgate_disk_tier_reads_total", "Lookups and scans in the data files.").value(tier.reads);
    out.counter("tollgate_disk_tier_read_errors_total", "Failed reads of data files.")
        .value(tier.read_errors);
    out.counter("tollgate_disk_tier_flushed_bytes_total", "Bytes written by flushes.")
        .value(tier.flushed_bytes);
    out.counter("tollgate_disk_tier_compacted_bytes_total", "Bytes written by compaction.")
        .value(tier.compacted_bytes);
    out.counter("tollgate_disk_tier_stalled_seconds_total", "Time that writes have waited for a flush.")
        .value(tier.stalled_ms as f64 / 1e3);

    let scrub = &status.service.scrub;
    out.counter("tollgate_scrubbed_bytes_total", "Bytes verified by the scrub.").value(scrub.scrubbed_bytes);
    out.gauge("tollgate_corrupt_partitions", "Partitions with corrupt or unreadable files.")
        .value(scrub.corrupt_partitions);
    out.counter("tollgate_partition_repairs_total", "Partitions repaired from another node.")
        .value(scrub.repairs);

    let mut full = out.gauge(
        "tollgate_time_until_full_seconds",
        "Projected time until writes are rejected, by resource; +Inf if the data is not growing.",
    );
    for (resource, projection) in [("memory", status.capacity.memory), ("disk", status.capacity.disk)] {
        let seconds = projection.full_in_s.map_or("+Inf".to_string(), |seconds| seconds.to_string());
        full.sample(&[("resource", resource)], seconds);
    }
}
