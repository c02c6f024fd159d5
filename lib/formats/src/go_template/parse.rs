//! The template parser.

use super::TemplateError;
use super::functions::is_function;
use super::lex::{Kind, Token, tokens};
use super::tree::{Branch, Command, Node, Operand, Pipeline, Term, Tree};
use kubus_proto::go_format::quoted;

/// How deep controls and parentheses may nest.
const DEPTH_LIMIT: usize = 64;

type Result<T> = std::result::Result<T, TemplateError>;

/// Reads a template.
pub(super) fn parse(text: &str) -> Result<Tree> {
    let root = vec!["$".to_owned()];
    let mut parser =
        Parser { tokens: tokens(text), next: 0, variables: root, depth: 0, ranges: 0, tree: Tree::default() };
    let mut nodes = Vec::new();
    while parser.peek().kind != Kind::End {
        match parser.node()? {
            Parsed::Node(node) => nodes.push(node),
            Parsed::Nothing => {}
            Parsed::Else => return parser.wrong("unexpected {{else}}"),
            Parsed::End => return parser.wrong("unexpected {{end}}"),
        }
    }
    parser.tree.nodes = nodes;
    Ok(parser.tree)
}

enum Number {
    Integer(i64),
    Float(f64),
}

/// A number as Go writes them.
fn number(text: &str) -> Option<Number> {
    let plain = text.replace('_', "").to_lowercase();
    let (negative, digits) = plain.strip_prefix('-').map_or((false, plain.trim_start_matches('+')), |d| (true, d));
    let radixes = [("0x", 16), ("0o", 8), ("0b", 2)];
    let of_radix = radixes.iter().find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, *radix)));
    let (digits, radix) = of_radix.unwrap_or((digits, 10));
    match i64::from_str_radix(digits, radix) {
        Ok(value) => Some(Number::Integer(if negative { -value } else { value })),
        Err(_) if radix == 10 => plain.parse().ok().map(Number::Float),
        Err(_) => None,
    }
}

/// The result of parsing one action.
enum Parsed {
    Node(Node),
    /// A `define` block, which produces no output.
    Nothing,
    Else,
    End,
}

struct Parser {
    tokens: Vec<Token>,
    next: usize,
    /// Variables that are known here.
    variables: Vec<String>,
    depth: usize,
    /// Number of enclosing `range` actions.
    ranges: usize,
    tree: Tree,
}

impl Parser {
    fn peek(&self) -> &Token {
        // The last token is repeated forever.
        &self.tokens[self.next.min(self.tokens.len() - 1)]
    }

    fn take(&mut self) -> Token {
        let token = self.peek().clone();
        self.next += 1;
        token
    }

    fn skip_space(&mut self) {
        while self.peek().kind == Kind::Space {
            self.next += 1;
        }
    }

    fn take_solid(&mut self) -> Token {
        self.skip_space();
        self.take()
    }

    fn wrong<T>(&self, why: impl std::fmt::Display) -> Result<T> {
        let last = self.next.clamp(1, self.tokens.len()) - 1;
        Err(TemplateError(format!("{}: {why}", self.tokens[last].line)))
    }

    fn unexpected<T>(&self, token: &Token, place: &str) -> Result<T> {
        if token.kind != Kind::Wrong {
            return self.wrong(format!("unexpected {token} in {place}"));
        }
        let begun =
            self.tokens.iter().rev().find(|token| token.kind == Kind::Left).map_or(token.line, |left| left.line);
        if begun == token.line {
            return self.wrong(token);
        }
        let joint = if token.text.ends_with(" action") { "" } else { " in action" };
        self.wrong(format!("{token}{joint} started at {}:{begun}", super::NAME))
    }

    fn expect(&mut self, kind: Kind, place: &str) -> Result<Token> {
        let token = self.take_solid();
        if token.kind == kind { Ok(token) } else { self.unexpected(&token, place) }
    }

    /// Runs `inner` one nesting level deeper.
    fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth >= DEPTH_LIMIT {
            return self.wrong("actions nest too deep");
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }

