//! Times as the API writes them.

use jiff::Timestamp;

/// Formats a Kubernetes `Time`: RFC 3339 in whole seconds.
pub fn timestamp(moment: Timestamp) -> String {
    format!("{moment:.0}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_drops_the_fraction_without_rounding() {
        let moment = "2026-12-31T23:59:59.999999999Z".parse().expect("a time");
        assert_eq!(timestamp(moment), "2026-12-31T23:59:59Z");
    }
}
