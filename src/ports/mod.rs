//! Who comes in: [`listeners`] are the sockets, [`port`] accepts connections, each as a [`client`];
//! [`places`] decides who stays when there are too many, [`reach`] says who can come at all, [`notices`]
//! keeps the log short about them.
//!
//! It never knows: a protocol.

pub(crate) mod client;
pub(crate) mod disconnect;
pub(crate) mod listeners;
pub(crate) mod notices;
pub(crate) mod places;
pub(crate) mod port;
pub(crate) mod reach;
