//! Finds the end of each scan of a JPEG file by counting its blocks (ITU-T T.81, annexes A.2, F.2 and G.2).
//!
//! A scan has no length, and decoders do not say where they have stopped. This code computes no pixels.

use super::reader::{FileFault, Reader};

/// A progressive file costs 8 bytes for each block, and a step for each block in each scan.
const PROGRESSIVE_BLOCKS_MAX: usize = 1 << 24;
const SCANS_MAX: usize = 128;
/// A code of up to this length takes one look-up.
const SHORT_BITS: usize = 10;

/// The settings that segments make for the following scans.
#[derive(Default)]
pub(super) struct ScanSettings {
    /// Four tables for the first coefficient of a block (DC), and four for the other 63 (AC).
    tables: [[Option<HuffmanTable>; 4]; 2],
    /// The number of units between two restart markers, or 0.
    restart_interval: usize,
}

impl ScanSettings {
    pub(super) fn define_tables(&mut self, mut segment: Reader<'_>) -> Result<(), FileFault> {
        while let Ok(name) = segment.number(1) {
            let place = self.tables.get_mut(name >> 4).and_then(|class| class.get_mut(name & 15));
            let table = HuffmanTable::read(&mut segment).map_err(|_| FileFault::Malformed)?;
            *place.ok_or(FileFault::Malformed)? = Some(table);
        }
        Ok(())
    }

    pub(super) fn define_restart_interval(&mut self, mut segment: Reader<'_>) -> Result<(), FileFault> {
        self.restart_interval = segment.number(2).map_err(|_| FileFault::Malformed)?;
        Ok(())
    }

    pub(super) fn has_tables(&self) -> bool {
        self.tables.as_flattened().iter().any(Option::is_some)
    }
}

/// A picture, and how much of it the scans have brought so far.
pub(super) struct Frame {
    is_progressive: bool,
    /// The number of units in a scan of several channels.
    units: usize,
    channels: Vec<Channel>,
    scans: usize,
}

struct Channel {
    id: u8,
    blocks_per_unit: usize,
    /// The number of blocks in a scan of this channel alone.
    blocks: usize,
    has_dc: bool,
    /// The coefficients that have all their bits.
    finished: u64,
    /// The coefficients of each block that are not zero. They decide how a refining scan is read.
    nonzero: Vec<u64>,
}

