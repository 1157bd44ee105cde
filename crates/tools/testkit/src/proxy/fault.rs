//! Fault kinds, triggers and frequencies.

use crate::data::mix;
use std::time::Duration;
use tokio::sync::watch;

/// The body that a fault applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// From the client to the server.
    Request,
    /// From the server to the client.
    Response,
}

/// A fault that is injected into one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The request reaches the server this much later.
    Delay(Duration),
    /// The proxy responds with this status and the corresponding S3 error, without contacting the server. 503 is
    /// `SlowDown`.
    Status(u16),
    /// The connection is reset after `after_bytes` bytes of the body, or at the end of a shorter body. With 0, it is
    /// reset before the body.
    Cut { side: Side, after_bytes: u64 },
    /// The response body stops after `after_bytes` bytes, short of its `Content-Length`, and the connection closes
    /// normally.
    Truncate { after_bytes: u64 },
    /// The body stalls after `after_bytes` bytes. The connection stays open until the rules are cleared or the proxy is
    /// dropped.
    Hang { side: Side, after_bytes: u64 },
    /// The proxy buffers the whole request, and forwards it only when the rules are cleared, even if the client has
    /// disconnected by then. Other faults of the request are ignored.
    Late,
    /// The proxy receives the whole request, and neither forwards nor answers it. The connection stays open until the
    /// client closes it or the rules are cleared.
    Unanswered,
    /// One bit of the body's byte at offset `at` is flipped. A shorter body is unchanged.
    Flip { side: Side, at: u64 },
    /// This number is added to the response's `Content-Length`. If it is negative, the rest of the body is dropped and
    /// the response looks complete. If it is positive, the connection closes before the declared length.
    Length(i64),
}

/// How often a rule injects its fault.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Frequency {
    Always,
    Times(u64),
    /// With a probability of `out_of_2_32` in 2^32, determined by the seed and the number of matching requests so far.
    Random {
        out_of_2_32: u64,
        seed: u64,
    },
}

/// A fault, and the requests that it applies to.
#[derive(Clone, Debug)]
pub struct Rule {
    fault: Fault,
    method: Option<String>,
    path_part: Option<String>,
    skip: u64,
    frequency: Frequency,
}

impl Rule {
    /// Returns a rule that applies to every request until it is removed.
    pub fn always(fault: Fault) -> Rule {
        Rule { fault, method: None, path_part: None, skip: 0, frequency: Frequency::Always }
    }

    /// Returns a rule that applies to the next `count` requests.
    pub fn times(count: u64, fault: Fault) -> Rule {
        Rule { frequency: Frequency::Times(count), ..Rule::always(fault) }
    }

    /// Returns a rule that applies to the next request.
    pub fn once(fault: Fault) -> Rule {
        Rule::times(1, fault)
    }

    /// Returns a rule that applies to each request with the probability `fraction`, from 0 to 1. The same seed selects
    /// the same positions in the sequence of requests.
    pub fn fraction(fraction: f64, seed: u64, fault: Fault) -> Rule {
        assert!((0.0..=1.0).contains(&fraction), "the fraction must be between 0 and 1, but is {fraction}");
        // Floating point has no lossless conversion; the value lies within [0, 2^32].
        let out_of_2_32 = (fraction * 4_294_967_296.0) as u64;
        Rule { frequency: Frequency::Random { out_of_2_32, seed }, ..Rule::always(fault) }
    }

    /// Restricts the rule to requests with this method.
    pub fn method(mut self, method: &str) -> Rule {
        self.method = Some(method.to_owned());
        self
    }

    /// Restricts the rule to requests whose target (the path and query, as sent) contains `part`.
    pub fn path(mut self, part: &str) -> Rule {
        self.path_part = Some(part.to_owned());
        self
    }

    /// Exempts the first `count` matching requests.
    pub fn skip(mut self, count: u64) -> Rule {
        self.skip = count;
        self
    }

    fn matches(&self, method: &str, path: &str) -> bool {
        self.method.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(method))
            && self.path_part.as_ref().is_none_or(|part| path.contains(part))
    }
}

