//! What a server does for rules beside deciding: [`deployment`] changes them, [`duties`] runs their timers,
//! schedules and guards, and [`jobs`] reads their whole past. What any of it means is in
//! `tollgate_procedures::rules`. Never knows: a protocol's bytes.

pub(crate) mod conflict;
pub(crate) mod deployment;
pub(crate) mod duties;
pub(crate) mod jobs;
