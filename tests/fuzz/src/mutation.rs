//! Mutates corpus inputs. Deterministic for a given random number generator.

use crate::{Form, Target};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Map, Value, json};

/// Maximum size of a generated input.
pub const INPUT_LIMIT_BYTES: usize = 64 * 1024;
/// Maximum mutations per input.
const CHANGES_LIMIT: u32 = 6;
/// Maximum repetitions in one mutation.
const REPEATS_LIMIT: usize = 300;
/// Boundary values for integers.
const EDGES: [i64; 12] =
    [0, -1, 1, 127, 128, 255, 65_535, 65_536, i32::MAX as i64, i32::MIN as i64, i64::MAX, i64::MIN];
/// Strings that often expose bugs.
const ODD_TEXTS: [&str; 14] = [
    "",
    " ",
    "\0",
    "\u{feff}",
    "é",
    "\u{1f600}",
    "..",
    "/",
    "-",
    "0",
    "1e999",
    "99999999999999999999",
    "2024-02-30T25:61:61Z",
    "$(a)",
];

/// Generates an input by mutating entries of `corpus`, which must not be empty.
pub fn input(target: &Target, corpus: &[Vec<u8>], random: &mut impl RngExt) -> Vec<u8> {
    let pick = |random: &mut _| corpus.choose(random).cloned().unwrap_or_default();
    let (mut input, other) = (pick(random), pick(random));
    let changes = random.random_range(1..=CHANGES_LIMIT);
    let parsed = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
    // Mutate one in eight JSON inputs as raw bytes, to exercise the JSON parser too.
    if target.form == Form::Json
        && random.random_ratio(7, 8)
        && let (Some(mut value), Some(other)) = (parsed(&input), parsed(&other))
    {
        for _ in 0..changes {
            change_value(&mut value, &other, target.words, random);
        }
        input = value.to_string().into_bytes();
    } else {
        for _ in 0..changes {
            change_bytes(&mut input, &other, target.words, random);
        }
    }
    input.truncate(INPUT_LIMIT_BYTES);
    input
}

fn range(length: usize, random: &mut impl RngExt) -> std::ops::Range<usize> {
    let start = random.random_range(0..=length);
    // Prefer short ranges.
    let most = if random.random_bool(0.7) { (length - start).min(8) } else { length - start };
    start..start + random.random_range(0..=most)
}

fn change_bytes(input: &mut Vec<u8>, other: &[u8], words: &[&str], random: &mut impl RngExt) {
    let at = random.random_range(0..=input.len());
    match random.random_range(0..9) {
        0 if at < input.len() => input[at] ^= 1 << random.random_range(0..8),
        1 if at < input.len() => input[at] = random.random(),
        2 => drop(input.drain(range(input.len(), random))),
        3 => {
            let part = input[range(input.len(), random)].to_vec();
            let times = if random.random_bool(0.8) { 1 } else { random.random_range(1..=REPEATS_LIMIT) };
            let room = INPUT_LIMIT_BYTES.saturating_sub(input.len()) / part.len().max(1);
            input.splice(at..at, part.repeat(times.min(room)));
        }
        4 => drop(input.splice(at..at, other[range(other.len(), random)].iter().copied())),
        5 => {
            let edge = EDGES.choose(random).copied().unwrap_or_default();
            let bytes = if random.random() { edge.to_be_bytes() } else { edge.to_le_bytes() };
            let width = [1, 2, 4, 8].choose(random).copied().unwrap_or(1);
            let bytes = if random.random() { &bytes[..width] } else { &bytes[8 - width..] };
            let end = if random.random() { at } else { (at + width).min(input.len()) };
            input.splice(at..end, bytes.iter().copied());
        }
        6 => {
            let text = ODD_TEXTS.choose(random).copied().unwrap_or_default();
            input.splice(at..at, text.bytes());
        }
        7 => input.truncate(at),
        _ => {
            let word = words.choose(random).copied().unwrap_or_default();
            input.splice(at..at, word.bytes());
        }
    }
}

