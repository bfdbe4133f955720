//! Tests of the component in small clusters: fixed schedules of messages and crashes, and random ones.

mod chaos;
mod cluster;
mod schedules;
