//! Reads the times and results of tests from nextest's JUnit report.

/// How many tests the summary names.
const SLOWEST: usize = 10;

/// A table of the slowest tests, below their total time.
pub fn slowest(junit: &str) -> String {
    let mut tests: Vec<(f64, &str, &str)> = junit.split("<testcase").skip(1).filter_map(parse).collect();
    tests.sort_by(|one, other| other.0.total_cmp(&one.0));
    let total: f64 = tests.iter().map(|(seconds, ..)| seconds).sum();
    let rows = tests.iter().take(SLOWEST).map(|(seconds, binary, name)| format!("{seconds:>8.1} s  {binary} {name}\n"));
    format!("The slowest of {} tests, whose times add up to {total:.0} s:\n{}", tests.len(), rows.collect::<String>())
}

/// The binary and the name of each test that failed.
pub fn failures(junit: &str) -> Vec<String> {
    let failed = junit.split("<testcase").skip(1).filter(|test| test.contains("<failure") || test.contains("<error"));
    failed.filter_map(parse).map(|(_, binary, name)| format!("{binary} {name}")).collect()
}

/// The seconds, binary and name from the attributes at the start of `element`.
fn parse(element: &str) -> Option<(f64, &str, &str)> {
    let attribute = |name: &str| element.split_once(&format!(" {name}=\""))?.1.split('"').next();
    Some((attribute("time")?.parse().ok()?, attribute("classname")?, attribute("name")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_sorted_by_time() {
        let junit = r#"<testsuite name="cli" time="99">
            <testcase name="a::fast" classname="cli" timestamp="2030-01-02T15:04:05Z" time="9.04"/>
            <testcase name="b::slow" classname="cli" time="61.5"><failure/></testcase></testsuite>"#;
        let expected =
            "The slowest of 2 tests, whose times add up to 71 s:\n    61.5 s  cli b::slow\n     9.0 s  cli a::fast\n";
        assert_eq!(slowest(junit), expected);
        assert_eq!(failures(junit), ["cli b::slow"]);
    }
}
