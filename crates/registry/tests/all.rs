//! Procedures as clients call them, in one program so that it is linked once: a module for each subject.

#![allow(clippy::unwrap_used, reason = "what a test unwraps says where it failed")]

mod oracle;
mod rules;
