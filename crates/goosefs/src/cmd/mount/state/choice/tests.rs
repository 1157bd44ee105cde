use super::*;
use crate::cmd::mount::identity::Credentials;

const HOST: &str = "here";
const MOUNT_POINT: &str = "/mnt";

fn identities() -> Vec<Identity> {
    let all_credentials = [
        Credentials::Profile("default".into()),
        Credentials::Profile("bob".into()),
        Credentials::Key("a".into()),
        Credentials::Key("b".into()),
        Credentials::None,
    ];
    let with_uid = |uid| all_credentials.clone().map(|credentials| Identity { uid, credentials });
    [None, Some(1), Some(2)].into_iter().flat_map(with_uid).collect()
}

fn request(identity: Identity) -> Request {
    Request {
        host: HOST.into(),
        mount_point: MOUNT_POINT.into(),
        identity,
        trusts_other_hosts: false,
        ignores_held_state: false,
    }
}

fn candidate(id: u128, mount_points: &[&str], identity: Option<Identity>) -> Candidate {
    Candidate {
        id: Some(id),
        has_original_name: true,
        host: HOST.into(),
        is_shared: false,
        mount_points: mount_points.iter().map(|point| (*point).to_owned()).collect(),
        identity,
        holder: None,
    }
}

fn all_requests() -> Vec<Request> {
    let mut requests = Vec::new();
    for identity in identities() {
        for trusts_other_hosts in [false, true] {
            for ignores_held_state in [false, true] {
                requests.push(Request { trusts_other_hosts, ignores_held_state, ..request(identity.clone()) });
            }
        }
    }
    requests
}

/// Returns every combination of host, mount points, holder and release, for each of `identities`.
fn all_candidates(id: u128, identities: &[Identity]) -> Vec<Candidate> {
    let histories: [&[&str]; 4] = [&[], &[MOUNT_POINT], &["/other"], &["/other", MOUNT_POINT]];
    let holders = [None, Some(Holder::Unexamined), Some(Holder::WithoutChanges), Some(Holder::WithChanges)];
    let mut candidates = Vec::new();
    for identity in identities.iter().cloned().map(Some).chain([None]) {
        for history in histories {
            for holder in holders {
                for (host, is_shared) in [(HOST, false), (HOST, true), ("other", false), ("other", true)] {
                    let plain = candidate(id, history, identity.clone());
                    candidates.push(Candidate { host: host.into(), is_shared, holder, ..plain });
                }
            }
        }
    }
    candidates
}

/// States the rules for a single directory.
fn expected(request: &Request, candidate: &Candidate) -> Choice {
    let create = |obstacle| Choice::Create { passed_over: Some(PassedOver { index: 0, obstacle }) };
    let has_served = candidate.mount_points.iter().any(|point| point == MOUNT_POINT);
    let is_predecessor = candidate.host == HOST && candidate.mount_points == [MOUNT_POINT];
    if candidate.host != HOST && candidate.is_shared && !request.trusts_other_hosts {
        return create(Obstacle::OtherHost);
    }
    if !has_served && candidate.identity.as_ref().is_some_and(|identity| *identity != request.identity) {
        return create(Obstacle::OtherIdentity);
    }
    match candidate.holder {
        Some(Holder::Unexamined) if is_predecessor => return Choice::Wait(0),
        Some(Holder::WithChanges) if is_predecessor && !request.ignores_held_state => return Choice::RefuseHeld(0),
        Some(_) => return create(Obstacle::Held),
        None => {}
    }
    let loses_cache = match &candidate.identity {
        None => !has_served && request.identity.uid.is_some(),
        Some(old) if old.credentials != request.identity.credentials => true,
        Some(old) => old.uid != request.identity.uid && matches!(old.credentials, Credentials::Profile(_)),
    };
    Choice::Adopt { index: 0, keeps_cache: !loses_cache, passed_over: None }
}

#[test]
fn one_directory_is_judged_by_host_mount_point_identity_holder_and_release() {
    let candidates = all_candidates(1, &identities());
    for request in all_requests() {
        assert_eq!(choose(&request, &[]), Choice::Create { passed_over: None });
        for candidate in &candidates {
            let choice = choose(&request, std::slice::from_ref(candidate));
            assert_eq!(choice, expected(&request, candidate), "{request:?} {candidate:?}");
        }
    }
}

#[test]
fn a_second_directory_never_replaces_state_silently_or_passes_a_cache_on() {
    let identities = &identities()[5..7];
    let request = request(identities[0].clone());
    let seconds = all_candidates(2, identities);
    for first in all_candidates(1, identities) {
        for second in &seconds {
            let pair = [first.clone(), second.clone()];
            let alone = pair.each_ref().map(|candidate| expected(&request, candidate));
            match choose(&request, &pair) {
                Choice::Adopt { index, keeps_cache, passed_over } => {
                    assert_eq!(alone[index], Choice::Adopt { index: 0, keeps_cache, passed_over: None }, "{pair:?}");
                    let other = &pair[1 - index];
                    let is_expected = has_served(&request, other) && (other.host == HOST || !other.is_shared);
                    assert!(!is_expected || has_served(&request, &pair[index]) || passed_over.is_some(), "{pair:?}");
                }
                Choice::Create { passed_over } => {
                    assert!(passed_over.is_some(), "{pair:?}");
                    assert!(alone.iter().all(|choice| matches!(choice, Choice::Create { .. })), "{pair:?}");
                }
                Choice::Wait(index) => assert_eq!(alone[index], Choice::Wait(0), "{pair:?}"),
                Choice::RefuseHeld(index) => assert_eq!(alone[index], Choice::RefuseHeld(0), "{pair:?}"),
                Choice::RefuseCopies(..) => panic!("the ids differ: {pair:?}"),
            }
        }
    }
}

#[test]
fn the_state_that_has_served_the_mount_point_last_comes_first() {
    let request = request(identities().remove(0));
    let own = Some(request.identity.clone());
    let candidates = [
        candidate(1, &["/other"], None),
        candidate(2, &["/other"], own.clone()),
        candidate(3, &["/other", MOUNT_POINT], own.clone()),
        candidate(4, &[MOUNT_POINT], own),
    ];
    for index in 0..candidates.len() {
        let choice = choose(&request, &candidates[..=index]);
        assert_eq!(choice, Choice::Adopt { index, keeps_cache: true, passed_over: None });
    }
}

#[test]
fn of_two_directories_with_one_id_only_the_original_is_used() {
    let request = request(identities().remove(0));
    let original = candidate(1, &["/other"], None);
    let copy = Candidate { has_original_name: false, ..candidate(1, &[MOUNT_POINT], None) };
    let held = Candidate { holder: Some(Holder::Unexamined), ..original.clone() };
    let adopt = |index| Choice::Adopt { index, keeps_cache: true, passed_over: None };
    assert_eq!(choose(&request, std::slice::from_ref(&copy)), adopt(0));
    assert_eq!(choose(&request, &[copy.clone(), original]), adopt(1));
    assert_eq!(choose(&request, &[copy.clone(), copy.clone()]), Choice::RefuseCopies(0, 1));
    let passed_over = Some(PassedOver { index: 1, obstacle: Obstacle::Held });
    assert_eq!(choose(&request, &[copy, held]), Choice::Create { passed_over });
}
