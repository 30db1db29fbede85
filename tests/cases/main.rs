//! The black-box cases: each says one thing that must hold between a real Apache Kafka and Tarn,
//! seen from outside.

mod broker;
mod clients;
mod cluster;
mod combined;
mod consumer_groups;
mod crash;
mod damage;
mod describe;
mod failover;
mod faults;
mod fidelity;
mod fixture;
mod garbage;
mod group_configs;
mod harness;
mod history;
mod life;
mod quorum;
mod quotas;
mod read_only;
mod readd;
mod readers;
mod recovery;
mod scale;
mod security;
mod server;
mod share_consumers;
mod share_groups;
mod source;
mod streams_groups;
mod subcommands;
mod tools;
mod transactions;
mod versions;
mod wan_link;
