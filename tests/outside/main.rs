//! Compiles actors and topics as modules of another crate.
#![allow(dead_code, unused_imports, unexpected_cfgs, reason = "the modules are only compiled, without their mutants")]

macro_rules! planted {
    ($($unused:tt)*) => {
        false
    };
}

macro_rules! invariant {
    ($($unused:tt)*) => {};
}

#[path = "../../src/service/actor/mod.rs"]
mod actor;
#[path = "../../src/service/topic/mod.rs"]
mod topic;

fn main() {}
