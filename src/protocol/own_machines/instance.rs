//! Runs a user's code, with its types erased and its panics caught.

use super::digest::Digest;
use super::entry::FIRST_LEVEL;
use super::machine::{Applied, StateMachine, Versions, read_version, write_version};
use crate::base::encoding::{
    Encoding, Layout, ValueHash, encode_again, from_described, from_unsealed, from_whole, to_described,
};
use crate::component::{Typed, panic_text};
use crate::protocol::replicated_log::LEVEL_MAX;
use bytes::{Buf, Bytes};
use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::TypeId;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// Snapshots up to this size are read back and compared with the state. That needs the memory of a second state, so a
/// larger snapshot is read back only if the state holds `Some(None)` or `Some(())`.
const TRIAL_BYTES_MAX: u64 = 64 << 20;
const PIECE_BYTES: usize = 1 << 20;

/// The machines of a node, by name.
pub type MachineTypes = BTreeMap<&'static str, MachineType>;

type Restore = Arc<dyn Fn(&mut dyn Read) -> io::Result<Box<dyn Instance>> + Send + Sync>;

/// Creates the states of one user's machine.
#[derive(Clone)]
pub struct MachineType {
    id: TypeId,
    initial: Arc<dyn Fn() -> Box<dyn Instance> + Send + Sync>,
    version: u16,
    restore: Restore,
    needs_room: fn(&[u8]) -> Result<bool, String>,
}

impl MachineType {
    /// Describes the machine whose first state `initial` returns.
    pub fn new<M: StateMachine>(initial: impl Fn() -> M + Send + Sync + 'static, versions: Versions<M>) -> Self {
        MachineType {
            id: TypeId::of::<M>(),
            initial: Arc::new(move || Box::new(initial())),
            version: versions.present(),
            restore: Arc::new(move |snapshot| Ok(Box::new(versions.restore(snapshot)?))),
            needs_room: |command| Ok(M::needs_room(&from_whole(command)?)),
        }
    }

    pub(super) fn is<M: StateMachine>(&self) -> bool {
        self.id == TypeId::of::<M>()
    }

    pub(super) fn needs_room(&self, command: &[u8]) -> bool {
        guarded("needs_room", || (self.needs_room)(command)).unwrap_or(true)
    }

    /// Returns the state of `snapshot`, or the first state.
    pub(super) fn state(&self, snapshot: Option<&Encoded>) -> Result<Box<dyn Instance>, String> {
        let Some(snapshot) = snapshot else { return guarded("its first state", || Ok((self.initial)())) };
        let mut reader = PieceReader(snapshot.0.iter().cloned().collect());
        guarded("restore", || (self.restore)(&mut reader).map_err(|why| format!("cannot read its snapshot: {why}")))
    }

    /// Returns whether `snapshot` needs a migration.
    pub(super) fn migrates(&self, snapshot: &Encoded) -> bool {
        let reader = || PieceReader(snapshot.0.iter().cloned().collect());
        self.version > 0 && read_version(&mut reader()).is_ok_and(|(version, _)| version < self.version)
    }

    /// Returns the encoded first state; nothing if that fails, or needs more than `bytes_max`.
    pub(super) fn initial_bytes(&self, bytes_max: u64) -> Vec<u8> {
        let encoded = self.state(None).and_then(|state| self.encode(state.as_ref(), LEVEL_MAX)).ok();
        encoded.filter(|(bytes, _)| bytes.len() <= bytes_max).map_or_else(Vec::new, |(bytes, _)| bytes.0.concat())
    }

    /// Encodes a state. The commands are dropped later in favour of this snapshot, so it must give the same state.
    pub(super) fn encode(&self, state: &dyn Instance, level: u8) -> Result<(Encoded, Digest), String> {
        let mut writer = PieceWriter::default();
        let mut digest = guarded("snapshot", || {
            let written = write_version(self.version, &mut writer).and_then(|()| state.write(&mut writer));
            written.map_err(|why| format!("cannot write its snapshot: {why}"))?;
            state.digest()
        })?;
        writer.cut();
        // The digest treats all empty values as equal, so that it survives new fields. So compare an exact hash too.
        let hash =
            |state: &dyn Instance| guarded("snapshot", || (level > FIRST_LEVEL).then(|| state.hash()).transpose());
        let own = hash(state)?;
        if writer.done.len() <= TRIAL_BYTES_MAX || own.is_some_and(|own| own.wrapped_nulls() > 0) {
            let copy = self.state(Some(&writer.done))?;
            if guarded("snapshot", || copy.digest())?.content != digest.content
                || hash(copy.as_ref())?.map(ValueHash::get) != own.map(ValueHash::get)
            {
                let causes = "as `Some(None)`, `Some(())` and some `untagged` variants do, or a hash map that your own \
                              code writes as a list or a text: sort it there";
                return Err(format!("its snapshot gives another state when it is read back, {causes}"));
            }
        }
        digest.layout = guarded("snapshot", || state.layout(self.version))?;
        Ok((writer.done, digest.in_version(self.version)))
    }
}

