//! Runs a user's code, with its types erased and its panics caught.

use super::digest::Digest;
use super::entry::FIRST_LEVEL;
use super::fields::from_level_2;
use super::machine::{Applied, StateMachine};
use super::versions::{Versions, read_version, write_version};
use crate::base::encoding::{Encoding, Layout, ValueHash, from_whole, to_described};
use crate::component::{Typed, panic_text};
use crate::protocol::replicated_log::LEVEL_MAX;
use bytes::{Buf, Bytes};
use std::any::TypeId;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// A larger snapshot is read back only on suspicion, because that needs the memory of a second state.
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
        // The digest takes all empty values for one, so that it survives new fields.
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
    /// Applies a command. The inner error means that the command is done, but its output would not arrive.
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
