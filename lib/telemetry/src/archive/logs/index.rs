//! A block's index: a Bloom filter of short substrings, with which a search skips most blocks. Pure.
//!
//! It holds every 3 bytes, and every 4 bytes without a digit. Request IDs would fill those tables in every block, so it
//! also holds a sample of the runs of 8 letters and digits. ASCII case is ignored. Which substrings count depends only on
//! their own bytes, so a pattern's literal text yields a subset of what a matching line yields.

use regex_syntax::hir::{Class, Hir, HirKind};

/// The size at which a filter is built, in bits. It is then halved as long as it stays selective.
const BUILD_BITS: usize = 1 << 19;
const SMALLEST_BYTES: usize = 32;
/// The share of set bits, in percent, up to which a filter is halved, and beyond which it is useless.
const FILL_PERCENT: (usize, usize) = (55, 85);
/// One of this many runs of 8 is indexed.
const SAMPLING: u64 = 5;
/// Follows the filter of displayed text. Older releases indexed raw bytes, and do not use an index of odd length.
const DISPLAYED: u8 = 1;

fn mix(gram: u64) -> u64 {
    let product = gram.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product ^ (product >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

/// Calls `each` with the hash of every indexed substring.
#[inline]
fn hashes(text: &[u8], mut each: impl FnMut(u64)) {
    let (mut window, mut without_digit, mut word) = (0_u64, 0_usize, 0_usize);
    for (position, byte) in text.iter().enumerate() {
        window = (window << 8) | u64::from(byte.to_ascii_lowercase());
        without_digit = (without_digit + 1) * usize::from(!byte.is_ascii_digit());
        word = (word + 1) * usize::from(byte.is_ascii_alphanumeric() | (*byte == b'-'));
        // Without a branch: repeating the hash of 3 bytes changes nothing.
        if position >= 2 {
            each(mix(window & 0xff_ffff));
            each(mix(window & if without_digit >= 4 { 0xffff_ffff } else { 0xff_ffff }));
        }
        if word >= 8 && (mix(window) >> 8).is_multiple_of(SAMPLING) {
            each(mix(!window));
        }
    }
}

/// The two bits of a hash in a filter of `bits`, a power of two.
fn positions(hash: u64, bits: usize) -> [usize; 2] {
    [(hash >> 44) as usize & (bits - 1), (hash >> 24) as usize & (bits - 1)]
}

/// The index of displayed `text`. An empty one may contain anything.
pub(super) fn build(text: &[u8]) -> Vec<u8> {
    let mut filter = vec![0_u8; BUILD_BITS / 8];
    hashes(text, |hash| {
        let [first, second] = positions(hash, BUILD_BITS);
        filter[first / 8] |= 1 << (first % 8);
        filter[second / 8] |= 1 << (second % 8);
    });
    let fill =
        |filter: &[u8]| filter.iter().map(|byte| byte.count_ones() as usize).sum::<usize>() * 100 / 8 / filter.len();
    while filter.len() > SMALLEST_BYTES {
        let (low, high) = filter.split_at(filter.len() / 2);
        let halved: Vec<u8> = low.iter().zip(high).map(|(low, high)| low | high).collect();
        if fill(&halved) > FILL_PERCENT.0 {
            break;
        }
        filter = halved;
    }
    if fill(&filter) > FILL_PERCENT.1 { Vec::new() } else { [&filter[..], &[DISPLAYED]].concat() }
}

/// Tests indexes for a pattern.
pub(super) struct Probe {
    displayed: Required,
    /// Raw bytes may have colour codes between the words.
    raw: Required,
}

impl Probe {
    pub fn new(pattern: &Hir) -> Self {
        let parts = std::slice::from_ref(pattern);
        let ends_word = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'-';
        Self { displayed: Required::of_sequence(parts, |_| false), raw: Required::of_sequence(parts, ends_word) }
    }

    /// Whether the block of `index` may have a match.
    pub fn may_be_in(&self, index: &[u8]) -> bool {
        match index.split_last() {
            Some((&DISPLAYED, filter)) if filter.len().is_power_of_two() => self.displayed.may_be_in(filter),
            _ => self.raw.may_be_in(index),
        }
    }
}

/// What a line must contain to match a pattern.
#[derive(Debug)]
enum Required {
    Hash(u64),
    All(Vec<Required>),
    Any(Vec<Required>),
}

impl Required {
    fn of_sequence(parts: &[Hir], is_break: fn(&u8) -> bool) -> Self {
        let (mut all, mut text) = (Vec::new(), Vec::new());
        let flush = |text: &mut Vec<u8>, all: &mut Vec<Self>| {
            std::mem::take(text).split(is_break).for_each(|run| hashes(run, |hash| all.push(Self::Hash(hash))));
        };
        let one = |hir: &Hir| Self::of_sequence(std::slice::from_ref(hir), is_break);
        for part in parts {
            match part.kind() {
                HirKind::Empty | HirKind::Look(_) => continue,
                HirKind::Literal(literal) => {
                    text.extend_from_slice(&literal.0);
                    continue;
                }
                HirKind::Class(class) => {
                    if let Some(letter) = either_case(class) {
                        text.push(letter);
                        continue;
                    }
                }
                HirKind::Repetition(repetition) if repetition.min == 0 => {}
                HirKind::Repetition(repetition) => all.push(one(&repetition.sub)),
                HirKind::Capture(capture) => all.push(one(&capture.sub)),
                HirKind::Concat(parts) => all.push(Self::of_sequence(parts, is_break)),
                HirKind::Alternation(choices) => all.push(Self::Any(choices.iter().map(one).collect())),
            }
            flush(&mut text, &mut all);
        }
        flush(&mut text, &mut all);
        Self::All(all)
    }

    /// Whether the text of `filter` may have a match.
    fn may_be_in(&self, filter: &[u8]) -> bool {
        match self {
            Self::Hash(_) if !filter.len().is_power_of_two() => true,
            Self::Hash(hash) => {
                positions(*hash, filter.len() * 8).iter().all(|bit| filter[bit / 8] & (1 << (bit % 8)) != 0)
            }
            Self::All(all) => all.iter().all(|one| one.may_be_in(filter)),
            Self::Any(any) => any.iter().any(|one| one.may_be_in(filter)),
        }
    }
}

/// The ASCII letter of a class that has only its two cases. Unicode gives `k` and `s` a third one.
fn either_case(class: &Class) -> Option<u8> {
    let bytes = match class {
        Class::Unicode(class) => class.to_byte_class()?,
        Class::Bytes(class) => class.clone(),
    };
    let [upper, lower] = bytes.ranges() else { return None };
    let ends = [upper.start(), upper.end(), lower.start(), lower.end()];
    ends.iter().all(|end| end.eq_ignore_ascii_case(&ends[0])).then_some(ends[0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    fn probe(pattern: &str) -> Probe {
        Probe::new(&regex_syntax::parse(pattern).expect("a valid pattern"))
    }

    #[test]
    fn index_of_an_older_release_hides_no_coloured_words() {
        let mut index = build(b"\x1b[31mERROR\x1b[0m payment declined\n");
        assert_eq!(index.pop(), Some(DISPLAYED));
        assert!(probe("ERROR payment").may_be_in(&index));
        assert!(!probe("ERROR deadlock").may_be_in(&index));
    }

    #[test]
    fn the_index_never_hides_a_match() {
        let mut random = StdRng::seed_from_u64(1);
        let words = ["abcd", "Err", "0f3a9c77d1", "-", " ", "é", "\u{212a}", "k", "S", "12", "timeout"];
        let operators = ["", "", "", "", "|", "?", "+", "*", ".", "(?i)", "\\b", "[a-c]", "(Err|abcd)", "(?:12){2}"];
        let mut matches = 0;
        for _ in 0..400 {
            let mut join = |count: usize, between: &[&str]| -> String {
                (0..count)
                    .flat_map(|_| [words.choose(&mut random), between.choose(&mut random)])
                    .flatten()
                    .copied()
                    .collect()
            };
            let (text, pattern) = (join(100, &[""]), join(2, &operators));
            if regex::bytes::Regex::new(&pattern).is_ok_and(|regex| regex.is_match(text.as_bytes())) {
                matches += 1;
                assert!(probe(&pattern).may_be_in(&build(text.as_bytes())), "{pattern} in {text}");
            }
        }
        assert!(matches > 100, "{matches}");
    }

    #[test]
    fn absent_words_and_ids_are_ruled_out() {
        let mut random = StdRng::seed_from_u64(2);
        let mut id = || format!("{:032x}", random.random::<u128>());
        let text: String = (0..3_000).map(|_| format!("GET /cart request={} ok\n", id())).collect();
        let filter = build(text.as_bytes());
        for absent in ["deadlock", "(?i)Connection Refused", "panic|segfault", "GET /cart.*timeout"] {
            assert!(!probe(absent).may_be_in(&filter), "{absent}");
        }
        assert!((0..100).filter(|_| probe(&id()).may_be_in(&filter)).count() < 8);
    }
}
