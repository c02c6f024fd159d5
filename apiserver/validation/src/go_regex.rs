//! Regular expressions in Go's dialect, translated for the `regex` crate.
//! <https://pkg.go.dev/regexp/syntax>

use regex::{Regex, RegexBuilder};

/// Largest compiled expression; `\pL{1,253}` needs more than the crate's default.
const SIZE_LIMIT_BYTES: usize = 32 << 20;
/// The largest count of a repetition in Go.
const REPEAT_LIMIT: u64 = 1000;

/// Compiles a pattern as Go would read it.
pub fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    Translator::run(pattern).build()
}

/// Why Go refuses a pattern. [`compile`] is more lenient, so that stored patterns keep their meaning.
pub(crate) fn problem(pattern: &str) -> Option<String> {
    let translator = Translator::run(pattern);
    match translator.build() {
        Ok(_) => translator.rust_only.map(str::to_owned),
        Err(error) => error.to_string().lines().last().map(str::to_owned),
    }
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    /// Go's error for syntax that only the `regex` crate has.
    rust_only: Option<&'static str>,
}

impl<'a> Translator<'a> {
    fn run(pattern: &'a str) -> Self {
        let mut translator = Self { rest: pattern, out: String::new(), rust_only: None };
        translator.pattern();
        translator
    }

    fn build(&self) -> Result<Regex, regex::Error> {
        RegexBuilder::new(&self.out).octal(true).size_limit(SIZE_LIMIT_BYTES).build()
    }

