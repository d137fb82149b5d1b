//! The server process, and its exports of data and traces.

mod lake;
mod server_process;
mod traces;
