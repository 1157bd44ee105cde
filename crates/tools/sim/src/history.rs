//! Client histories and a linearisability checker.
//!
//! Uses the search of Wing and Gong (1993) with the memoisation of Lowe (2017): tries every order of calls that
//! respects real time, and visits each combination of call set and state once.

use crate::calls::{Call, Response};
use crate::model::State;
use std::collections::HashSet;
use std::fmt::Write;

/// Maximum number of states that a search visits. A history that needs more is reported as undecided, which means that
/// the test is too large.
const STATES_MAX: usize = 3_000_000;

/// One call of a client, including all its attempts.
#[derive(Clone, Debug)]
pub struct Record {
    pub client: usize,
    pub call: Call,
    pub invoked_us: u64,
    /// The time in microseconds at which the client received the outcome, and the outcome. `None` if the outcome is
    /// unknown.
    pub returned: Option<(u64, Response)>,
}

/// All calls in one test directory, in order of invocation.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub initial: State,
    pub records: Vec<Record>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    Linearisable,
    /// No valid order exists. The text describes the longest valid order and the calls that cannot extend it.
    Violation(String),
    Undecided,
}

/// One level of the depth-first search: a state and the calls to try next.
struct Frame {
    candidates: Vec<usize>,
    next: usize,
    state: State,
}

impl History {
    pub fn check(&self) -> Verdict {
        let definite = self.records.iter().filter(|record| record.returned.is_some()).count();
        let mut done = CallSet(vec![0; self.records.len() / 64 + 1]);
        let mut seen: HashSet<(CallSet, State)> = HashSet::new();
        let mut path: Vec<usize> = Vec::new();
        let mut frames = vec![self.frame(&done, self.initial.clone())];
        let (mut decided, mut deepest, mut visited) = (0, (0, Vec::new(), self.initial.clone()), 0);
        loop {
            if decided == definite {
                return Verdict::Linearisable;
            }
            let Some(frame) = frames.last_mut() else { break };
            let Some(&index) = frame.candidates.get(frame.next) else {
                frames.pop();
                if let Some(last) = path.pop() {
                    done.toggle(last);
                    decided -= usize::from(self.records[last].returned.is_some());
                }
                continue;
            };
            frame.next += 1;
            let record = &self.records[index];
            let response = record.returned.as_ref().map(|(_, response)| response);
            let Some(state) = frame.state.step(&record.call, response) else { continue };
            visited += 1;
            if visited > STATES_MAX {
                return Verdict::Undecided;
            }
            done.toggle(index);
            if !seen.insert((done.clone(), state.clone())) {
                done.toggle(index);
                continue;
            }
            path.push(index);
            decided += usize::from(response.is_some());
            if decided > deepest.0 {
                deepest = (decided, path.clone(), state.clone());
            }
            frames.push(self.frame(&done, state));
        }
        let (_, order, state) = deepest;
        Verdict::Violation(self.explain(&order, &state))
    }

    /// Returns a frame with the calls that may come next: those invoked before any remaining call returned. Calls with
    /// an outcome come first.
    fn frame(&self, done: &CallSet, state: State) -> Frame {
        let remaining = || self.records.iter().enumerate().filter(|(index, _)| !done.contains(*index));
        let first_return = remaining().filter_map(|(_, record)| Some(record.returned.as_ref()?.0)).min();
        let may_be_next = |record: &Record| first_return.is_none_or(|first| record.invoked_us <= first);
        let with_outcome = remaining().filter(|(_, record)| record.returned.is_some() && may_be_next(record));
        let without_outcome = remaining()
            .filter(|(_, record)| record.returned.is_none() && record.call.is_mutation() && may_be_next(record));
        let candidates = with_outcome.chain(without_outcome).map(|(index, _)| index).collect();
        Frame { candidates, next: 0, state }
    }

    fn explain(&self, order: &[usize], state: &State) -> String {
        let mut text = String::new();
        let mut show = |label: &str, index: usize| {
            let record = &self.records[index];
            let end = record.returned.as_ref().map_or("…".to_owned(), |(us, _)| format!("{}", us / 1000));
            let response = record.returned.as_ref().map(|(_, response)| response);
            writeln!(
                text,
                "    {label} #{index} client {} [{}, {end}] ms: {:?} -> {response:?}",
                record.client,
                record.invoked_us / 1000,
                record.call
            )
            .expect("writing to a String cannot fail");
        };
        for index in order.iter().rev().take(12).rev() {
            show("then ", *index);
        }
        let mut done = CallSet(vec![0; self.records.len() / 64 + 1]);
        order.iter().for_each(|index| done.toggle(*index));
        for index in self.frame(&done, state.clone()).candidates {
            show("stuck", index);
        }
        format!("the history is not linearisable; the longest valid order ends with:\n{text}    state {state:?}")
    }
}

/// A bit set of indexes into the history.
#[derive(Clone, PartialEq, Eq, Hash)]
struct CallSet(Vec<u64>);

impl CallSet {
    fn contains(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 == 1
    }
    fn toggle(&mut self, index: usize) {
        self.0[index / 64] ^= 1 << (index % 64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::{Refusal, ReportedEntry};

    fn record(call: Call, from: u64, to: u64, response: Option<Response>) -> Record {
        Record { client: 0, call, invoked_us: from, returned: response.map(|response| (to, response)) }
    }
    fn create(from: u64, to: u64, response: Option<Response>) -> Record {
        record(Call::Create { path: "f".into() }, from, to, response)
    }
    fn stat(from: u64, to: u64, id: i64) -> Record {
        let response = match id {
            0 => Response::Refused(Refusal::NotFound),
            id => Response::Entry(ReportedEntry { name: "f".into(), id, directory: false, owner: 0, length: None }),
        };
        record(Call::Status { path: "f".into() }, from, to, Some(response))
    }
    fn verdict(records: Vec<Record>) -> Verdict {
        History { initial: State::default(), records }.check()
    }

    #[test]
    fn concurrent_calls_may_take_effect_in_either_order() {
        let created = Some(Response::Created(3));
        assert_eq!(
            verdict(vec![create(0, 100, created.clone()), stat(10, 20, 0), stat(30, 40, 3)]),
            Verdict::Linearisable
        );
        assert!(matches!(
            verdict(vec![create(0, 100, created), stat(10, 20, 3), stat(30, 40, 0)]),
            Verdict::Violation(_)
        ));
    }

    #[test]
    fn stale_read_is_detected() {
        assert!(matches!(
            verdict(vec![create(0, 5, Some(Response::Created(3))), stat(10, 20, 0)]),
            Verdict::Violation(_)
        ));
    }

    #[test]
    fn call_without_an_outcome_may_take_effect_late_or_never() {
        let seen_late = vec![create(0, 0, None), stat(10, 20, 0), stat(30, 40, 3)];
        assert_eq!(verdict(seen_late), Verdict::Linearisable);
        assert_eq!(verdict(vec![create(0, 0, None), stat(10, 20, 0)]), Verdict::Linearisable);
        let twice = vec![create(0, 0, None), stat(10, 20, 3), stat(30, 40, 4)];
        assert!(matches!(verdict(twice), Verdict::Violation(_)));
    }

    #[test]
    fn unjustified_refusal_is_detected() {
        let refused = Some(Response::Refused(Refusal::AlreadyExists));
        assert!(matches!(verdict(vec![create(0, 5, refused)]), Verdict::Violation(_)));
    }
}