/// Identifies an injected rule.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RuleId(u64);

/// The faults to inject into one request.
pub(super) struct Faults {
    pub list: Vec<Fault>,
    /// Changes when the rules are cleared after this request was matched. A test that has seen the hit may clear the
    /// rules before the request reaches its fault.
    pub cleared: watch::Receiver<u64>,
}

impl Faults {
    /// Returns an empty list of faults that observes the same clearing of the rules.
    pub(super) fn none(&self) -> Faults {
        Faults { list: Vec::new(), cleared: self.cleared.clone() }
    }
}

pub(super) struct Rules {
    next_id: u64,
    rules: Vec<Injected>,
    cleared: watch::Sender<u64>,
}

struct Injected {
    id: RuleId,
    rule: Rule,
    /// Number of matching requests so far.
    seen: u64,
    hits: u64,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { next_id: 0, rules: Vec::new(), cleared: watch::channel(0).0 }
    }
}

impl Rules {
    pub(super) fn add(&mut self, rule: Rule) -> RuleId {
        self.next_id += 1;
        let id = RuleId(self.next_id);
        self.rules.push(Injected { id, rule, seen: 0, hits: 0 });
        id
    }

    pub(super) fn remove(&mut self, id: RuleId) {
        self.rules.retain(|injected| injected.id != id);
    }

    pub(super) fn clear(&mut self) {
        self.rules.clear();
        self.cleared.send_modify(|count| *count += 1);
    }

    pub(super) fn hits(&self, id: RuleId) -> u64 {
        self.rules.iter().find(|injected| injected.id == id).map_or(0, |injected| injected.hits)
    }

    /// Returns the faults for a request, in the order in which their rules were added.
    pub(super) fn decide(&mut self, method: &str, path: &str) -> Faults {
        let mut list = Vec::new();
        for injected in &mut self.rules {
            if !injected.rule.matches(method, path) {
                continue;
            }
            injected.seen += 1;
            let Some(position) = injected.seen.checked_sub(injected.rule.skip + 1) else { continue };
            let happens = match injected.rule.frequency {
                Frequency::Always => true,
                Frequency::Times(count) => position < count,
                Frequency::Random { out_of_2_32, seed } => mix(seed ^ mix(position)) >> 32 < out_of_2_32,
            };
            if happens {
                injected.hits += 1;
                list.push(injected.rule.fault.clone());
            }
        }
        Faults { list, cleared: self.cleared.subscribe() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULT: Fault = Fault::Status(503);

    fn decide(rule: Rule, count: usize) -> Vec<bool> {
        let mut rules = Rules::default();
        rules.add(rule);
        (0..count).map(|_| !rules.decide("GET", "/bucket/key?list-type=2").list.is_empty()).collect()
    }

    #[test]
    fn rules_match_by_method_path_and_count() {
        assert_eq!(decide(Rule::times(2, FAULT).skip(1), 4), [false, true, true, false]);
        assert_eq!(decide(Rule::always(FAULT).method("get"), 2), [true, true]);
        assert_eq!(decide(Rule::always(FAULT).method("PUT"), 1), [false]);
        assert_eq!(decide(Rule::always(FAULT).path("list-type"), 1), [true]);
        assert_eq!(decide(Rule::always(FAULT).path("uploads"), 1), [false]);
    }

    #[test]
    fn fraction_is_approximate_and_deterministic_per_seed() {
        let hit = |seed: u64| decide(Rule::fraction(0.2, seed, FAULT), 10_000);
        let count = hit(1).iter().filter(|hit| **hit).count();
        assert!((1800..2200).contains(&count), "{count} of 10000");
        assert_eq!(hit(1), hit(1));
        assert_ne!(hit(1), hit(2));
        assert!(decide(Rule::fraction(1.0, 3, FAULT), 1000).iter().all(|hit| *hit));
        assert!(!decide(Rule::fraction(0.0, 3, FAULT), 1000).iter().any(|hit| *hit));
    }
}
