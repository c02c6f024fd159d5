//! Executes templates.

use super::TemplateError;
use super::functions::{Function, function};
use super::tree::{Branch, Command, Node, Operand, Pipeline, Term, Tree};
use super::value::Value;
use kubus_proto::go_format::{quoted, sorted};
use serde_json::Value as Json;
use std::fmt::Display;

/// Printed for a missing value.
pub(super) const NO_VALUE: &str = "<no value>";
/// How deep templates may call each other.
const CALL_DEPTH_LIMIT: usize = 100;
/// How far `range` counts.
const COUNT_LIMIT: i64 = 1_000_000;
/// How much of an action errors show, in characters.
const SHOWN_LENGTH: usize = 20;

/// Why execution stops.
enum Stop {
    Wrong(TemplateError),
    Break,
    Continue,
}

type Result<T> = std::result::Result<T, Stop>;

/// A value that fields are read from.
#[derive(Clone)]
struct Place<'a> {
    value: Value<'a>,
    /// Whether Go sees it as an `interface {}` still, which errors name then.
    boxed: bool,
}

struct Run<'a> {
    tree: &'a Tree,
    text: &'a str,
    strict: bool,
    out: String,
    variables: Vec<(&'a str, Place<'a>)>,
    /// The template that runs.
    name: &'a str,
    depth: usize,
    /// The node evaluated last, which errors refer to.
    looked_at: (usize, &'a dyn Display),
}

/// Executes a template, and returns its output even after an error.
pub(super) fn run(
    tree: &Tree,
    text: &str,
    strict: bool,
    object: &Json,
) -> (String, std::result::Result<(), TemplateError>) {
    let root = Place { value: Value::of(object), boxed: false };
    let mut run = Run {
        tree,
        text,
        strict,
        out: String::new(),
        variables: vec![("$", root.clone())],
        name: super::NAME,
        depth: 0,
        looked_at: (0, &""),
    };
    let result = match run.nodes(&tree.nodes, &root) {
        Err(Stop::Wrong(error)) => Err(error),
        _ => Ok(()),
    };
    (run.out, result)
}

impl<'a> Run<'a> {
    fn look(&mut self, at: usize, node: &'a dyn Display) {
        self.looked_at = (at, node);
    }

    fn wrong<T>(&self, why: impl Display) -> Result<T> {
        let (at, node) = self.looked_at;
        let before = &self.text[..at];
        let line = 1 + before.matches('\n').count();
        let column = before.len() - before.rfind('\n').map_or(0, |end| end + 1);
        let mut shown = node.to_string();
        if shown.chars().count() > SHOWN_LENGTH {
            shown = shown.chars().take(SHOWN_LENGTH).collect::<String>() + "...";
        }
        let place = format!("{line}:{column}: executing {} at <{shown}>", quoted(self.name));
        Err(Stop::Wrong(TemplateError(format!("{place}: {why}"))))
    }

    fn nodes(&mut self, nodes: &'a [Node], dot: &Place<'a>) -> Result<()> {
        for node in nodes {
            match node {
                Node::Text(text) => self.out.push_str(text),
                Node::Print(pipeline) => {
                    let value = self.pipeline(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        let text = if value.is_nothing() { NO_VALUE.to_owned() } else { value.plain() };
                        self.out.push_str(&text);
                    }
                }
                Node::If(branch) | Node::With(branch) => {
                    let known = self.variables.len();
                    let value = self.pipeline(&branch.pipeline, dot)?;
                    let inner = Place { value, boxed: false };
                    let result = match (inner.value.is_true(), node) {
                        (true, Node::With(_)) => self.nodes(&branch.nodes, &inner),
                        (true, _) => self.nodes(&branch.nodes, dot),
                        _ => self.nodes(&branch.otherwise, dot),
                    };
                    self.variables.truncate(known);
                    result?;
                }
                Node::Range(branch) => {
                    let known = self.variables.len();
                    let result = self.range(branch, dot);
                    self.variables.truncate(known);
                    result?;
                }
                Node::Call { at, name, pipeline } => self.call(*at, name, pipeline.as_ref(), node, dot)?,
                Node::Break => return Err(Stop::Break),
                Node::Continue => return Err(Stop::Continue),
            }
        }
        Ok(())
    }