/// How a scan stores the blocks of one channel.
#[derive(Clone, Copy)]
enum Coding<'a> {
    Sequential(&'a HuffmanTable, &'a HuffmanTable),
    FirstDc(&'a HuffmanTable),
    RefinedDc,
    FirstAc(&'a HuffmanTable, Band),
    RefinedAc(&'a HuffmanTable, Band),
}

/// The first and the last coefficient of a scan.
type Band = (u32, u32);

impl Frame {
    pub(super) fn read(header: &[u8], is_progressive: bool) -> Result<Self, FileFault> {
        let (size, channels) = header.split_first_chunk::<6>().ok_or(FileFault::Malformed)?;
        let [height, width] = [1, 3].map(|at| usize::from(u16::from_be_bytes([size[at], size[at + 1]])));
        let sampling: Vec<_> = channels
            .as_chunks::<3>()
            .0
            .iter()
            .map(|it| (it[0], usize::from(it[1] >> 4), usize::from(it[1] & 15)))
            .collect();
        let mut factors = sampling.iter().flat_map(|it| [it.1, it.2]).chain([sampling.len()]);
        if width == 0
            || height == 0
            || sampling.len() != usize::from(size[5])
            || factors.any(|it| !(1..=4).contains(&it))
        {
            return Err(FileFault::Malformed);
        }
        let (unit_width, unit_height) =
            sampling.iter().fold((8, 8), |(x, y): (usize, usize), it| (x.max(8 * it.1), y.max(8 * it.2)));
        let count =
            |across: usize, down: usize| (width * across).div_ceil(unit_width) * (height * down).div_ceil(unit_height);
        let channel = |(id, across, down): (u8, usize, usize)| Channel {
            id,
            blocks_per_unit: across * down,
            blocks: count(across, down),
            has_dc: false,
            finished: 0,
            nonzero: Vec::new(),
        };
        let channels: Vec<_> = sampling.into_iter().map(channel).collect();
        if is_progressive && channels.iter().map(|it| it.blocks).sum::<usize>() > PROGRESSIVE_BLOCKS_MAX {
            return Err(FileFault::RareJpeg("is too large for a progressive file"));
        }
        Ok(Frame { is_progressive, units: count(1, 1), channels, scans: 0 })
    }

    /// Returns whether no scan can follow.
    pub(super) fn is_finished(&self) -> bool {
        self.channels.iter().all(|channel| channel.finished == u64::MAX)
    }

    /// Returns whether each block has a colour. A progressive file may leave out the finer details.
    pub(super) fn has_all_blocks(&self) -> bool {
        self.channels.iter().all(|channel| channel.has_dc)
    }

    /// Returns how many bytes at the start of `data` belong to the scan with this header.
    pub(super) fn scan(&mut self, header: &[u8], data: &[u8], settings: &ScanSettings) -> Result<usize, FileFault> {
        self.scans += 1;
        if self.scans > SCANS_MAX {
            return Err(FileFault::RareJpeg("has too many scans"));
        }
        let codings = self.begin_scan(header, settings).ok_or(FileFault::Malformed)?;
        let blocks = |&(at, coding): &(usize, _)| std::iter::repeat_n(coding, self.channels[at].blocks_per_unit);
        let (units, unit): (usize, Vec<Coding<'_>>) = match codings[..] {
            [(at, coding)] => (self.channels[at].blocks, vec![coding]),
            _ => (self.units, codings.iter().flat_map(blocks).collect()),
        };
        let nonzero = &mut self.channels[codings[0].0].nonzero;
        let interval = if settings.restart_interval == 0 { units } else { settings.restart_interval };
        let mut used = 0;
        for (restarts, first) in (0..units).step_by(interval).enumerate() {
            if restarts > 0 {
                used += behind_restart(&data[used..], restarts - 1)?;
            }
            let mut blocks = BlockReader { codes: CodeReader::new(&data[used..]), empty_blocks: 0 };
            #[allow(clippy::needless_range_loop, reason = "only a scan of AC coefficients has `nonzero`")]
            for at in first..units.min(first + interval) {
                for coding in &unit {
                    let read = match *coding {
                        Coding::Sequential(dc, ac) => blocks.sequential(dc, ac),
                        Coding::FirstDc(table) => blocks.first_dc(table),
                        Coding::RefinedDc => blocks.codes.take(1).map(drop),
                        Coding::FirstAc(table, band) => blocks.first_ac(table, band, &mut nonzero[at]),
                        Coding::RefinedAc(table, band) => blocks.refined_ac(table, band, &mut nonzero[at]),
                    };
                    read.ok_or_else(|| blocks.codes.fault())?;
                }
            }
            used += blocks.codes.used_bytes();
        }
        Ok(used)
    }

    /// Records what a scan brings. Returns the index and the coding of each of its channels: at least one.
    fn begin_scan<'a>(&mut self, header: &[u8], settings: &'a ScanSettings) -> Option<Vec<(usize, Coding<'a>)>> {
        let &[count @ 1..=4, ref selected @ .., first, last, bits] = header else { return None };
        // Some phones write zeros into the fields that a sequential scan does not need.
        let (band, bits): (Band, u8) =
            if self.is_progressive { ((first.into(), last.into()), bits) } else { ((0, 63), 0) };
        if selected.len() != 2 * usize::from(count) || band.0 > band.1 || band.1 > 63 {
            return None;
        }
        let mut codings: Vec<(usize, Coding<'a>)> = Vec::new();
        for pair in selected.as_chunks::<2>().0 {
            // Some programs give all channels the same id.
            let is_meant = |at: &usize| self.channels[*at].id == pair[0] && codings.iter().all(|it| it.0 != *at);
            let at = (0..self.channels.len()).find(is_meant)?;
            let table = |class: usize, id: u8| settings.tables[class].get(usize::from(id))?.as_ref();
            let (dc, ac, channel) = (table(0, pair[1] >> 4), table(1, pair[1] & 15), &mut self.channels[at]);
            let coding = match (band, bits >> 4) {
                _ if !self.is_progressive => Coding::Sequential(dc?, ac?),
                ((0, 0), 0) => Coding::FirstDc(dc?),
                // Refuse other scans before the first DC scan. `nonzero` is then allocated only for blocks that the
                // file really contains.
                _ if !channel.has_dc => return None,
                ((0, 0), _) => Coding::RefinedDc,
                _ if band.0 == 0 || count > 1 => return None,
                (_, 0) => Coding::FirstAc(ac?, band),
                _ => Coding::RefinedAc(ac?, band),
            };
            if band.0 > 0 && channel.nonzero.is_empty() {
                channel.nonzero = vec![0; channel.blocks];
            }
            channel.has_dc = true;
            channel.finished |= if bits & 15 == 0 { coefficients(band) } else { 0 };
            codings.push((at, coding));
        }
        Some(codings)
    }
}

fn coefficients((first, last): Band) -> u64 {
    (u64::MAX << first) & (u64::MAX >> (63 - last))
}

/// Returns the position behind the next marker, which must be the restart with this number.
fn behind_restart(data: &[u8], number: usize) -> Result<usize, FileFault> {
    let at = data.windows(2).position(|pair| matches!(pair, [0xff, 1..=0xfe])).ok_or(FileFault::EndsEarly)?;
    if usize::from(data[at + 1]) == 0xd0 + number % 8 { Ok(at + 2) } else { Err(FileFault::BadPixels) }
}

/// Reads the blocks between two restarts. Each method passes one block, or returns `None`.
struct BlockReader<'a> {
    codes: CodeReader<'a>,
    /// The number of coming blocks that have no new coefficient in this scan.
    empty_blocks: u32,
}

impl BlockReader<'_> {
    #[inline(always)]
    fn first_dc(&mut self, table: &HuffmanTable) -> Option<()> {
        let (0, bits) = self.codes.symbol(table)? else { return None };
        self.codes.take(bits).map(drop)
    }

    fn sequential(&mut self, dc: &HuffmanTable, ac: &HuffmanTable) -> Option<()> {
        self.first_dc(dc)?;
        let mut at = 1;
        while at < 64 {
            let (zeros, bits) = self.codes.symbol(ac)?;
            if bits == 0 && zeros < 15 {
                break;
            }
            at += zeros + 1;
            if at > 64 && bits > 0 {
                return None;
            }
            self.codes.take(bits)?;
        }
        Some(())
    }

    fn first_ac(&mut self, table: &HuffmanTable, (mut at, last): Band, nonzero: &mut u64) -> Option<()> {
        while self.empty_blocks == 0 && at <= last {
            match self.codes.symbol(table)? {
                (15, 0) => at += 16,
                (run, 0) => self.empty_blocks = (1 << run) + self.codes.take(run)?,
                (zeros, _) if at + zeros > last => return None,
                (zeros, bits) => {
                    self.codes.take(bits)?;
                    *nonzero |= 1 << (at + zeros);
                    at += zeros + 1;
                }
            }
        }
        self.empty_blocks = self.empty_blocks.saturating_sub(1);
        Some(())
    }

    fn refined_ac(&mut self, table: &HuffmanTable, band: Band, nonzero: &mut u64) -> Option<()> {
        let mut ahead = coefficients(band);
        while self.empty_blocks == 0 && ahead != 0 {
            match self.codes.symbol(table)? {
                (run @ ..15, 0) => self.empty_blocks = (1 << run) + self.codes.take(run)?,
                (zeros, sign_bits @ ..=1) => {
                    // The run counts only the coefficients that are still zero.
                    let free = (0..zeros).fold(ahead & !*nonzero, |free, _| free & free.wrapping_sub(1));
                    let (passed, reached) = (free ^ free.wrapping_sub(1), free.isolate_lowest_one());
                    self.codes.take(sign_bits)?;
                    self.corrections(*nonzero & ahead & passed)?;
                    if sign_bits == 1 {
                        *nonzero |= (reached != 0).then_some(reached)?;
                    }
                    ahead &= !passed;
                }
                _ => return None,
            }
        }
        self.empty_blocks = self.empty_blocks.saturating_sub(1);
        self.corrections(*nonzero & ahead)
    }

    /// Passes one bit for each of these coefficients.
    fn corrections(&mut self, coefficients: u64) -> Option<()> {
        let bits = coefficients.count_ones();
        self.codes.take(bits / 2)?;
        self.codes.take(bits.div_ceil(2)).map(drop)
    }
}

