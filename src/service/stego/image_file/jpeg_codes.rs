//! The bits and the Huffman codes in the compressed data of a JPEG file (ITU-T T.81, annexes C and F.2.2).

use super::reader::{FileFault, Reader};

/// A code of up to this length takes one look-up.
const SHORT_BITS: usize = 10;

pub(super) struct HuffmanTable {
    /// The length and the symbol of the code at the start of these bits. The length 0 stands for a longer code.
    short: Box<[(u8, u8); 1 << SHORT_BITS]>,
    /// For each length from 1 to 16: the first code, and the symbols.
    by_length: Vec<(usize, Vec<u8>)>,
}

impl HuffmanTable {
    pub(super) fn read(segment: &mut Reader<'_>) -> Result<Self, FileFault> {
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

/// Reads the bits in front of the next marker. Decoders invent further bits; here, a method then returns `None`.
pub(super) struct CodeReader<'a> {
    data: &'a [u8],
    /// The first byte that is not in the buffer.
    at: usize,
    /// The highest `count` bits are unread.
    buffer: u64,
    count: u32,
}

impl<'a> CodeReader<'a> {
    pub(super) fn new(data: &'a [u8]) -> Self {
        CodeReader { data, at: 0, buffer: 0, count: 0 }
    }

    /// Returns the two halves of a symbol: a run of zeros, and the number of bits of the value behind the run.
    #[inline(always)]
    pub(super) fn symbol(&mut self, table: &HuffmanTable) -> Option<(u32, u32)> {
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
    pub(super) fn take(&mut self, bits: u32) -> Option<u32> {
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
    pub(super) fn used_bytes(&self) -> usize {
        (0..self.count / 8).fold(self.at, |at, _| at - if self.data[..at].ends_with(&[0xff, 0]) { 2 } else { 1 })
    }

    /// Returns the reason why a block could not be read.
    pub(super) fn fault(&self) -> FileFault {
        if self.at + 1 >= self.data.len() { FileFault::EndsEarly } else { FileFault::BadPixels }
    }
}