    fn node(&mut self) -> Result<Parsed> {
        let token = self.take();
        match token.kind {
            Kind::Text => return Ok(Parsed::Node(Node::Text(token.text))),
            Kind::Left => {}
            _ => return self.unexpected(&token, "input"),
        }
        self.skip_space();
        if self.peek().kind != Kind::Keyword {
            return Ok(Parsed::Node(Node::Print(self.pipeline("command", Kind::Right)?)));
        }
        let keyword = self.take();
        Ok(Parsed::Node(match keyword.text.as_str() {
            "if" => Node::If(self.branch("if")?),
            "with" => Node::With(self.branch("with")?),
            "range" => Node::Range(self.branch("range")?),
            "end" => {
                self.expect(Kind::Right, "end")?;
                return Ok(Parsed::End);
            }
            "else" => {
                self.skip_space();
                // `{{else if …}}` is a nested `if`, which the caller parses.
                if !matches!(self.peek().text.as_str(), "if" | "with") {
                    self.expect(Kind::Right, "else")?;
                }
                return Ok(Parsed::Else);
            }
            "break" | "continue" => {
                if self.ranges == 0 {
                    return self.wrong(format!("{{{{{}}}}} outside {{{{range}}}}", keyword.text));
                }
                self.expect(Kind::Right, &keyword.text)?;
                if keyword.text == "break" { Node::Break } else { Node::Continue }
            }
            "define" => {
                let (_, name) = self.name("define clause")?;
                self.expect(Kind::Right, "define clause")?;
                self.define(name)?;
                return Ok(Parsed::Nothing);
            }
            "block" => {
                let (at, name) = self.name("block clause")?;
                let pipeline = self.pipeline("block clause", Kind::Right)?;
                self.define(name.clone())?;
                Node::Call { at, name, pipeline: Some(pipeline) }
            }
            _ => {
                let (at, name) = self.name("template clause")?;
                self.skip_space();
                let pipeline = match self.peek().kind {
                    Kind::Right => {
                        self.next += 1;
                        None
                    }
                    _ => Some(self.pipeline("template clause", Kind::Right)?),
                };
                Node::Call { at, name, pipeline }
            }
        }))
    }

    /// A template's name and where it stands.
    fn name(&mut self, place: &str) -> Result<(usize, String)> {
        let token = self.take_solid();
        match token.kind {
            Kind::Quoted | Kind::Raw => Ok((token.at, self.text(&token)?)),
            _ => self.unexpected(&token, place),
        }
    }

