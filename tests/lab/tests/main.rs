//! Tests that need the laboratory. The root package runs them: `cargo test --test lab -- FILTER`.
#![allow(clippy::print_stdout, reason = "tests print how many seeds and states they have checked")]

mod bench;
mod browser;
mod cli_sim;
mod diagram;
mod fuzzing;
mod hunt;
mod models;
mod mutants;
mod recorded;
mod ring_world;
mod sharing_directory;
mod sim_bank;
mod sim_delivery;
mod sim_detector;
mod sim_documents;
mod sim_election;
mod sim_exclusions;
mod sim_levels;
mod sim_locks;
mod sim_log;
mod sim_map;
mod sim_overview;
mod sim_ring;
mod sim_ring_holder;
mod sim_ring_planted;
mod sim_ring_rebalance;
mod sim_schedules;
mod sim_sharing;
mod sim_snapshots;
mod sim_steering;
mod sim_stego;
mod sim_total_order;
mod sim_voters;
mod soak;
mod stego_schedules;
