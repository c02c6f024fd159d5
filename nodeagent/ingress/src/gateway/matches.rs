//! Compiles the matches of HTTPRoutes and GRPCRoutes, and enters them into the table. Pure.

use super::types::{Match, ValueMatch};
use crate::rules::{Requests, Strength};
use crate::table::{Criteria, Expected, PathKind, Paths, Rank, Regexes, Rule, Scope, literal_prefix};
use http::{HeaderName, Method};
use regex::bytes::Regex;
use std::sync::Arc;

enum PathMatch {
    Literal(String, PathKind),
    /// With the literal text that every match starts with.
    Regex(String, Arc<Regex>, Rank),
    /// Stands for a match that is invalid: every path that it might have meant.
    Unknown(String, Rank),
}

pub struct Matcher {
    path: PathMatch,
    pub criteria: Arc<Criteria>,
    /// Why the match is invalid.
    pub problem: Option<String>,
}

impl Matcher {
    pub fn new(spec: &Match, is_grpc: bool, regexes: &mut Regexes) -> Self {
        let path = if is_grpc { grpc_path(spec, regexes) } else { http_path(&spec.path, regexes) };
        let problem = matches!(path, PathMatch::Unknown(..))
            .then(|| "a path or method match has an unsupported type, or is not in RE2 syntax".to_owned());
        match criteria(spec, regexes) {
            Ok(criteria) => Self { path, criteria: Arc::new(criteria), problem },
            Err(problem) => Self { path, criteria: Arc::default(), problem: Some(problem) },
        }
    }

    /// The path, if this is a `PathPrefix` match.
    pub fn prefix(&self) -> Option<&str> {
        if let PathMatch::Literal(path, PathKind::Prefix) = &self.path { Some(path) } else { None }
    }

    /// What it competes for with other rules on `host`.
    pub fn requests(&self, host: &str) -> Option<(Requests, Strength)> {
        let Criteria { method, headers, parameters } = &*self.criteria;
        let is_plain = method.is_none() && headers.is_empty() && parameters.is_empty();
        let criteria = if is_plain { String::new() } else { format!("{:?}", self.criteria) };
        match &self.path {
            PathMatch::Literal(path, kind) => {
                Some((Requests::new(host, path, *kind == PathKind::Exact, criteria), Strength::Literal))
            }
            PathMatch::Regex(literal, regex, _) => {
                Some((Requests::new(host, literal, false, criteria + regex.as_str()), Strength::Pattern))
            }
            PathMatch::Unknown(..) => None,
        }
    }

    /// Adds `rule`. If it `is_dropped`, its requests must not reach a broader rule, whatever their spelling.
    pub fn insert(&self, paths: &mut Paths, rule: Arc<Rule>, is_dropped: bool) {
        match &self.path {
            PathMatch::Literal(path, kind) => {
                if is_dropped {
                    let scope = if *kind == PathKind::Exact { Scope::Exact } else { Scope::Prefix };
                    paths.guards.add(path, scope, Rank::below(path.as_bytes()), &rule);
                }
                paths.add_rule(path, *kind, rule);
            }
            PathMatch::Regex(literal, regex, rank) => {
                if is_dropped {
                    paths.guards.add(literal, Scope::Regex(regex.clone()), *rank, &rule);
                }
                paths.add_pattern(literal, regex.clone(), *rank, rule);
            }
            PathMatch::Unknown(literal, rank) => paths.guards.add(literal, Scope::StringPrefix, *rank, &rule),
        }
    }
}

fn http_path(spec: &ValueMatch, regexes: &mut Regexes) -> PathMatch {
    let text = if spec.value.is_empty() { "/" } else { &spec.value };
    let (literal, rank) =
        (literal_prefix(text.strip_prefix('^').unwrap_or(text)).to_owned(), Rank::prefix(text.as_bytes()));
    let regex = match spec.kind.as_deref() {
        None | Some("PathPrefix") => return PathMatch::Literal(text.to_owned(), PathKind::Prefix),
        Some("Exact") => return PathMatch::Literal(text.to_owned(), PathKind::Exact),
        Some("RegularExpression") => regexes.enclosed("^", text, "$"),
        Some(_) => None,
    };
    match regex {
        Some(regex) => PathMatch::Regex(literal, regex, rank),
        None => PathMatch::Unknown(literal, rank),
    }
}

/// A call's path is `/service/method`.
fn grpc_path(spec: &Match, regexes: &mut Regexes) -> PathMatch {
    let field = |name: &str| spec.method[name].as_str().filter(|text| !text.is_empty());
    let (service, method) = match (field("type").unwrap_or("Exact"), field("service"), field("method")) {
        (_, None, None) => return PathMatch::Literal("/".to_owned(), PathKind::Prefix),
        ("Exact", Some(service), Some(method)) => {
            return PathMatch::Literal(format!("/{service}/{method}"), PathKind::Exact);
        }
        ("Exact", Some(service), None) => return PathMatch::Literal(format!("/{service}"), PathKind::Prefix),
        ("Exact", None, Some(method)) => (None, Some(regex::escape(method))),
        ("RegularExpression", service, method) => (service, method.map(str::to_owned)),
        _ => return PathMatch::Unknown("/".to_owned(), Rank::exact(b"/")),
    };
    // The length of the service decides first.
    let rank = Rank::exact(format!("/{}", service.unwrap_or_default()).as_bytes());
    let (service, method) = (service.unwrap_or("[^/]+"), method.as_deref().unwrap_or("[^/]+"));
    let literal = format!("/{}", literal_prefix(service));
    match regexes.get(service).and_then(|_| regexes.enclosed(&format!("^/(?:{service})/"), method, "$")) {
        Some(regex) => PathMatch::Regex(literal, regex, rank),
        None => PathMatch::Unknown(literal, rank),
    }
}

fn criteria(spec: &Match, regexes: &mut Regexes) -> Result<Criteria, String> {
    let mut expected = |one: &ValueMatch| {
        let found = match one.kind.as_deref() {
            None | Some("Exact") => Some(Expected::Exact(one.value.clone())),
            Some("RegularExpression") => regexes.enclosed("^", &one.value, "$").map(Expected::Regex),
            Some(_) => None,
        };
        found.ok_or_else(|| format!("the match for {:?} has an unsupported type, or is not in RE2 syntax", one.name))
    };
    let method =
        spec.method.as_str().map(|name| Method::try_from(name).map_err(|_| format!("{name:?} is not a method")));
    let mut criteria = Criteria { method: method.transpose()?, ..Criteria::default() };
    // Of equivalent names, only the first counts.
    for header in &spec.headers {
        let name = HeaderName::try_from(&header.name).map_err(|_| format!("{:?} is not a header name", header.name))?;
        if criteria.headers.iter().all(|(known, _)| *known != name) {
            criteria.headers.push((name, expected(header)?));
        }
    }
    for parameter in &spec.query_params {
        if criteria.parameters.iter().all(|(known, _)| *known != parameter.name) {
            criteria.parameters.push((parameter.name.clone(), expected(parameter)?));
        }
    }
    Ok(criteria)
}
