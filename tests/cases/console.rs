//! The web console: in a browser, and its API without one.

mod api;
mod browser;
mod failback;
mod permissions;
mod previews;
mod scale;
mod script;
mod verdicts;