    fn next(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let next = characters.next();
        self.rest = characters.as_str();
        next
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Takes the text up to `end`, or all of it.
    fn until(&mut self, end: &str) -> &'a str {
        let (taken, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        taken
    }

    fn literal(&mut self, character: char) {
        self.out += &regex::escape(character.encode_utf8(&mut [0; 4]));
    }

    fn pattern(&mut self) {
        while let Some(character) = self.next() {
            match character {
                '\\' => _ = self.escape(),
                '[' => self.class(),
                '{' if !starts_with_count(self.rest) => self.literal('{'),
                '*' | '+' | '?' | '{' => self.repetition(character),
                '(' if self.eat("?") => self.group_options(),
                other => self.out.push(other),
            }
        }
    }

    fn repetition(&mut self, operator: char) {
        self.out.push(operator);
        if operator == '{' {
            let counts = self.until("}");
            self.out.extend([counts, "}"]);
            if counts.split(',').any(|count| count.parse::<u64>().is_ok_and(|count| count > REPEAT_LIMIT)) {
                self.rust_only = Some("invalid repeat count");
            }
        }
        if self.eat("?") {
            self.out.push('?');
        }
        if self.rest.starts_with(['*', '+', '?']) || self.rest.strip_prefix('{').is_some_and(starts_with_count) {
            self.rust_only = Some("invalid nested repetition operator");
        }
    }

    /// Translates what follows `(?`.
    fn group_options(&mut self) {
        let after_opening = self.rest.strip_prefix("P<").or(self.rest.strip_prefix('<')).unwrap_or_default();
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        // Names are dropped, since Go lets them repeat and start with a digit.
        if let Some((_, rest)) = after_opening.split_once('>').filter(|(name, _)| is_name(name)) {
            self.rest = rest;
            return self.out.push('(');
        }
        if !self.rest.trim_start_matches(['i', 'm', 's', 'U', '-']).starts_with([':', ')']) {
            self.rust_only = Some("invalid or unsupported Perl syntax");
        }
        self.out += "(?";
    }

    /// Translates what follows a backslash, and returns whether it is a single character.
    fn escape(&mut self) -> bool {
        if self.rest.starts_with(['u', 'U']) {
            self.rust_only = Some("invalid escape sequence");
        }
        let (text, is_single) = match self.next() {
            // These are ASCII in Go and Unicode in Rust.
            Some('d') => ("[0-9]".to_owned(), false),
            Some('D') => ("[^0-9]".to_owned(), false),
            Some('w') => ("[0-9A-Za-z_]".to_owned(), false),
            Some('W') => ("[^0-9A-Za-z_]".to_owned(), false),
            Some('s') => (r"[\t\n\f\r ]".to_owned(), false),
            Some('S') => (r"[^\t\n\f\r ]".to_owned(), false),
            Some(letter @ ('b' | 'B')) => (format!(r"(?-u:\{letter})"), false),
            Some('Q') => (regex::escape(self.until(r"\E")), false),
            Some(letter @ ('p' | 'P')) => {
                let name = if self.eat("{") { self.until("}").to_owned() } else { self.next().into_iter().collect() };
                let letter = if (letter == 'P') == name.starts_with('^') { 'p' } else { 'P' };
                (format!(r"\{letter}{{{}}}", name.trim_start_matches('^')), false)
            }
            Some('x') => {
                let digits = if self.eat("{") {
                    self.until("}").to_owned()
                } else {
                    self.next().into_iter().chain(self.next()).collect()
                };
                (format!(r"\x{{{digits}}}"), true)
            }
            // A backreference, which neither dialect has; octal mode would take it for a character.
            Some('1'..='7') if !self.rest.starts_with(|next: char| next.is_digit(8)) => (r"\9".to_owned(), true),
            Some(other) if other.is_ascii_alphanumeric() => (format!(r"\{other}"), true),
            Some(other) => (regex::escape(&other.to_string()), true),
            None => ("\\".to_owned(), true),
        };
        self.out += &text;
        is_single
    }

    /// Go has no nested classes and no set operators, and a dash is literal wherever it cannot form a range.
    fn class(&mut self) {
        let opening = if self.eat("^") { "[^" } else { "[" };
        self.out += opening;
        while !self.rest.is_empty() {
            if self.class_item() && !self.rest.starts_with("-]") && self.eat("-") {
                self.out.push('-');
                self.class_item();
            }
            if self.eat("]") {
                return self.out.push(']');
            }
        }
    }

    /// Returns whether the item is a single character.
    fn class_item(&mut self) -> bool {
        let name = self
            .rest
            .strip_prefix("[:")
            .map(|rest| rest.trim_start_matches(|c: char| c == '^' || c.is_ascii_lowercase()));
        if name.is_some_and(|rest| rest.starts_with(":]")) {
            let named = self.until(":]");
            self.out.extend([named, ":]"]);
            return false;
        }
        match self.next() {
            Some('\\') => return self.escape(),
            Some(character) => self.literal(character),
            None => {}
        }
        true
    }
}

/// Whether the text after a `{` makes it a repetition: `n}`, `n,}` or `n,m}`.
fn starts_with_count(text: &str) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    text.starts_with(is_digit) && rest.strip_prefix(',').unwrap_or(rest).trim_start_matches(is_digit).starts_with('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, matching, other) in [
            (r"^{{.*}}$", "{{x}}", "{x}"),
            (r"^a{,2}b{2}$", "a{,2}bb", "abb"),
            (r"^[\w-.]{1,253}$", "a-b.c", "é"),
            (r"^\d\s$", "1 ", "١ "),
            (r"^[][&&~~]+$", "][&~", "a"),
            (r"^[+--a-c-e]+$", ",b-e", "d"),
            (r"^[\x41-\x43-z[:digit:]]+$", "B-z1", "D"),
            (r"^\Qa.b\E\<\101$", "a.b<A", "axb<A"),
            (r"^\p{^Greek}\pL{1,253}$", "aα", "αa"),
            (r"a\b", "aé", "ab"),
        ] {
            let regex = compile(pattern).expect(pattern);
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern} as {regex}");
        }
        for invalid in ["(", "[a", "[z-a]", r"(a)\1", "(?=a)", "\\"] {
            assert!(compile(invalid).is_err(), "{invalid}");
        }
        for rust_only in ["a++", "a{2}{3}", "a{1,1001}", "(?x)a", r"\u0041"] {
            assert!(compile(rust_only).is_ok() && problem(rust_only).is_some(), "{rust_only}");
        }
        assert_eq!(problem(r"(?i)(?P<1>a+?)(?<1>\++)(?:b{1000})?"), None);
    }
}
