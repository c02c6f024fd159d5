//! Text in two forms: one for the user who asks, and one that may leave the cluster in a notification.
//!
//! The public form is made only of a literal template and typed parts. A `String` is no part, so text from a log, an
//! Event or a value cannot get into it by accident.

use crate::report::ObjectRef;
use jiff::Timestamp;
use std::fmt::{self, Display};
use std::ops::Deref;

/// Like `format!` with only `{}`, for arguments that are a [`Part`].
macro_rules! phrase {
    ($template:literal $(, $part:expr)* $(,)?) => {
        $crate::phrase::Phrase::fill($template, &[$($crate::phrase::Part::phrase(&$part)),*])
    };
}
pub(crate) use phrase;

#[derive(Clone, Debug, Default)]
pub struct Phrase {
    pub full: String,
    /// `None` for free text.
    public: Option<String>,
    /// Whether a part of it was added by [`Self::with_clue`].
    has_clue: bool,
}

/// What a template may be filled with.
pub trait Part {
    fn phrase(&self) -> Phrase;
}

/// The name of an object, container, key or setting, or a quantity. Never a value, or another program's message.
pub struct Name<T>(pub T);
/// Text that may hold a credential, and the words that stand for it in public.
pub struct Private<T>(pub T, pub &'static str);
/// Another program's message after a colon. It is left out in public.
pub struct Quote<T>(pub T);

impl Phrase {
    pub fn fill(template: &'static str, parts: &[Self]) -> Self {
        debug_assert_eq!(template.matches("{}").count(), parts.len(), "{template}");
        let mut full = String::new();
        let mut public = String::new();
        for (position, literal) in template.split("{}").enumerate() {
            full += literal;
            public += literal;
            if let Some(part) = parts.get(position) {
                full += &part.full;
                public += part.public().unwrap_or("…");
            }
        }
        Self { full, public: Some(public), has_clue: parts.iter().any(Self::has_clue) }
    }

    /// Appends what explains this symptom, such as a wrong setting.
    pub fn with_clue(&self, clue: impl Part) -> Self {
        Self { has_clue: true, ..Self::fill("{}; {}", &[self.clone(), clue.phrase()]) }
    }

    pub fn has_clue(&self) -> bool {
        self.has_clue
    }

    pub fn public(&self) -> Option<&str> {
        self.public.as_deref()
    }

    /// The same in public, with another text for the user who asks.
    pub fn with_full(&self, full: &str) -> Self {
        Self { full: full.to_owned(), public: self.public.clone(), has_clue: self.has_clue }
    }

    fn open(text: &dyn Display) -> Self {
        Self { full: text.to_string(), public: Some(text.to_string()), has_clue: false }
    }
}

macro_rules! public_parts {
    ($($kind:ty),*) => {$(
        impl Part for $kind {
            fn phrase(&self) -> Phrase {
                Phrase::open(self)
            }
        }
    )*};
}
public_parts!(u8, u16, u32, u64, usize, i32, i64, &'static str, ObjectRef, Timestamp);

impl Part for Phrase {
    fn phrase(&self) -> Phrase {
        self.clone()
    }
}

impl<T: Part> Part for &T {
    fn phrase(&self) -> Phrase {
        T::phrase(self)
    }
}

impl<T: Part> Part for Option<T> {
    fn phrase(&self) -> Phrase {
        self.as_ref().map_or_else(|| phrase!(""), T::phrase)
    }
}

impl<T: Display> Part for Name<T> {
    fn phrase(&self) -> Phrase {
        Phrase::open(&self.0)
    }
}

impl<T: Display> Part for Private<T> {
    fn phrase(&self) -> Phrase {
        Phrase { full: self.0.to_string(), public: Some(self.1.to_owned()), has_clue: false }
    }
}

impl<T: Display> Part for Quote<T> {
    fn phrase(&self) -> Phrase {
        Private(format!(": {}", self.0), "").phrase()
    }
}

impl From<String> for Phrase {
    fn from(full: String) -> Self {
        Self { full, public: None, has_clue: false }
    }
}

impl From<&str> for Phrase {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<&String> for Phrase {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&Self> for Phrase {
    fn from(phrase: &Self) -> Self {
        phrase.clone()
    }
}

impl Deref for Phrase {
    type Target = str;

    fn deref(&self) -> &str {
        &self.full
    }
}

impl Display for Phrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.full)
    }
}
