//! A node in the test's own process, for tests that bring a schema or look inside.

use std::path::Path;
use tollgate_config::Config;

/// On free ports and with small segments; the directory is made if it is missing.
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
