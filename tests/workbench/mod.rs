//! End-to-end tests of the APIs for analysts: search, totals, cases, entities, webhooks and drafts.
mod cases;
mod drift;
mod entities;
mod overview;
mod release;
mod rules;
mod search;
mod system_views;
mod webhooks;
