//! The components' duration flags that a release read as a bare number.

use kubus_proto::time_span::{TimeSpanError, Unit};
use std::io::Write;
use std::str::FromStr;

/// The value parser of a `flag` that counts in `unit`. It prints a warning for a bare number.
pub fn duration_flag<T: FromStr + TryFrom<u128>>(
    flag: &'static str,
    unit: Unit,
) -> impl Fn(&str) -> Result<T, TimeSpanError> + Clone {
    move |text| {
        let count = unit.count(text)?;
        if let Some(warning) = unit.warning(flag, text) {
            // Logging may not be set up yet, and a full disk must not stop the component.
            _ = writeln!(std::io::stderr(), "Warning: {warning}");
        }
        Ok(count)
    }
}
