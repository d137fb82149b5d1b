//! Codecs and state machines for the [`kafka`] and [`volt`] wire protocols, shared by servers and clients.
//! This crate opens no sockets and reads no clock.

pub mod http;
pub mod kafka;
pub mod volt;
