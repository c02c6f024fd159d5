//! The `format` library: validates strings against named formats.
//! <https://kubernetes.io/docs/reference/using-api/cel/#kubernetes-format-library>

use super::opaque;
use crate::cel::budget;
use crate::custom::schema::has_format;
use crate::strategy::NameRule;
use crate::strategy::names::{label_value, qualified_name};
use cel::common::ast::{CallExpr, Expr, LiteralValue};
use cel::common::types::{CelList, CelOptional, CelString};
use cel::common::value::Val;
use cel::parser::Macro;
use cel::{DeclarationError, Env, ExecutionError};

opaque!(
    /// A named format.
    Format(&'static str), "kubernetes.NamedFormat"
);

/// Returns the validation errors of a string.
type Problems = fn(&str) -> Vec<String>;

/// All formats by name.
static FORMATS: &[(&str, Problems)] = &[
    ("byte", |text| unless(has_format("byte", text), "invalid base64")),
    ("date", |text| unless(has_format("date", text), "invalid date")),
    ("datetime", |text| unless(has_format("datetime", text), "invalid datetime")),
    ("dns1035Label", |text| NameRule::Dns1035Label.problems(text)),
    ("dns1035LabelPrefix", |text| NameRule::Dns1035Label.prefix_problems(text)),
    ("dns1123Label", |text| NameRule::DnsLabel.problems(text)),
    ("dns1123LabelPrefix", |text| NameRule::DnsLabel.prefix_problems(text)),
    ("dns1123Subdomain", |text| NameRule::DnsSubdomain.problems(text)),
    ("dns1123SubdomainPrefix", |text| NameRule::DnsSubdomain.prefix_problems(text)),
    ("labelValue", label_value),
    ("qualifiedName", qualified_name),
    ("uri", |text| unless(has_format("uri", text), "invalid URI for request")),
    ("uuid", |text| unless(has_format("uuid", text), "does not match the UUID format")),
];

fn unless(holds: bool, otherwise: &str) -> Vec<String> {
    if holds { Vec::new() } else { vec![otherwise.to_owned()] }
}

pub(super) fn extend(env: &mut Env) -> Result<(), DeclarationError> {
    env.add_type(Format::TYPE)?;
    cel::add_overload!(env, fn named: (CelString) -> CelOptional, name = "format.named")?;
    cel::add_member_overload!(env, fn validate: (Format, CelString) -> Result<CelOptional>)?;
    // `format.uri()` is short for `format.named('uri').value()`.
    for (name, _) in FORMATS {
        env.add_macro(Macro::receiver(*name, 0, move |helper, target, _| {
            if !matches!(target.as_ref().map(|target| &target.expr), Some(Expr::Ident(space)) if space == "format") {
                return Ok(None);
            }
            let name = helper.next_expr(Expr::Literal(LiteralValue::String(CelString::from(*name))));
            let call = |func_name: &str, target, args| CallExpr { func_name: func_name.to_owned(), target, args };
            let named = helper.next_expr(Expr::Call(call("format.named", None, vec![name])));
            Ok(Some(helper.next_expr(Expr::Call(call("value", Some(Box::new(named)), Vec::new())))))
        }))?;
    }
    Ok(())
}

fn named(name: &CelString<'_>) -> CelOptional<'static> {
    match FORMATS.iter().find(|(known, _)| *known == name.inner()) {
        Some((name, _)) => CelOptional::of(Box::new(Format(name))),
        None => CelOptional::none(),
    }
}

/// Returns the validation errors, or `optional.none()` for a valid string.
fn validate(format: &Format, text: &CelString<'_>) -> Result<CelOptional<'static>, ExecutionError> {
    budget::charge_text(text.inner())?;
    let form = FORMATS.iter().find(|(name, _)| *name == format.0);
    let problems = form.map(|(_, problems)| problems(text.inner())).unwrap_or_default();
    if problems.is_empty() {
        return Ok(CelOptional::none());
    }
    let problems = problems.into_iter().map(|problem| Box::new(CelString::from(problem)) as Box<dyn Val>);
    Ok(CelOptional::of(Box::new(CelList::from(problems.collect::<Vec<_>>()))))
}
