//! Chooses the state directory of a mount, without any I/O.
//!
//! State holds links and modes, so a mount point keeps its state whatever the identity. A cache holds the store's data,
//! so it stays only with its identity.

#[cfg(test)]
mod tests;

use crate::cmd::mount::identity::Identity;

/// The mount that needs a state directory.
#[derive(Clone, Debug)]
pub struct Request {
    pub host: String,
    pub mount_point: String,
    pub identity: Identity,
    /// The user has named the directory, and so vouches that no other host is using it.
    pub trusts_other_hosts: bool,
    pub ignores_held_state: bool,
}

/// A state directory of the same store.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// `None` if it cannot be read.
    pub id: Option<u128>,
    pub has_original_name: bool,
    /// The host that has used it last.
    pub host: String,
    /// Hosts can reach it through a shared file system.
    pub is_shared: bool,
    /// The latest comes first.
    pub mount_points: Vec<String>,
    /// `None` for the state of releases before 0.7.0.
    pub identity: Option<Identity>,
    pub holder: Option<Holder>,
}

/// What is known about the running mount that has locked a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holder {
    Unexamined,
    /// It has no link, and no rights that differ from those in new state.
    WithoutChanges,
    WithChanges,
}

/// The numbers are indexes of candidates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice {
    Adopt {
        index: usize,
        keeps_cache: bool,
        passed_over: Option<PassedOver>,
    },
    Create {
        passed_over: Option<PassedOver>,
    },
    /// The previous mount at this mount point holds it. Wait for that to end, and otherwise examine it.
    Wait(usize),
    /// Other state would hide the links and rights that the previous mount still holds.
    RefuseHeld(usize),
    /// Two directories have one id, and neither is known to be the copy.
    RefuseCopies(usize, usize),
}

/// State that the user may expect, and must be told about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PassedOver {
    pub index: usize,
    pub obstacle: Obstacle,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    OtherHost,
    OtherIdentity,
    Held,
}

/// The relation of a candidate to a request, the closest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relation {
    LastServedHere,
    OnceServedHere,
    SameIdentity,
    UnknownIdentity,
    OtherIdentity,
    OtherHost,
}

/// Of equally suitable candidates, chooses the first.
pub fn choose(request: &Request, candidates: &[Candidate]) -> Choice {
    let twins = |index: usize| {
        let id = candidates[index].id;
        (0..candidates.len()).filter(move |other| *other != index && id.is_some() && candidates[*other].id == id)
    };
    let is_original = |index: usize| candidates[index].has_original_name;
    let is_copy = |index: usize| !is_original(index) && twins(index).any(is_original);
    let mut order: Vec<usize> = (0..candidates.len()).filter(|index| !is_copy(*index)).collect();
    order.sort_by_key(|index| (relation(request, &candidates[*index]), candidates[*index].host != request.host));

    let mut passed_over: Option<PassedOver> = None;
    for index in order {
        let candidate = &candidates[index];
        let obstacle = match relation(request, candidate) {
            Relation::OtherHost => Obstacle::OtherHost,
            Relation::OtherIdentity => Obstacle::OtherIdentity,
            _ if candidate.holder.is_some() => Obstacle::Held,
            _ => {
                if let Some(twin) = twins(index).find(|twin| !is_copy(*twin)) {
                    return Choice::RefuseCopies(index, twin);
                }
                let passed_over = passed_over.filter(|it| has_served(request, &candidates[it.index]));
                return Choice::Adopt { index, keeps_cache: keeps_cache(request, candidate), passed_over };
            }
        };
        if relation(request, candidate) == Relation::LastServedHere && candidate.host == request.host {
            match candidate.holder {
                Some(Holder::Unexamined) => return Choice::Wait(index),
                Some(Holder::WithChanges) if !request.ignores_held_state => return Choice::RefuseHeld(index),
                _ => {}
            }
        }
        passed_over.get_or_insert(PassedOver { index, obstacle });
    }
    Choice::Create { passed_over }
}

fn relation(request: &Request, candidate: &Candidate) -> Relation {
    // The locks of a shared file system may be local to each host. On a local disk, a container's name may change.
    if candidate.is_shared && candidate.host != request.host && !request.trusts_other_hosts {
        return Relation::OtherHost;
    }
    if candidate.mount_points.first() == Some(&request.mount_point) {
        return Relation::LastServedHere;
    }
    if has_served(request, candidate) {
        return Relation::OnceServedHere;
    }
    match &candidate.identity {
        Some(identity) if *identity == request.identity => Relation::SameIdentity,
        Some(_) => Relation::OtherIdentity,
        None => Relation::UnknownIdentity,
    }
}

fn has_served(request: &Request, candidate: &Candidate) -> bool {
    candidate.mount_points.contains(&request.mount_point)
}

fn keeps_cache(request: &Request, candidate: &Candidate) -> bool {
    match &candidate.identity {
        Some(identity) => identity.shares_cache_with(&request.identity),
        // A mount for a certain user at a new mount point is probably another line of fstab.
        None => has_served(request, candidate) || request.identity.uid.is_none(),
    }
}
