//! The bytes of entries and snapshots at each level, beginning with a log of a cloud that c7e58cf has written.
//!
//! That log has data of services, which the log must not import. So `service::released` has the tests, and passes in the
//! services' state machines as `cloud`.

use super::super::record::{self, WalRecord};
use super::super::snapshot::StateReader;
use super::super::wire::EntryKind;
use super::super::{read_identity, snapshot};
use super::*;
use crate::protocol::replicated_map::{self, Transaction};

const ARCHIVE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/folders/c7e58cf-cloud-3-killed-snapshot.tar.xz");
const ADVICE: &str =
    "the bytes of a level never change: change the program back, and use a new level for the new bytes";

/// Returns the number and the content of the newest file whose path in the log begins with `prefix`.
fn newest(prefix: &str) -> (u64, Bytes) {
    let tar = |arguments: &[&str]| std::process::Command::new("tar").args(arguments).output().expect("tar").stdout;
    let (names, prefix) = (String::from_utf8(tar(&["-tf", ARCHIVE])).unwrap(), format!("./n1/replicated_log/{prefix}"));
    let name = names.lines().filter(|name| name.starts_with(&prefix)).max().expect("tar and xz are installed");
    let number = u64::from_str_radix(&name[name.len() - 16..], 16).unwrap_or(0);
    (number, tar(&["-xOf", ARCHIVE, name]).into())
}

fn released(cloud: &Config) -> (ReplicatedState, SnapshotMeta, Bytes) {
    let (_, file) = newest("snapshot/0");
    let (meta, bytes) = snapshot::decode(&file).expect(ADVICE);
    (ReplicatedState::restored(&meta, bytes.into(), &Limits::new(), cloud).expect(ADVICE), meta, file)
}

pub(crate) fn a_snapshot_of_level_1_has_the_bytes_of_the_release(cloud: &Config) {
    let (state, meta, file) = released(cloud);
    assert!(snapshot::encode(&meta, state.snapshot().0()) == file, "{ADVICE}");
}

pub(crate) fn each_machine_reads_the_snapshot_of_the_release_in_parts_of_any_size(cloud: &Config) {
    let (whole, meta, file) = released(cloud);
    let mut content = Vec::new();
    put_item(&mut content, |out| put_head(out, &meta));
    content.extend(whole.snapshot().0().into_vec());
    let config = Config { snapshot_bytes: 0, ..cloud.clone() };
    for part_bytes in [7, 1000, content.len()] {
        let mut reader = StateReader::new(&config);
        content.chunks(part_bytes).for_each(|part| reader.push(part));
        let (_, read) = reader.finish().unwrap();
        assert_eq!(read.readers.len(), 3);
        let state = ReplicatedState::restored(&meta, read, &Limits::new(), &config).unwrap();
        assert!(state.hash() == whole.hash() && snapshot::encode(&meta, state.snapshot().0()) == file);
    }
}

pub(crate) fn entries_of_level_1_have_the_bytes_of_the_release(cloud: &Config) {
    let ((_, replica), (segment, file)) = (read_identity(&newest("IDENTITY").1).expect(ADVICE), newest("log/0"));
    let (mut written, mut channels) = (Vec::new(), BTreeSet::new());
    while let Some((record, _)) = record::take(&file, written.len(), replica, segment) {
        record::put(&mut written, replica, segment, &record);
        if let WalRecord::Entry(entry) = record
            && entry.kind == EntryKind::Normal
            && let Some((head, body)) = EntryHeader::decode(&entry.payload)
        {
            assert!(head.encode(1, &body) == entry.payload, "entry {}: {ADVICE}", entry.index);
            channels.insert(head.channel);
        }
    }
    assert!(file.starts_with(&written), "{ADVICE}");
    assert!(cloud.machines.keys().all(|channel| channels.contains(channel)));
}

pub(crate) fn level_2_keeps_its_entries_its_snapshot_and_its_hash(cloud: &Config) {
    let (mut state, ..) = released(cloud);
    let rules = Rules::new(2, [("documents.bytes_max".into(), 1 << 30)].into());
    let raise = RuleChange::RaiseLevel { rules, confirmed: state.members.keys().copied().collect() }.encode();
    let put = postcard::to_vec(&Transaction::default().put("k", "v")).unwrap();
    let mut entry = Bytes::new();
    for (number, channel, body) in [(1, RULES, &raise[..]), (2, replicated_map::CHANNEL, &put)] {
        let (origin, key) = (Incarnation::new(NodeId(9), 1), Some(RequestKey::new(number.into(), body)).into());
        entry = EntryHeader { origin, number, key, channel, messages: 0 }.encode(state.rules().level, body).into();
        state.apply(LogId { index: state.applied + 1, term: 9 }, &entry).unwrap();
    }
    let (entry, snapshot) =
        (entry.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), state.snapshot().0().into_vec());
    let today = format!("entry {entry}, snapshot {:08x}, hash {:016x}", crc32c::crc32c(&snapshot), state.hash());
    let pinned = "entry 80000209010202028f85bcf5add2e6f2d601dbe29d830400000100016b0176, snapshot cf7a5b98, \
        hash 4e78808e6b5ea605";
    assert_eq!(today, pinned, "{ADVICE}");
}
