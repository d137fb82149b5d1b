//! The server process, its exports of data and traces, and the promotion of restored copies.

mod lake;
mod promotion;
mod server_process;
mod traces;