    fn range(&mut self, branch: &'a Branch, dot: &Place<'a>) -> Result<()> {
        let value = self.pipeline(&branch.pipeline, dot)?;
        let items: Vec<(Value<'a>, Place<'a>)> = match &value {
            Value::List(items) => {
                let item = |(i, item)| (Value::count(i), Place { value: Value::of(item), boxed: true });
                items.iter().enumerate().map(item).collect()
            }
            Value::Map(map) => {
                let item = |(key, item): (&'a String, _)| {
                    (Value::Text(key.as_str().into()), Place { value: Value::of(item), boxed: true })
                };
                sorted(map).into_iter().map(item).collect()
            }
            nothing if nothing.is_nothing() => Vec::new(),
            other => match other.integer() {
                Some(count) if count > COUNT_LIMIT => {
                    return self.wrong(format!("range over {count} exceeds the iteration limit"));
                }
                Some(count) => return self.count(count, branch, dot),
                None => return self.wrong(format!("range can't iterate over {}", other.plain())),
            },
        };
        if items.is_empty() {
            return self.nodes(&branch.otherwise, dot);
        }
        for (key, item) in items {
            if !self.round(branch, key, &item)? {
                break;
            }
        }
        Ok(())
    }

    fn count(&mut self, count: i64, branch: &'a Branch, dot: &Place<'a>) -> Result<()> {
        if count <= 0 {
            return self.nodes(&branch.otherwise, dot);
        }
        for i in 0..count {
            if !self.round(branch, Value::Integer(i), &Place { value: Value::Integer(i), boxed: false })? {
                break;
            }
        }
        Ok(())
    }

    /// One iteration of a range; returns false on `break`.
    fn round(&mut self, branch: &'a Branch, key: Value<'a>, item: &Place<'a>) -> Result<bool> {
        let known = self.variables.len();
        let key = Place { value: key, boxed: false };
        let values = match branch.pipeline.variables.len() {
            0 => Vec::new(),
            1 => vec![item.clone()],
            _ => vec![key, item.clone()],
        };
        for (name, value) in branch.pipeline.variables.iter().zip(values) {
            self.set(name, value, branch.pipeline.assigns)?;
        }
        let result = self.nodes(&branch.nodes, item);
        self.variables.truncate(known);
        match result {
            Ok(()) | Err(Stop::Continue) => Ok(true),
            Err(Stop::Break) => Ok(false),
            Err(wrong) => Err(wrong),
        }
    }

