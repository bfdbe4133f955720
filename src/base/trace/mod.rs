//! Traces: what happened in a run, as a file that people and programs read.
//!
//! The simulator and the threaded runtime write the same record format. A trace can be checked, or drawn as a
//! space-time diagram, later and on another machine.
//!
//! **Format.** UTF-8, one JSON object per line. The first line is the header ([`TraceHeader`]), followed by the records
//! ([`TraceRecord`]). If the recording ended normally, the last line contains the number of records.
//! The last member of every line is `crc`: the CRC-32C of the file's lines up to that point.
//! The reader can therefore report the number of a changed, removed or moved line.
//!
//! ```text
//! {"nodewright_trace":1,"clock":"virtual","epoch_unix_ns":0,"about":"uniform 3","kinds":["uniform"],"crc":"..."}
//! {"at":0,"life":"n1a.1","what":"started","name":"alpha","voter":true,"crc":"..."}
//! {"at":71000,"life":"n1a.1","what":"broadcast","via":"uniform","body":"m1","crc":"..."}
//! {"at":90000,"life":"n2b.1","what":"delivered","id":"n1a.1/c0ffee/1.0","body":"m1","crc":"..."}
//! {"records":3,"crc":"..."}
//! ```
//!
//! | file | what |
//! |---|---|
//! | `record` | what can be recorded; messages as short texts |
//! | `file` | writes and reads the format above |
//! | `causes` | matches deliveries to broadcasts, and received frames to sent frames |
//! | `merge` | several nodes' traces as one |
//!
//! The simulator's own trace ([`crate::sim::SimTrace`]) holds typed events in
//! memory; [`crate::sim::recorded`] turns one into the other.

mod causes;
mod file;
mod merge;
mod record;

pub use causes::{match_arrivals, match_deliveries};
pub use file::{LINE_BYTES_MAX, RECORDS_MAX, Trace, TraceEnd, TraceError, TraceReader, Writer};
pub use merge::merge;
pub use record::{
    FrameId, TimeBase, TraceEndReason, TraceEvent, TraceHeader, TraceLane, TraceRecord, TraceTimestamps, text,
};
