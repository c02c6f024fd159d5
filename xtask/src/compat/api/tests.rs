//! Runs the check on small libraries, with the real rustdoc.

use super::{Api, releases, rustdoc};
use crate::build;
use std::process::Command;

/// A name, a module as released, and the module after a change.
type Change = (&'static str, &'static str, &'static str);

const BREAKING: &[Change] = &[
    ("removed", "pub fn f() {}", ""),
    ("made_internal", "pub fn f() {}", "pub mod internal { pub fn f() {} }"),
    ("parameter", "pub fn f(_: Vec<u32>) {}", "pub fn f(_: Vec<u64>) {}"),
    ("result", "pub fn f() -> std::io::Error { todo!() }", "pub fn f() -> std::fmt::Error { todo!() }"),
    ("made_async", "pub fn f() {}", "pub async fn f() {}"),
    ("not_const", "pub const fn f() {}", "pub fn f() {}"),
    ("bound", "pub fn f<T>(_: T) {}", "pub fn f<T>(_: T) where T: Send {}"),
    ("lifetime", "pub fn f(_: &str) {}", "pub fn f(_: &'static str) {}"),
    ("private_alias", "type A = u8; pub fn f(_: A) {}", "type A = i8; pub fn f(_: A) {}"),
    ("receiver", "pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }"),
    ("constant", "pub const C: u8 = 1;", "pub const C: i8 = 1;"),
    ("field_type", "pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: i8, b: u8 }"),
    ("new_field", "pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
    ("private_field", "pub struct S(pub u8);", "pub struct S(pub u8, u8);"),
    ("new_variant", "pub enum E { A }", "pub enum E { A, B }"),
    ("variant_type", "pub enum E { A(u8) }", "pub enum E { A(i8) }"),
    ("closed", "pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
    ("required_method", "pub trait T {}", "pub trait T { fn f(&self); }"),
    ("lost_trait", "#[derive(Clone)] pub struct S;", "pub struct S;"),
    ("lost_impl", "pub trait T {} impl T for u8 {}", "pub trait T {}"),
    ("lost_send", "pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);"),
    ("split_type", "pub struct S; pub use S as Other;", "pub struct S; pub struct Other;"),
    ("moved_and_changed", "pub struct S(pub i8);", "pub use kubus_new::internal::Moved as S;"),
];

const COMPATIBLE: &[Change] = &[
    ("added", "pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub const fn f() {} }"),
    ("parameter_name", "pub fn f(a: u8) {}", "pub fn f(b: u8) {}"),
    ("open_struct", "pub struct S { a: u8 }", "pub struct S { a: i8, pub b: u8 }"),
    ("open_enum", "#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    ("provided_method", "pub trait T {}", "pub trait T { fn f(&self) {} }"),
    ("internals", "pub mod internal { pub fn f() {} }", ""),
    ("renamed", "pub enum Old { A } pub fn f(_: Old) {}", "pub enum E { A } pub type Old = E; pub fn f(_: E) {}"),
    (
        "moved_impl",
        "pub trait T {} pub struct S(pub u8); impl T for S {}",
        "pub trait T {} pub use kubus_new::internal::Moved as S; impl T for S {}",
    ),
    ("glob", "pub fn f() {}", "mod compat { pub fn f() {} } #[doc(hidden)] pub use compat::*;"),
    ("moved", "pub struct S(pub u8); pub fn f(_: S) {}", "pub use kubus_new::internal::Moved as S; pub fn f(_: S) {}"),
];

/// The API of a library with these modules, and of a second one that items can move to.
fn api(modules: impl Iterator<Item = (&'static str, &'static str)>) -> Api {
    let directory = std::env::temp_dir().join(format!("kubus-api-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("a directory");
    let describe = |file: &str, source: &str| {
        std::fs::write(directory.join(file), source).expect("a source file");
        let arguments = [file, "--edition=2024", "--crate-type=lib", "-L.", "--extern=kubus_new"];
        let mut rustc = Command::new(build::cargo_binary().with_file_name("rustc"));
        kubus_testbed::command::output(rustc.args(arguments).arg("--emit=metadata").current_dir(&directory))
            .expect(file);
        rustdoc::describe(rustdoc::command().args(arguments).current_dir(&directory)).expect(file)
    };
    let source: String = modules.map(|(name, items)| format!("pub mod {name} {{ {items} }}\n")).collect();
    let libraries = [
        describe(
            "kubus_new.rs",
            "mod private { pub struct Moved(pub u8); } pub mod internal { pub use crate::private::*; }",
        ),
        describe("kubus_old.rs", &source),
    ];
    std::fs::remove_dir_all(&directory).expect("removed");
    Api::new(&libraries)
}

#[test]
fn check_fails_for_each_breaking_change_and_for_no_other() {
    let changes = || BREAKING.iter().chain(COMPATIBLE);
    let released = api(changes().map(|(name, before, _)| (*name, *before))).added_since("");
    let changed = api(changes().map(|(name, _, after)| (*name, *after)));
    let missing = changed.missing(&released);
    for change in changes() {
        let is_reported = missing.iter().any(|line| line.starts_with(&format!("kubus_old::{}::", change.0)));
        assert_eq!(is_reported, BREAKING.contains(change), "{change:?}: {missing:#?}");
    }
    let successor = changed.successor("kubus_old::parameter::f: fn(Vec<u32>)");
    assert_eq!(successor, Some("kubus_old::parameter::f: fn(Vec<u64>)"));
    let added = changed.added_since(&released);
    assert!(added.contains("::added::S::f: fn()") && !added.contains("::parameter_name::"), "{added}");
}

#[test]
fn every_release_in_the_changelog_has_its_signatures() {
    let changelog = std::fs::read_to_string(build::root().join("CHANGELOG.md")).expect("the changelog");
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let mut versions: Vec<&str> = headings.filter(|heading| *heading != "Unreleased").collect();
    versions.sort_unstable();
    let listed: Vec<String> = releases().expect("the lists").into_iter().map(|(version, _)| version).collect();
    assert_eq!(listed, versions);
}
