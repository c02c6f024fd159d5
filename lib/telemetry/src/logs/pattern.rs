//! A user's regular expression, matched within a deadline.
//!
//! The `regex` crate cannot be interrupted, and may need the pattern's size times the line's length in steps: minutes for
//! one line. Where that product is large, the automaton is run here instead, byte by byte.

use crate::parameters::{InvalidParameter, invalid};
use regex::bytes::{Regex, RegexBuilder};
use regex_automata::nfa::thompson::{NFA, State};
use regex_syntax::hir::{Hir, HirKind};
use std::io;
use std::sync::OnceLock;
use std::time::Instant;

/// For all patterns of a query together, since compiling cannot be interrupted either.
pub(super) const PATTERN_LIMIT_BYTES: usize = 4_096;
const COMPILED_LIMIT_BYTES: usize = 2 << 20;
/// The most steps that one call of the `regex` crate may need.
const UNINTERRUPTED_STEPS: usize = 8 << 20;
/// The steps between two readings of the clock.
const CLOCK_STEPS: usize = 64 << 10;

/// The time that a search has left.
pub struct TimeBudget<'a> {
    deadline: Instant,
    steps: usize,
    yield_turn: &'a mut dyn FnMut(),
}

impl<'a> TimeBudget<'a> {
    /// `yield_turn` is called often, and may block while other searches run.
    pub fn new(deadline: Instant, yield_turn: &'a mut dyn FnMut()) -> Self {
        Self { deadline, steps: 0, yield_turn }
    }

    /// Fails with `TimedOut` after the deadline.
    pub fn check(&mut self) -> io::Result<()> {
        self.steps = 0;
        (self.yield_turn)();
        if Instant::now() < self.deadline { Ok(()) } else { Err(io::ErrorKind::TimedOut.into()) }
    }

    /// Accounts for work, and checks the deadline now and then. A step is about one byte read once.
    pub fn spend(&mut self, steps: usize) -> io::Result<()> {
        self.steps += steps;
        if self.steps < CLOCK_STEPS { Ok(()) } else { self.check() }
    }
}

fn compile(parameter: &str, text: &str) -> Result<Regex, InvalidParameter> {
    if text.len() > PATTERN_LIMIT_BYTES {
        return Err(invalid(parameter, format!("the pattern is longer than {PATTERN_LIMIT_BYTES} bytes")));
    }
    RegexBuilder::new(text).size_limit(COMPILED_LIMIT_BYTES).build().map_err(|error| invalid(parameter, error))
}

#[derive(Debug)]
pub(super) struct Pattern {
    regex: Regex,
    pub syntax: Hir,
    /// The most steps for one byte of text.
    width: usize,
    automaton: OnceLock<Option<NFA>>,
}

impl Pattern {
    pub fn new(parameter: &str, text: &str) -> Result<Self, InvalidParameter> {
        let regex = compile(parameter, text)?;
        let syntax = regex_syntax::ParserBuilder::new().utf8(false).build().parse(text);
        let syntax = syntax.map_err(|error| invalid(parameter, error))?;
        Ok(Self { regex, width: width(&syntax), syntax, automaton: OnceLock::new() })
    }

    pub fn is_match(&self, text: &str, budget: &mut TimeBudget<'_>) -> io::Result<bool> {
        let steps = self.width.saturating_mul(text.len() + 1);
        if steps > UNINTERRUPTED_STEPS {
            return self.simulate(text.as_bytes(), budget);
        }
        budget.spend(steps)?;
        Ok(self.regex.is_match(text.as_bytes()))
    }

    /// Tracks the set of states that the text so far can reach.
    fn simulate(&self, text: &[u8], budget: &mut TimeBudget<'_>) -> io::Result<bool> {
        let automaton = self.automaton.get_or_init(|| NFA::compiler().build_from_hir(&self.syntax).ok());
        let automaton = automaton.as_ref().ok_or_else(|| io::Error::other("the pattern is too large"))?;
        let mut visited_at = vec![usize::MAX; automaton.states().len()];
        let mut current = Vec::new();
        let mut following = Vec::new();
        for at in 0..=text.len() {
            current.push(automaton.start_anchored());
            while let Some(id) = current.pop() {
                budget.spend(1)?;
                if std::mem::replace(&mut visited_at[id.as_usize()], at) == at {
                    continue;
                }
                match automaton.state(id) {
                    State::ByteRange { trans } => following.extend(trans.matches(text, at).then_some(trans.next)),
                    State::Sparse(transitions) => following.extend(transitions.matches(text, at)),
                    State::Dense(transitions) => following.extend(transitions.matches(text, at)),
                    State::Look { look, next } => {
                        current.extend(automaton.look_matcher().matches(*look, text, at).then_some(*next));
                    }
                    State::Union { alternates } => current.extend_from_slice(alternates),
                    State::BinaryUnion { alt1, alt2 } => current.extend_from_slice(&[*alt1, *alt2]),
                    State::Capture { next, .. } => current.push(*next),
                    State::Fail => {}
                    State::Match { .. } => return Ok(true),
                }
            }
            std::mem::swap(&mut current, &mut following);
        }
        Ok(false)
    }
}

/// The size of a pattern with its repetitions written out.
fn width(syntax: &Hir) -> usize {
    let inner = syntax.kind().subs().iter().map(width).fold(1, usize::saturating_add);
    match syntax.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(times) => inner.saturating_mul(times.max.unwrap_or(times.min).max(1) as usize),
        _ => inner,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn simulation_agrees_with_the_regex_crate() {
        let parts = ["", "a", "^", "$", r"\b", "(?i)É", ".", "(ab|b|é )+", "[^a]{2}", "(b*)*", r"\d?"];
        let mut yield_turn = || {};
        let mut budget = TimeBudget::new(Instant::now() + Duration::from_secs(600), &mut yield_turn);
        for source in parts.iter().flat_map(|first| parts.map(|second| format!("{first}{second}"))) {
            let pattern = Pattern::new("search", &source).expect("valid");
            for text in ["", "a", "ba", "é a", "aé", "abab 1", " "].map(str::as_bytes) {
                let found = pattern.simulate(text, &mut budget).expect("in time");
                assert_eq!(found, pattern.regex.is_match(text), "{source} in {text:?}");
            }
        }
    }

    #[test]
    fn deadline_interrupts_the_match_of_one_line() {
        let pattern = Pattern::new("search", "(?:a[ab]{900}|b[ab]{901}){4}[^ab]").expect("valid");
        let mut yield_turn = || {};
        let mut budget = TimeBudget::new(Instant::now() + Duration::from_millis(100), &mut yield_turn);
        let result = pattern.is_match(&"abb".repeat(80_000), &mut budget);
        assert_eq!(result.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
    }
}
