//! The template syntax tree, and its formatting in error messages.

use std::collections::HashMap;
use std::fmt::{Display, Formatter, Result};

/// A template with those it defines.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    pub nodes: Vec<Node>,
    pub defined: HashMap<String, Vec<Node>>,
}

/// A part of a template.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Text(String),
    Print(Pipeline),
    If(Branch),
    With(Branch),
    Range(Branch),
    /// `{{template "name" pipeline}}`
    Call {
        at: usize,
        name: String,
        pipeline: Option<Pipeline>,
    },
    Break,
    Continue,
}

/// What `if`, `with` and `range` have in common.
#[derive(Clone, Debug)]
pub(super) struct Branch {
    pub pipeline: Pipeline,
    pub nodes: Vec<Node>,
    pub otherwise: Vec<Node>,
}

/// `$x := command | command`
#[derive(Clone, Debug)]
pub(super) struct Pipeline {
    pub at: usize,
    /// Variables that get its value.
    pub variables: Vec<String>,
    /// Whether it assigns to existing variables instead of declaring them.
    pub assigns: bool,
    pub commands: Vec<Command>,
}

/// An operand, or a function and its arguments.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub at: usize,
    pub operands: Vec<Operand>,
}

/// A value.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    /// The position that errors report.
    pub at: usize,
    pub term: Term,
}

/// What an operand is.
#[derive(Clone, Debug)]
pub(super) enum Term {
    Dot,
    Nil,
    Bool(bool),
    Integer(i64, String),
    Float(f64, String),
    /// A string and its source text.
    Text(String, String),
    /// `.a.b`
    Field(Vec<String>),
    /// `$x.a`: the variable's name with its sign, then fields.
    Variable(Vec<String>),
    Function(String),
    Pipeline(Box<Pipeline>),
    /// `(pipeline).a`
    Chain(Box<Operand>, Vec<String>),
}

fn join<T: Display>(items: &[T], between: &str) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(between)
}

/// Only a call is ever shown as a whole.
impl Display for Node {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Node::Call { name, pipeline: Some(pipeline), .. } => write!(f, "{{{{template {name:?} {pipeline}}}}}"),
            Node::Call { name, .. } => write!(f, "{{{{template {name:?}}}}}"),
            _ => Ok(()),
        }
    }
}

impl Display for Pipeline {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        if !self.variables.is_empty() {
            write!(f, "{} {} ", self.variables.join(", "), if self.assigns { "=" } else { ":=" })?;
        }
        f.write_str(&join(&self.commands, " | "))
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(&join(&self.operands, " "))
    }
}

impl Display for Operand {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match &self.term {
            Term::Dot => f.write_str("."),
            Term::Nil => f.write_str("nil"),
            Term::Bool(flag) => write!(f, "{flag}"),
            Term::Integer(_, text) | Term::Float(_, text) | Term::Text(_, text) | Term::Function(text) => {
                f.write_str(text)
            }
            Term::Field(names) => write!(f, ".{}", names.join(".")),
            Term::Variable(names) => f.write_str(&names.join(".")),
            Term::Pipeline(pipeline) => write!(f, "({pipeline})"),
            Term::Chain(operand, names) => write!(f, "{operand}.{}", names.join(".")),
        }
    }
}