struct HuffmanTable {
    /// The length and the symbol of the code at the start of these bits. The length 0 stands for a longer code.
    short: Box<[(u8, u8); 1 << SHORT_BITS]>,
    /// For each length from 1 to 16: the first code, and the symbols.
    by_length: Vec<(usize, Vec<u8>)>,
}

impl HuffmanTable {
    fn read(segment: &mut Reader<'_>) -> Result<Self, FileFault> {
        let (mut short, mut by_length, mut first) = (Box::new([(0, 0); 1 << SHORT_BITS]), Vec::new(), 0);
        for (length, count) in (1..=16_usize).zip(segment.array::<16>()?) {
            let symbols = segment.take(count.into())?;
            if first + symbols.len() > 1 << length {
                return Err(FileFault::Malformed);
            }
            if let Some(spare) = SHORT_BITS.checked_sub(length) {
                for (code, symbol) in (first..).zip(symbols) {
                    short[code << spare..(code + 1) << spare].fill((length as u8, *symbol));
                }
            }
            by_length.push((first, symbols.to_vec()));
            first = 2 * (first + symbols.len());
        }
        Ok(HuffmanTable { short, by_length })
    }

    #[cold]
    fn long_code(&self, bits: u64) -> Option<(u8, u8)> {
        (SHORT_BITS + 1..=16).find_map(|length| {
            let (first, symbols) = &self.by_length[length - 1];
            Some((length as u8, *symbols.get(((bits >> (64 - length)) as usize).checked_sub(*first)?)?))
        })
    }
}