/// The live state of a user's machine.
pub(super) trait Instance: Typed + Send {
    /// Applies a command. The inner error means that the command is applied, but its output cannot be encoded so that
    /// it reaches the caller unchanged.
    fn run(&mut self, at: Applied, command: &[u8]) -> Result<Result<Vec<u8>, String>, String>;
    fn write(&self, out: &mut dyn io::Write) -> io::Result<()>;
    fn digest(&self) -> Result<Digest, String>;
    fn hash(&self) -> Result<ValueHash, String>;
    fn layout(&self, version: u16) -> Result<Layout, String>;
}

impl<M: StateMachine> Instance for M {
    fn run(&mut self, at: Applied, command: &[u8]) -> Result<Result<Vec<u8>, String>, String> {
        guarded("apply", || {
            let undecodable = |why| format!("cannot decode the command: {why}");
            if at.level == FIRST_LEVEL {
                return Ok(to_described(&self.apply(at, from_level_2(command).map_err(undecodable)?)));
            }
            let output = self.apply(at, from_whole(command).map_err(undecodable)?);
            Ok(guarded("its serde code", || Encoding::SelfDescribing.encode(&output).map_err(|why| why.to_string())))
        })
    }

    fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        self.snapshot(out)
    }

    fn digest(&self) -> Result<Digest, String> {
        Digest::of(self)
    }

    fn hash(&self) -> Result<ValueHash, String> {
        ValueHash::of(self)
    }

    fn layout(&self, version: u16) -> Result<Layout, String> {
        Layout::of(self, version)
    }
}

/// Runs a user's code. A panic becomes an error that names `what`.
pub(crate) fn guarded<T>(what: &str, run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| Err(format!("{what} panicked: {}", panic_text(&*panic))))
}

/// A snapshot in pieces, which the snapshots of the log share.
#[derive(Clone, Default)]
pub(super) struct Encoded(pub(super) Vec<Bytes>);

impl Encoded {
    pub(super) fn len(&self) -> u64 {
        self.0.iter().map(|piece| piece.len() as u64).sum()
    }
}

#[derive(Default)]
struct PieceWriter {
    done: Encoded,
    open: Vec<u8>,
}

impl PieceWriter {
    fn cut(&mut self) {
        self.done.0.push(Bytes::copy_from_slice(&self.open));
        self.open.clear();
    }
}

impl io::Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.open.len() == PIECE_BYTES {
            self.cut();
        }
        let taken = bytes.len().min(PIECE_BYTES - self.open.len());
        self.open.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct PieceReader(std::collections::VecDeque<Bytes>);

impl Read for PieceReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_front_if(|piece| piece.is_empty()).is_some() {}
        self.0.front_mut().map_or(Ok(0), |piece| piece.reader().read(into))
    }
}

/// Decodes a command of cluster level 2, unless it has a non-empty field that `T` does not read. Replicas have applied
/// what this function accepts, so it must never get stricter.
fn from_level_2<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let value: T = from_described(bytes)?;
    let again = encode_again(&value, bytes)?;
    // Skip the costly comparison if nothing was dropped. A hash map changes the order of the bytes, but not their sum.
    let sum = |bytes: &[u8]| (bytes.len(), bytes.iter().map(|byte| u64::from(*byte)).sum::<u64>());
    if sum(&again) != sum(bytes) && dropped(&from_described(bytes)?, &from_described(&again)?).is_some() {
        // The field may have an alias.
        return from_unsealed(bytes);
    }
    Ok(value)
}

/// Returns the name of a field with content that `sent` has and `kept` lacks.
fn dropped(sent: &Value, kept: &Value) -> Option<String> {
    let (mut sent_names, mut kept_names) = (Names::new(), Names::new());
    collect(sent, false, &mut sent_names);
    collect(kept, true, &mut kept_names);
    sent_names
        .into_iter()
        .find(|(name, count)| kept_names.get(name).is_none_or(|kept| kept < count))
        .map(|it| it.0.into())
}

/// How often each text is a key. Counting needs no pairing of the elements of unordered collections.
type Names<'a> = std::collections::BTreeMap<&'a str, u64>;

fn collect<'a>(value: &'a Value, with_empty: bool, names: &mut Names<'a>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, with_empty, names)),
        Value::Tag(_, inner) => collect(inner, with_empty, names),
        Value::Map(entries) => {
            for (key, value) in entries {
                if let Some(name) = key.as_text().filter(|_| with_empty || !is_empty(value)) {
                    *names.entry(name).or_default() += 1;
                }
                collect(key, with_empty, names);
                collect(value, with_empty, names);
            }
        }
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Integer(number) => i128::from(*number) == 0,
        Value::Float(number) => *number == 0.0,
        Value::Text(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        _ => false,
    }
}
