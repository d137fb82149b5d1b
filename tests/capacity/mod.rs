//! Tests of the disk tier, entity copies, hot keys and parallel execution.
mod backlog;
mod backups;
mod copies;
mod disk;
mod full_node;
mod large_keys;
mod lists;
mod memory;
mod network_threads;
mod readers;
mod scheduling;
mod status;
