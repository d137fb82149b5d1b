//! An empty crate that gives third-party crates the same features in every test build.
//!
//! Cargo derives a dependency's features from the packages selected on the command line. Without this crate,
//! `cargo test -p NAME` would rebuild most of what `cargo test --workspace` has just built. It is only a
//! dev-dependency, so other builds do not pay for the extra features.
//!
//! The tidy test `every_package_shares_the_workspace_test_build` reports features that are missing here.