    fn define(&mut self, name: String) -> Result<()> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".to_owned()]);
        let ranges = std::mem::take(&mut self.ranges);
        let (nodes, is_end) = self.nested(Self::list)?;
        if !is_end {
            return self.wrong("unexpected {{else}} in define clause");
        }
        (self.variables, self.ranges) = (variables, ranges);
        self.tree.defined.insert(name, nodes);
        Ok(())
    }

    /// Everything up to `{{end}}` (true) or `{{else}}` (false).
    fn list(&mut self) -> Result<(Vec<Node>, bool)> {
        let mut nodes = Vec::new();
        while self.peek().kind != Kind::End {
            match self.node()? {
                Parsed::Node(node) => nodes.push(node),
                Parsed::Nothing => {}
                Parsed::Else => return Ok((nodes, false)),
                Parsed::End => return Ok((nodes, true)),
            }
        }
        self.next += 1;
        self.wrong("unexpected EOF")
    }

    fn branch(&mut self, what: &str) -> Result<Branch> {
        let known = self.variables.len();
        let in_range = usize::from(what == "range");
        let pipeline = self.pipeline(what, Kind::Right)?;
        self.ranges += in_range;
        let (nodes, is_end) = self.nested(Self::list)?;
        self.ranges -= in_range;
        let mut otherwise = Vec::new();
        if !is_end {
            let chained = self.peek().kind == Kind::Keyword;
            if chained && self.peek().text == what {
                self.next += 1;
                let inner = self.nested(|parser| parser.branch(what))?;
                otherwise.push(if what == "if" { Node::If(inner) } else { Node::With(inner) });
            } else if chained {
                let token = self.take();
                return self.unexpected(&token, "input");
            } else {
                let (nodes, is_end) = self.nested(Self::list)?;
                if !is_end {
                    return self.wrong("expected end; found {{else}}");
                }
                otherwise = nodes;
            }
        }
        self.variables.truncate(known);
        Ok(Branch { pipeline, nodes, otherwise })
    }

    fn pipeline(&mut self, place: &str, end: Kind) -> Result<Pipeline> {
        self.skip_space();
        let mut pipeline = Pipeline { at: self.peek().at, variables: Vec::new(), assigns: false, commands: Vec::new() };
        while self.peek().kind == Kind::Variable {
            let start = self.next;
            let variable = self.take();
            let sign = self.take_solid();
            match sign.kind {
                Kind::Declare | Kind::Assign => {
                    pipeline.assigns = sign.kind == Kind::Assign;
                    self.declare(&mut pipeline, variable.text);
                    break;
                }
                Kind::Sign if sign.text == "," => {
                    self.declare(&mut pipeline, variable.text);
                    if place != "range" || pipeline.variables.len() > 1 {
                        return self.wrong(format!("too many declarations in {place}"));
                    }
                    self.skip_space();
                    if self.peek().kind != Kind::Variable {
                        return self.wrong("range can only initialize variables");
                    }
                }
                _ => {
                    self.next = start;
                    break;
                }
            }
        }
        loop {
            self.skip_space();
            match self.peek().kind {
                kind if kind == end => {
                    self.next += 1;
                    break;
                }
                Kind::Right
                | Kind::CloseParen
                | Kind::Pipe
                | Kind::Sign
                | Kind::Declare
                | Kind::Assign
                | Kind::Keyword
                | Kind::End
                | Kind::Wrong => {
                    let token = self.take();
                    return self.unexpected(&token, place);
                }
                _ => {
                    let command = self.command()?;
                    pipeline.commands.push(command);
                }
            }
        }
        self.check(&pipeline, place)?;
        Ok(pipeline)
    }

    fn declare(&mut self, pipeline: &mut Pipeline, name: String) {
        self.variables.push(name.clone());
        pipeline.variables.push(name);
    }

    fn check(&self, pipeline: &Pipeline, place: &str) -> Result<()> {
        if pipeline.commands.is_empty() {
            return self.wrong(format!("missing value for {place}"));
        }
        let is_value = |command: &Command| {
            let first = command.operands.first().map(|operand| &operand.term);
            !matches!(
                first,
                Some(Term::Function(_) | Term::Field(_) | Term::Variable(_) | Term::Pipeline(_) | Term::Chain(..))
            )
        };
        match pipeline.commands.iter().skip(1).position(is_value) {
            Some(at) => self.wrong(format!("non executable command in pipeline stage {}", at + 2)),
            None => Ok(()),
        }
    }

    fn command(&mut self) -> Result<Command> {
        self.skip_space();
        let mut command = Command { at: self.peek().at, operands: Vec::new() };
        loop {
            self.skip_space();
            if let Some(operand) = self.operand()? {
                command.operands.push(operand);
            }
            let token = self.take();
            match token.kind {
                Kind::Space => {}
                Kind::Right | Kind::CloseParen => {
                    self.next -= 1;
                    break;
                }
                Kind::Pipe => break,
                _ => return self.unexpected(&token, "operand"),
            }
        }
        if command.operands.is_empty() { self.wrong("empty command") } else { Ok(command) }
    }

    fn operand(&mut self) -> Result<Option<Operand>> {
        let Some(mut operand) = self.term()? else { return Ok(None) };
        let at = self.peek().at;
        let mut names = Vec::new();
        while self.peek().kind == Kind::Field {
            names.push(self.take().text[1..].to_owned());
        }
        if names.is_empty() {
            return Ok(Some(operand));
        }
        operand = match operand.term {
            Term::Field(first) => Operand { at, term: Term::Field([first, names].concat()) },
            Term::Variable(first) => Operand { at, term: Term::Variable([first, names].concat()) },
            Term::Bool(_) | Term::Text(..) | Term::Integer(..) | Term::Float(..) | Term::Nil | Term::Dot => {
                return self.wrong(format!("unexpected . after term {}", quoted(&operand.to_string())));
            }
            _ => Operand { at, term: Term::Chain(Box::new(operand), names) },
        };
        Ok(Some(operand))
    }

    fn term(&mut self) -> Result<Option<Operand>> {
        let token = self.take();
        let term = match token.kind {
            Kind::Word => match token.text.as_str() {
                "true" => Term::Bool(true),
                "false" => Term::Bool(false),
                "nil" => Term::Nil,
                name if is_function(name) => Term::Function(token.text),
                name => return self.wrong(format!("function {} not defined", quoted(name))),
            },
            Kind::Dot => Term::Dot,
            Kind::Variable if self.variables.contains(&token.text) => Term::Variable(vec![token.text]),
            Kind::Variable => return self.wrong(format!("undefined variable {}", quoted(&token.text))),
            Kind::Field => Term::Field(vec![token.text[1..].to_owned()]),
            Kind::Number => match number(&token.text) {
                Some(Number::Float(float)) => Term::Float(float, token.text),
                Some(Number::Integer(integer)) => Term::Integer(integer, token.text),
                None => return self.wrong(format!("illegal number syntax: {}", quoted(&token.text))),
            },
            Kind::Character => {
                let text = self.text(&token)?;
                let mut characters = text.chars();
                match (characters.next(), characters.next()) {
                    (Some(one), None) => Term::Integer(i64::from(u32::from(one)), token.text),
                    _ => return self.wrong(format!("malformed character constant: {}", token.text)),
                }
            }
            Kind::Quoted | Kind::Raw => Term::Text(self.text(&token)?, token.text),
            Kind::OpenParen => {
                let inner = self.nested(|parser| parser.pipeline("parenthesized pipeline", Kind::CloseParen))?;
                Term::Pipeline(Box::new(inner))
            }
            _ => {
                self.next -= 1;
                return Ok(None);
            }
        };
        Ok(Some(Operand { at: token.at, term }))
    }

    /// What stands between the quotes.
    fn text(&self, token: &Token) -> Result<String> {
        let inner = &token.text[1..token.text.len() - 1];
        if token.kind == Kind::Raw {
            return Ok(inner.to_owned());
        }
        unescaped(inner).map_or_else(|| self.wrong("invalid syntax"), Ok)
    }
}

fn unescaped(text: &str) -> Option<String> {
    let mut out = String::new();
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        out.push(match characters.next()? {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'v' => '\u{b}',
            'x' => hexadecimal(&mut characters, 2)?,
            'u' => hexadecimal(&mut characters, 4)?,
            'U' => hexadecimal(&mut characters, 8)?,
            c @ ('\\' | '"' | '\'') => c,
            _ => return None,
        });
    }
    Some(out)
}

fn hexadecimal(characters: &mut std::str::Chars<'_>, length: usize) -> Option<char> {
    let digits: String = characters.by_ref().take(length).collect();
    char::from_u32(u32::from_str_radix(&digits, 16).ok()?)
}
