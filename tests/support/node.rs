//! Configuration for in-process nodes, used by tests that need a custom schema or access to internals.

use std::path::Path;
use tollgate_config::Config;

/// Returns a configuration with free ports and small log segments. The node creates `data_dir` if needed.
pub(crate) fn config(data_dir: &Path, partitions: u16) -> Config {
    let data_dir = data_dir.to_path_buf();
    let mut config = Config { data_dir, create_data_dir: true, partitions, ..Config::default() };
    config.listen.volt.set_port(0);
    config.listen.http.set_port(0);
    config.listen.kafka.set_port(0);
    config.listen.set_postgres_port(0);
    config.limits.disk_free_bytes = 0;
    config.log.segment_bytes = 1 << 20;

    config
}
