//! Integration tests for `schema!`, with one module per schema. They share a binary to save link time.

mod every_column;
mod indexes;
mod inline;
mod metro;