    fn set(&mut self, name: &'a str, value: Place<'a>, assigns: bool) -> Result<()> {
        if !assigns {
            self.variables.push((name, value));
            return Ok(());
        }
        match self.variables.iter_mut().rev().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => return self.wrong(format!("undefined variable: {name}")),
        }
        Ok(())
    }

    fn call(
        &mut self,
        at: usize,
        name: &'a str,
        pipeline: Option<&'a Pipeline>,
        node: &'a Node,
        dot: &Place<'a>,
    ) -> Result<()> {
        self.look(at, node);
        let tree = self.tree;
        let Some(nodes) = tree.defined.get(name) else {
            return self.wrong(format!("template {} not defined", quoted(name)));
        };
        if self.depth >= CALL_DEPTH_LIMIT {
            return self.wrong(format!("exceeded maximum template depth ({CALL_DEPTH_LIMIT})"));
        }
        let value = match pipeline {
            Some(pipeline) => self.pipeline(pipeline, dot)?,
            None => Value::Absent,
        };
        let dot = Place { value, boxed: false };
        let variables = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        let caller = std::mem::replace(&mut self.name, name);
        self.depth += 1;
        let result = self.nodes(nodes, &dot);
        self.depth -= 1;
        self.name = caller;
        self.variables = variables;
        result
    }

    fn pipeline(&mut self, pipeline: &'a Pipeline, dot: &Place<'a>) -> Result<Value<'a>> {
        self.look(pipeline.at, pipeline);
        let mut last = None;
        for command in &pipeline.commands {
            last = Some(self.command(command, dot, last)?);
        }
        let value = last.unwrap_or(Value::Absent);
        for name in &pipeline.variables {
            self.set(name, Place { value: value.clone(), boxed: false }, pipeline.assigns)?;
        }
        Ok(value)
    }

    fn command(&mut self, command: &'a Command, dot: &Place<'a>, last: Option<Value<'a>>) -> Result<Value<'a>> {
        let first = &command.operands[0];
        if let Term::Function(name) = &first.term {
            return self.function(name, command, dot, last);
        }
        self.look(first.at, first);
        if command.operands.len() > 1 || last.is_some() {
            return match &first.term {
                Term::Field(names) | Term::Chain(_, names) => {
                    let name = names.last().map_or("", String::as_str);
                    self.wrong(format!("{name} is not a method but has arguments"))
                }
                _ => self.wrong(format!("can't give argument to non-function {first}")),
            };
        }
        if matches!(first.term, Term::Nil) {
            return self.wrong("nil is not a command");
        }
        Ok(self.operand(first, dot)?.value)
    }

    fn function(
        &mut self,
        name: &'a str,
        command: &'a Command,
        dot: &Place<'a>,
        last: Option<Value<'a>>,
    ) -> Result<Value<'a>> {
        let word = &command.operands[0];
        self.look(word.at, word);
        let function = self.known(name)?;
        let given = command.operands.len() - 1 + usize::from(last.is_some());
        self.check_count(function, given)?;
        let mut arguments = Vec::with_capacity(given);
        for operand in &command.operands[1..] {
            self.look(operand.at, operand);
            let value = self.operand(operand, dot)?.value;
            if matches!(name, "and" | "or") && value.is_true() == (name == "or") {
                return Ok(value);
            }
            arguments.push(value);
        }
        arguments.extend(last);
        if function.text_first {
            if let Some(operand) = command.operands.get(1) {
                self.look(operand.at, operand);
            }
            match arguments.first() {
                Some(Value::Text(_)) => {}
                Some(value) if !value.is_nothing() => {
                    let got = value.type_name();
                    return self.wrong(format!("wrong type for value; expected string; got {got}"));
                }
                _ => return self.wrong("invalid value; expected string"),
            }
        }
        (function.run)(&arguments).or_else(|why| {
            self.look(command.at, command);
            self.wrong(format!("error calling {name}: {why}"))
        })
    }

    fn known(&self, name: &str) -> Result<&'static Function> {
        function(name).map_or_else(|| self.wrong(format!("{} is not a defined function", quoted(name))), Ok)
    }

    fn check_count(&self, function: &Function, given: usize) -> Result<()> {
        if given == function.least || (given > function.least && function.more) {
            return Ok(());
        }
        let least = if function.more { "at least " } else { "" };
        self.wrong(format!("wrong number of args for {}: want {least}{} got {given}", function.name, function.least))
    }

    fn operand(&mut self, operand: &'a Operand, dot: &Place<'a>) -> Result<Place<'a>> {
        let value = match &operand.term {
            Term::Dot => return Ok(dot.clone()),
            Term::Nil => Value::Nil,
            Term::Bool(flag) => Value::Bool(*flag),
            Term::Integer(number, _) => Value::Integer(*number),
            Term::Float(number, _) => Value::Float(*number),
            Term::Text(text, _) => Value::Text(text.as_str().into()),
            Term::Function(name) => {
                // As an argument, a function is called without arguments.
                let function = self.known(name)?;
                self.check_count(function, 0)?;
                (function.run)(&[]).or_else(|why| self.wrong(format!("error calling {name}: {why}")))?
            }
            Term::Field(names) => {
                self.look(operand.at, operand);
                return self.fields(dot.clone(), names);
            }
            Term::Variable(names) => {
                self.look(operand.at, operand);
                let found = self.variables.iter().rev().find(|(name, _)| *name == names[0]);
                let Some(value) = found.map(|(_, value)| value.clone()) else {
                    return self.wrong(format!("undefined variable: {}", names[0]));
                };
                return self.fields(value, &names[1..]);
            }
            Term::Pipeline(pipeline) => self.pipeline(pipeline, dot)?,
            Term::Chain(inner, names) => {
                self.look(operand.at, operand);
                let inner = self.operand(inner, dot)?;
                return self.fields(inner, names);
            }
        };
        Ok(Place { value, boxed: false })
    }

    fn fields(&mut self, mut place: Place<'a>, names: &[String]) -> Result<Place<'a>> {
        for name in names {
            let found = match &place.value {
                Value::Map(map) => match map.get(name) {
                    Some(value) => Value::of(value),
                    None if self.strict => return self.wrong(format!("map has no entry for key {}", quoted(name))),
                    None => Value::Absent,
                },
                Value::Absent if self.strict => {
                    return self.wrong(format!("nil data; no entry for key {}", quoted(name)));
                }
                Value::Absent => Value::Absent,
                Value::Nil => return self.wrong(format!("nil pointer evaluating interface {{}}.{name}")),
                other => {
                    let of = if place.boxed { "interface {}" } else { other.type_name() };
                    return self.wrong(format!("can't evaluate field {name} in type {of}"));
                }
            };
            place = Place { value: found, boxed: true };
        }
        Ok(place)
    }
}
