//! Reads version numbers.

/// The three numbers that `text` starts with, as in `2.12.0-dev`.
pub fn numbers(text: &str) -> Option<[u32; 3]> {
    let mut numbers = text.split(|letter: char| !letter.is_ascii_digit()).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

/// The release of Kubus in a text with a version such as `v1.36.0+kubus.0.5.0`.
pub fn release(text: &str) -> Option<[u32; 3]> {
    numbers(text.split_once("+kubus.")?.1)
}