/// Reads the bits and the Huffman codes before the next marker (annexes C and F.2.2). When they run out, a method
/// returns `None`, where a decoder would invent further bits.
struct CodeReader<'a> {
    data: &'a [u8],
    /// The first byte that is not in the buffer.
    at: usize,
    /// The highest `count` bits are unread.
    buffer: u64,
    count: u32,
}

impl<'a> CodeReader<'a> {
    fn new(data: &'a [u8]) -> Self {
        CodeReader { data, at: 0, buffer: 0, count: 0 }
    }

    /// Returns the two halves of a symbol: a run of zeros, and the number of bits of the value behind the run.
    #[inline(always)]
    fn symbol(&mut self, table: &HuffmanTable) -> Option<(u32, u32)> {
        if self.count < 32 {
            self.fill();
        }
        let (length, symbol) = match table.short[(self.buffer >> (64 - SHORT_BITS)) as usize] {
            (0, _) => table.long_code(self.buffer)?,
            found => found,
        };
        self.take(length as u32)?;
        Some((symbol as u32 >> 4, symbol as u32 & 15))
    }

    #[inline(always)]
    fn take(&mut self, bits: u32) -> Option<u32> {
        debug_assert!(bits <= 32, "a value fits its type");
        if self.count < bits {
            self.fill();
        }
        self.count = self.count.checked_sub(bits)?;
        let value = self.buffer >> 32 >> (32 - bits);
        self.buffer <<= bits;
        Some(value as u32)
    }

    #[inline(always)]
    fn fill(&mut self) {
        while self.count <= 56 && self.at < self.data.len() {
            let byte = self.data[self.at];
            if byte == 0xff {
                // `ff 00` stands for `ff`. Each other pair is a marker.
                if self.data.get(self.at + 1) != Some(&0) {
                    return;
                }
                self.at += 1;
            }
            self.buffer |= (byte as u64) << (56 - self.count);
            (self.at, self.count) = (self.at + 1, self.count + 8);
        }
    }

    /// Returns the number of bytes from which a bit was taken.
    fn used_bytes(&self) -> usize {
        (0..self.count / 8).fold(self.at, |at, _| at - if self.data[..at].ends_with(&[0xff, 0]) { 2 } else { 1 })
    }

    /// Returns the reason why a block could not be read.
    fn fault(&self) -> FileFault {
        if self.at + 1 >= self.data.len() { FileFault::EndsEarly } else { FileFault::BadPixels }
    }
}
