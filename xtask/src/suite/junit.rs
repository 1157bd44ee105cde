//! Reads the JUnit reports of nextest and pytest.

use super::{Suite, Timing};
use anyhow::Result;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Precedes the reason that `testkit::skip` prints. It is repeated here because testkit is slow to build.
const SKIP_MARKER: &str = "TEST SKIPPED: ";
/// Precedes the milliseconds that `tools/report-cpu-time` prints after a Rust test.
pub(super) const CPU_MARKER: &str = "TEST CPU MS: ";
/// The property that `tests/python/cpu_time.py` adds to a Python test.
const CPU_PROPERTY: &str = "cpu_ms";
/// How much of a failure's message is repeated in the summary.
const REASON_CHARS_MAX: usize = 300;

#[derive(Deserialize)]
struct TestSuites {
    #[serde(default)]
    testsuite: Vec<TestSuite>,
}

#[derive(Deserialize)]
struct TestSuite {
    #[serde(default)]
    testcase: Vec<TestCase>,
}

#[derive(Deserialize)]
struct TestCase {
    /// The test binary or the Python module. Empty if pytest could not import the module, which is then in `name`.
    #[serde(rename = "@classname", default)]
    suite: String,
    #[serde(rename = "@name", default)]
    name: String,
    #[serde(rename = "@time", default)]
    seconds: f64,
    #[serde(default)]
    failure: Vec<Outcome>,
    #[serde(default)]
    error: Vec<Outcome>,
    skipped: Option<Outcome>,
    #[serde(rename = "system-err", default)]
    stderr: String,
    #[serde(default)]
    properties: Properties,
}

#[derive(Deserialize, Default)]
struct Properties {
    #[serde(default)]
    property: Vec<Property>,
}

#[derive(Deserialize)]
struct Property {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@value")]
    value: String,
}

#[derive(Deserialize)]
struct Outcome {
    #[serde(rename = "@message", default)]
    reason: String,
}

/// Returns one suite per test binary or Python module. A suite's time is the sum of its tests' times.
pub(super) fn parse(xml: &str) -> Result<Vec<Suite>> {
    let report: TestSuites = quick_xml::de::from_str(xml)?;
    let mut suites = BTreeMap::new();
    for case in report.testsuite.iter().flat_map(|suite| &suite.testcase) {
        let name = if case.suite.is_empty() { &case.name } else { &case.suite };
        let suite = suites.entry(name).or_insert_with(|| Suite { name: name.clone(), ..Suite::default() });
        suite.took += Duration::try_from_secs_f64(case.seconds)?;
        let skipped = case.skipped.as_ref().map(|skipped| skipped.reason.as_str());
        if !case.failure.is_empty() || !case.error.is_empty() {
            suite.failed += 1;
        } else if let Some(reason) = skipped.or_else(|| skip_reason(&case.stderr)) {
            suite.skipped.push(format!("{}: {reason}", case.name));
        } else {
            suite.passed += 1;
        }
    }
    Ok(suites.into_values().collect())
}

/// Returns one line for each failed test, with its name and the start of its message.
pub(super) fn failures(xml: &str) -> Result<Vec<String>> {
    let report: TestSuites = quick_xml::de::from_str(xml)?;
    let describe = |case: &TestCase| {
        let reason = &case.failure.first().or(case.error.first())?.reason;
        let reason: String = reason.replace('\n', " ").chars().take(REASON_CHARS_MAX).collect();
        Some(format!("{} {}: {reason}", case.suite, case.name))
    };
    Ok(report.testsuite.iter().flat_map(|suite| &suite.testcase).filter_map(describe).collect())
}

/// Returns the time of each test, including its setup.
pub(super) fn timings(xml: &str) -> Result<Vec<Timing>> {
    let report: TestSuites = quick_xml::de::from_str(xml)?;
    let timing = |case: &TestCase| {
        Ok(Timing { name: format!("{} {}", case.suite, case.name), took: Duration::try_from_secs_f64(case.seconds)? })
    };
    report.testsuite.iter().flat_map(|suite| &suite.testcase).map(timing).collect()
}

