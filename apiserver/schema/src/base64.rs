//! Base64 as Go reads it: line breaks are skipped, and unused trailing bits need not be zero.

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{DecodeError, Engine, alphabet};

const GO: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

pub fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    GO.decode(text).or_else(|_| GO.decode(text.replace(['\r', '\n'], "")))
}

/// Rewrites valid `text` so that strict decoders accept it.
pub fn normalize(text: &mut String) {
    if let Ok(bytes) = decode(text) {
        *text = GO.encode(bytes);
    }
}
