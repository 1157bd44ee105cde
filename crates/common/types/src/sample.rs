//! The current value of a metric, together with its declaration.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SampleKind {
    /// The value only grows, until the process restarts.
    Counter,
    Gauge,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Sample {
    pub kind: SampleKind,
    pub name: String,
    /// A description for operators, without a final period.
    pub help: &'static str,
    /// Integers are exact up to 2^53.
    pub value: f64,
}

impl Sample {
    pub fn new(kind: SampleKind, name: impl Into<String>, help: &'static str, value: u64) -> Sample {
        Sample { kind, name: name.into(), help, value: value as f64 }
    }

    pub fn counter(name: impl Into<String>, help: &'static str, value: u64) -> Sample {
        Sample::new(SampleKind::Counter, name, help, value)
    }

    pub fn gauge(name: impl Into<String>, help: &'static str, value: u64) -> Sample {
        Sample::new(SampleKind::Gauge, name, help, value)
    }
}
