//! Integration tests, one binary.
#![allow(clippy::print_stdout, reason = "tests say how many seeds and states they saw")]

#[cfg(feature = "actors")]
mod actors;
mod advisories;
#[cfg(feature = "cli")]
mod cli_cluster;
mod cli_commands;
#[cfg(all(feature = "cli", feature = "http"))]
mod cli_docs;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod cli_files;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod cli_health;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod cli_levels;
#[cfg(feature = "cli")]
mod cli_mesh;
#[cfg(all(feature = "cli", feature = "http", feature = "ring"))]
mod cli_ring;
#[cfg(feature = "cli")]
mod cli_sender;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod cli_serving;
#[cfg(feature = "cli")]
mod cli_status;
#[cfg(all(feature = "cli", feature = "stego"))]
mod cli_stego;
#[cfg(feature = "cli")]
mod cli_trace;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod cluster_page;
mod contract_stream;
mod disk_conformance;
#[cfg(all(feature = "cli", feature = "http"))]
mod docs_files;
#[cfg(all(feature = "cli", feature = "http"))]
mod docs_first_backups;
#[cfg(all(feature = "cli", feature = "http"))]
mod docs_from_mongodb;
#[cfg(all(feature = "cli", feature = "http"))]
mod docs_join;
#[cfg(all(feature = "cli", feature = "http"))]
mod docs_options;
#[cfg(all(feature = "cli", feature = "http"))]
mod docs_tables;
#[cfg(feature = "cli")]
mod election_mesh;
mod examples;
#[cfg(feature = "cli")]
mod faulty_links;
#[cfg(all(feature = "cli", feature = "http"))]
mod http_browser;
#[cfg(feature = "http")]
mod http_documents;
#[cfg(feature = "http")]
mod http_large;
#[cfg(feature = "http")]
mod http_load;
#[cfg(feature = "http")]
mod http_retries;
#[cfg(feature = "http")]
mod http_schemas;
mod layers;
#[cfg(feature = "documents")]
mod leases;
#[cfg(feature = "replicated_log")]
mod machine_versions;
mod machines;
mod member_table;
mod members;
#[cfg(feature = "cli")]
mod mesh_run;
#[cfg(feature = "cli")]
mod no_process_left;
mod node_api;
mod node_async;
mod node_bad_input;
#[cfg(feature = "documents")]
mod node_documents;
#[cfg(feature = "http")]
mod node_handles;
mod node_leader;
#[cfg(feature = "replicated_log")]
mod node_log;
mod node_log_disk;
mod node_members;
mod node_messages;
mod node_receipts;
mod node_replies;
mod node_requests;
#[cfg(feature = "ring")]
mod node_ring;
#[cfg(feature = "replicated_log")]
mod node_voters;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod pinning;
mod private_files;
#[cfg(feature = "cli")]
mod process;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod promises;
mod proofs;
mod proxy;
#[cfg(all(feature = "cli", feature = "http"))]
mod python_mongodb;
#[cfg(feature = "http")]
mod python_openapi;
#[cfg(feature = "documents")]
mod query_load;
mod requests;
mod resolver;
#[cfg(all(feature = "cli", feature = "ring"))]
mod ring;
#[cfg(all(feature = "http", feature = "ring"))]
mod ring_gateway;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod run_script;
#[cfg(feature = "cli")]
mod rust_net;
mod services;
#[cfg(all(feature = "cli", feature = "cloud"))]
mod sharing;
mod sim_driver;
mod sim_randomness;
mod sim_scenarios;
mod sim_wal;
mod skipped;
mod source_map;
#[cfg(all(feature = "cli", feature = "stego_service"))]
mod stego_service;
#[cfg(all(feature = "cli", feature = "cloud", feature = "tls"))]
mod tls;
mod topics;
mod transport;
mod typed_calls;
#[cfg(all(feature = "actors", feature = "documents"))]
mod values;
#[cfg(feature = "documents")]
mod venv;
mod wait;