/// Returns the CPU time of each Python or Rust module.
pub(super) fn cpu_times(xml: &str) -> Result<Vec<Timing>> {
    let report: TestSuites = quick_xml::de::from_str(xml)?;
    let mut modules: BTreeMap<String, Duration> = BTreeMap::new();
    for case in report.testsuite.iter().flat_map(|suite| &suite.testcase) {
        if let Some(Timing { name, took }) = python_cpu_time(case).or_else(|| rust_cpu_time(case)) {
            *modules.entry(name).or_default() += took;
        }
    }
    Ok(modules.into_iter().map(|(name, took)| Timing { name, took }).collect())
}

fn python_cpu_time(case: &TestCase) -> Option<Timing> {
    let property = case.properties.property.iter().find(|property| property.name == CPU_PROPERTY)?;
    let module = case.suite.split(".Test").next()?;
    Some(Timing { name: module.to_owned(), took: Duration::from_millis(property.value.parse().ok()?) })
}

fn rust_cpu_time(case: &TestCase) -> Option<Timing> {
    let (_, rest) = case.stderr.rsplit_once(CPU_MARKER)?;
    let name = match case.name.rsplit_once("::") {
        Some((module, _)) => format!("{} {module}", case.suite),
        None => case.suite.clone(),
    };
    Some(Timing { name, took: Duration::from_millis(rest.lines().next()?.parse().ok()?) })
}

fn skip_reason(stderr: &str) -> Option<&str> {
    stderr.lines().find_map(|line| Some(line.split_once(SKIP_MARKER)?.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_summed_by_file() {
        let rust = format!("<system-err>noise\n{CPU_MARKER}1000\n</system-err>");
        let python = "<properties><property name='cpu_ms' value='3000'/></properties>";
        let xml = format!(
            r#"<testsuites><testsuite>
                <testcase classname="rust" name="a::one">{rust}</testcase>
                <testcase classname="rust" name="a::two">{rust}</testcase>
                <testcase classname="rust" name="b::one">{rust}</testcase>
                <testcase classname="s3.test_c" name="one"/>
                <testcase classname="s3.test_c" name="two[::1]">{python}</testcase>
                <testcase classname="s3.test_c.TestClass" name="one">{python}</testcase>
            </testsuite></testsuites>"#
        );
        let timing = |name: &str, seconds| Timing { name: name.into(), took: Duration::from_secs(seconds) };
        assert_eq!(cpu_times(&xml).unwrap(), [timing("rust a", 2), timing("rust b", 1), timing("s3.test_c", 6)]);
    }

    #[test]
    fn skipped_tests_are_not_counted_as_passed_and_never_hide_a_failure() {
        let skip = format!("<system-err>noise\n{}needs root\n</system-err>", testkit::SKIP_MARKER);
        let xml = format!(
            r#"<testsuites><testsuite>
                <testcase classname="rust" name="passes" time="1.5"><system-err></system-err></testcase>
                <testcase classname="rust" name="skips" time="0.5">{skip}</testcase>
                <testcase classname="rust" name="fails"><failure message="a&#10;b">panic</failure>{skip}</testcase>
            </testsuite><testsuite>
                <testcase classname="python" name="skips"><skipped message="no MinIO">where</skipped></testcase>
                <testcase classname="" name="python"><error message="collection failure"/></testcase>
            </testsuite></testsuites>"#
        );
        let suite = |name: &str, seconds, passed, skipped: &str| Suite {
            name: name.into(),
            took: Duration::from_secs(seconds),
            passed,
            failed: 1,
            skipped: vec![skipped.into()],
        };
        let expected = [suite("python", 0, 0, "skips: no MinIO"), suite("rust", 2, 1, "skips: needs root")];
        assert_eq!(parse(&xml).unwrap(), expected);
        assert_eq!(failures(&xml).unwrap(), ["rust fails: a b", " python: collection failure"]);
    }
}
