//! Requests of the wire and their responses, one file per kind. Each translates, asks the shard,
//! translates back.

mod admin;
mod consumer;
mod find;
mod membership;
mod mirrored;
mod offset_commit;
mod offset_fetch;
mod share;
mod streams;
mod txn_offset_commit;
