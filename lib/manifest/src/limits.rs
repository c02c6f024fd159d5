//! Limits on what a text may expand to. `docs/workloads/manifests.md` lists them for users.

/// Maximum nesting of maps and lists, which is also serde_json's. The API server accepts 100 levels.
pub(crate) const DEPTH_LIMIT: usize = 127;
/// Maximum number of warnings of one kind for one text.
pub(crate) const WARNING_LIMIT: usize = 32;

/// Memory that aliases may add to any text.
const ALIAS_BASE_BYTES: usize = 4 << 20;
/// Further memory that aliases may add for each byte of the text.
const ALIAS_BYTES_PER_BYTE: usize = 1_000;
/// Maximum memory that aliases may add to a text.
const ALIAS_LIMIT_BYTES: usize = 256 << 20;
/// Maximum memory for the values of a YAML request body, with or without aliases. Any client can send one.
const BODY_LIMIT_BYTES: usize = 64 << 20;
/// Maximum memory for the values of the user's own text, and for the parser's nodes.
const TEXT_LIMIT_BYTES: usize = 1 << 30;

/// Approximate memory of a `serde_json::Value` in its parent, with spare capacity.
pub(crate) const VALUE_BYTES: usize = 64;
/// Approximate memory of a map, whose B-tree allocates room for 11 entries.
pub(crate) const MAP_BYTES: usize = 640;
/// Approximate memory of the YAML parser's node for a value.
const NODE_BYTES: usize = 128;

/// How much memory the values of one text may take. The parser counts it before it expands any alias.
pub(crate) struct Budget {
    /// For what aliases add. In a request body, the written values count here too.
    shared: Allowance,
    /// For the written values of the user's own text.
    written: Option<Allowance>,
}

struct Allowance {
    limit: usize,
    used: usize,
}

impl Allowance {
    fn new(limit: usize) -> Self {
        Self { limit, used: 0 }
    }

    fn take(&mut self, bytes: usize) -> bool {
        self.used = self.used.saturating_add(bytes);
        self.used <= self.limit
    }
}

impl Budget {
    /// The budget of the user's own text.
    pub(crate) fn of_text(text: &[u8]) -> Self {
        Self { shared: Allowance::new(alias_limit(text)), written: Some(Allowance::new(TEXT_LIMIT_BYTES)) }
    }

    /// The budget of a request body.
    pub(crate) fn of_body(text: &[u8]) -> Self {
        Self { shared: Allowance::new(alias_limit(text).min(BODY_LIMIT_BYTES)), written: None }
    }

    /// Counts a value that is written out in the text.
    pub(crate) fn add_value(&mut self, bytes: usize) -> Result<(), String> {
        let (allowance, bytes, remedy) = match &mut self.written {
            Some(written) => (written, bytes + NODE_BYTES, "split the file"),
            None => (&mut self.shared, bytes, "make the object smaller"),
        };
        if allowance.take(bytes) {
            return Ok(());
        }
        Err(format!("the document needs more than {} MiB of memory; {remedy}", allowance.limit >> 20))
    }

    /// Counts the copy that an alias makes.
    pub(crate) fn add_alias(&mut self, bytes: usize) -> Result<(), String> {
        if self.shared.take(bytes) {
            return Ok(());
        }
        Err(format!(
            "document contains excessive aliasing: it would expand to more than {} MiB; use fewer nested aliases",
            self.shared.limit >> 20
        ))
    }

    /// A budget for the user's own text with another limit.
    #[cfg(test)]
    pub(crate) fn with_limit(limit: usize) -> Self {
        Self { shared: Allowance::new(limit), written: Some(Allowance::new(limit)) }
    }
}

fn alias_limit(text: &[u8]) -> usize {
    text.len().saturating_mul(ALIAS_BYTES_PER_BYTE).saturating_add(ALIAS_BASE_BYTES).min(ALIAS_LIMIT_BYTES)
}
