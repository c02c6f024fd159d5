//! Random stacks of bases, components and overlays, whose fields are drawn from `fields.txt`.

use super::{compare, source, temporary, write_layer};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The number of stacks, unless `KUBUS_CASES` is set.
const CASES: usize = 80;
/// The chance that a kustomization has a given field.
const FIELD_CHANCE: f64 = 0.25;

/// Random fields. A section of `fields.txt` is `NAME one` or `NAME many`, and has a value or list item on each line.
fn fields(rng: &mut StdRng, layer: &str) -> String {
    let all = std::fs::read_to_string(source("fields.txt")).expect("fields").replace("LAYER", layer);
    let mut text = String::new();
    for section in all.split("\n=== ").skip(1) {
        let lines: Vec<&str> = section.lines().filter(|line| !line.is_empty()).collect();
        let (name, is_list) = lines[0].split_once(' ').map(|(name, count)| (name, count == "many")).expect("a header");
        if rng.random_bool(FIELD_CHANCE) {
            let count = if is_list { rng.random_range(1..=3) } else { 1 };
            let values = lines[1..].sample(rng, count).copied().collect::<Vec<_>>();
            text += &format!("{name}:\n{}{}\n", if is_list { "- " } else { "  " }, values.join("\n- "));
        }
    }
    text
}

#[test]
fn generated_kustomizations_agree_with_kubectl() {
    let mut rng = StdRng::seed_from_u64(kubus_tests::seed());
    let cases = std::env::var("KUBUS_CASES").map_or(CASES, |count| count.parse().expect("a number"));
    let mut built = 0;
    for _ in 0..cases {
        let component = "apiVersion: kustomize.config.k8s.io/v1alpha1\nkind: Component\n";
        let tops =
            ["resources: [../base]\n", "resources: [../middle]\n", "resources: [../base]\ncomponents: [../part]\n"];
        let layers = [
            ("base", "resources: [workloads.yaml, access.yaml, custom.yaml, settings]\n"),
            ("part", component),
            ("middle", "resources: [../base]\ncomponents: [../part]\n"),
            ("top", tops.choose(&mut rng).expect("a choice")),
        ];
        let (directory, mut shown) = (temporary(), String::new());
        for (name, start) in layers {
            let text = format!("{start}metadata: {{name: {name}}}\n{}", fields(&mut rng, name));
            write_layer(&directory.path().join(name), &text);
            shown += &format!(">>> {name}\n{text}");
        }
        let settings = "configMapGenerator: [{name: settings, literals: [A=1, PORT=8080]}]\n\
                        secretGenerator: [{name: password, literals: [p=x]}]\n";
        write_layer(&directory.path().join("base/settings"), settings);
        let output = compare(directory.path(), &["top"]).unwrap_or_else(|difference| panic!("{difference}\n{shown}"));
        built += usize::from(output.is_some());
    }
    println!("{built} of {cases} build, and both tools refuse the others");
    assert!(built * 3 > cases, "too few of the kustomizations build");
}
