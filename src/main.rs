//! Entry point of the `tollgate` binary.

use std::process::ExitCode;
use tollgate::prelude::Allocator;

/// mimalloc, with the heap accounting that `limits.memory_bytes` relies on.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

fn main() -> ExitCode {
    tollgate::cli::main(tollgate::cli::Program::Standard)
}
