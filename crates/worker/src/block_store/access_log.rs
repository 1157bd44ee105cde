//! Buffers block accesses for the cache advisor, to keep its work off the read path.

use parking_lot::Mutex;
use tier::{Advisor, Event, Outlook, Room};

/// Events between two tidyings, 2 MB of them. Of what comes while so many wait the advisor never hears.
const EVENTS_MAX: usize = 1 << 16;

pub(super) struct AccessLog {
    events: Mutex<Vec<Event>>,
    advisor: Mutex<Advisor>,
}

impl AccessLog {
    pub fn new(advisor: Advisor) -> AccessLog {
        AccessLog { events: Mutex::default(), advisor: Mutex::new(advisor) }
    }

    /// Never waits. Returns whether it is time to pass the events on.
    pub fn note(&self, event: Event) -> bool {
        let mut events = self.events.lock();
        if events.len() < EVENTS_MAX {
            events.push(event);
        }
        events.len() == EVENTS_MAX / 2
    }

    /// Tells the advisor what came since the last time. Cost: some microseconds an event at most.
    pub fn pass_on(&self, room: Room) {
        let events = std::mem::take(&mut *self.events.lock());
        let mut advisor = self.advisor.lock();
        advisor.resize(room);
        events.into_iter().for_each(|event| advisor.note(event));
    }

    pub fn try_outlook(&self) -> Option<Outlook> {
        self.advisor.try_lock().map(|advisor| advisor.outlook())
    }

    pub fn outlook(&self) -> Outlook {
        self.advisor.lock().outlook()
    }
}
