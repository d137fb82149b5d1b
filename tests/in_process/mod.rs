//! Tests that start a node inside the test process, so that they can reach its components directly.

mod export;
mod http;
mod producer_retries;
mod schema_registry;
mod topic_removal;

use tollgate::server::Node;
use tollgate_node::calls::system;
use tollgate_procedures::system_call::SystemCall;

/// Calls a system procedure and waits for its result.
fn call_system<C: SystemCall>(node: &Node, partition: Option<u16>, call: C) -> C::Answer {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(system::call(node.router(), partition, call)).unwrap()
}