/// Picks a random node of a JSON value, descending each level with probability 4/5.
fn place<'v>(value: &'v mut Value, random: &mut impl RngExt) -> &'v mut Value {
    let count = match &*value {
        Value::Array(items) => items.len(),
        Value::Object(fields) => fields.len(),
        _ => 0,
    };
    if count == 0 || random.random_ratio(1, 5) {
        return value;
    }
    let chosen = random.random_range(0..count);
    match value {
        Value::Array(items) => place(&mut items[chosen], random),
        Value::Object(fields) => match fields.values_mut().nth(chosen) {
            Some(field) => place(field, random),
            None => unreachable!("one of the fields was chosen"),
        },
        _ => unreachable!("only what holds something has a place below it"),
    }
}

fn odd_value(words: &[&str], random: &mut impl RngExt) -> Value {
    match random.random_range(0..9) {
        0 => Value::Null,
        1 => json!(random.random::<bool>()),
        2 | 3 => json!(EDGES.choose(random)),
        4 => json!(random.random::<f64>() * 1e19),
        5 => json!([]),
        6 => json!({}),
        7 => json!(ODD_TEXTS.choose(random)),
        _ => json!(words.choose(random).copied().unwrap_or("x")),
    }
}

fn change_value(value: &mut Value, other: &Value, words: &[&str], random: &mut impl RngExt) {
    let place = place(value, random);
    match (random.random_range(0..8), place) {
        (0, Value::Array(items)) if !items.is_empty() => {
            items.swap_remove(random.random_range(0..items.len()));
        }
        (0, Value::Object(fields)) => {
            let chosen = random.random_range(0..=fields.len());
            if let Some(name) = fields.keys().nth(chosen).cloned() {
                fields.remove(&name);
            }
        }
        (1, Value::Array(items)) if !items.is_empty() => {
            let item = items[random.random_range(0..items.len())].clone();
            let times = if random.random_bool(0.8) { 1 } else { random.random_range(1..=REPEATS_LIMIT) };
            items.extend(std::iter::repeat_n(item, times));
        }
        // Copy a field under another name, or add a new one.
        (1 | 2, Value::Object(fields)) => {
            let value = fields.values().nth(random.random_range(0..=fields.len())).cloned();
            let value = value.unwrap_or_else(|| odd_value(words, random));
            let name = words.choose(random).or(ODD_TEXTS.choose(random)).copied().unwrap_or_default();
            fields.insert(name.to_owned(), value);
        }
        (2 | 3, Value::String(text)) => {
            let mut bytes = std::mem::take(text).into_bytes();
            change_bytes(&mut bytes, other.to_string().as_bytes(), words, random);
            *text = String::from_utf8_lossy(&bytes).into_owned();
        }
        (4, place) => {
            let mut other = other.clone();
            *place = self::place(&mut other, random).take();
        }
        (5, place) => {
            // Nest the value.
            let most = if random.random_bool(0.9) { 2 } else { 100 };
            for _ in 0..random.random_range(1..=most) {
                let inner = place.take();
                *place = if random.random() {
                    json!([inner])
                } else {
                    let name = words.choose(random).copied().unwrap_or("a");
                    Value::Object(Map::from_iter([(name.to_owned(), inner)]))
                };
            }
        }
        (_, place) => *place = odd_value(words, random),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    #[test]
    fn a_seed_gives_the_same_inputs_and_another_one_others() {
        let target = crate::target("objects").expect("a target");
        let corpus = [br#"{"a":{"b":[1,"x"]},"c":null}"#.to_vec(), b"[[]]".to_vec()];
        let some = |seed| -> Vec<Vec<u8>> {
            let mut random = StdRng::seed_from_u64(seed);
            (0..200).map(|_| input(target, &corpus, &mut random)).collect()
        };
        assert_eq!(some(1), some(1));
        assert_ne!(some(1), some(2));
        let whole = some(1).iter().filter(|input| serde_json::from_slice::<Value>(input).is_ok()).count();
        assert!(whole > 100, "{whole} of 200 are JSON");
        assert!(some(1).iter().all(|input| input.len() <= INPUT_LIMIT_BYTES));
    }
}
