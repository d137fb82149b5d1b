//! The VoltDB client protocol. Each message is a length-prefixed frame. After the [`login`] exchange,
//! every [`invocation`] receives one response.

pub mod invocation;
pub mod login;

#[cfg(test)]
mod testing;
