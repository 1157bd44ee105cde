//! Lists of leaderships, oldest first.

use crate::internal as wire;
use types::ContainerId;
use types::history::Leadership;

pub fn to_wire(list: &[Leadership]) -> wire::LeadershipList {
    let convert = |leadership: &Leadership| wire::Leadership { id: leadership.id, first_container: leadership.first.0 };
    wire::LeadershipList { leaderships: list.iter().map(convert).collect() }
}

pub fn from_wire(list: &wire::LeadershipList) -> Vec<Leadership> {
    let convert = |leadership: &wire::Leadership| Leadership {
        id: leadership.id,
        first: ContainerId(leadership.first_container),
    };
    list.leaderships.iter().map(convert).collect()
}
