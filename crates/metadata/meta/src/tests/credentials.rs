//! Tokens and revoked certificates.

use super::world::*;
use crate::*;
use types::{Entropy, Mode, SeededRng, UnixMs};

const EXPIRES: UnixMs = UnixMs(1_000);
const MONTH_LATER: UnixMs = UnixMs(30 * 86_400_000);

pub fn new_token(id: u64, parent: Option<Revocable>) -> Token {
    let (user, creator) = ("ann".to_owned(), "c".to_owned());
    Token {
        id: TokenId(id),
        hash: vec![9],
        user,
        creator,
        parent,
        created: UnixMs(1),
        expires: EXPIRES,
        revoked: None,
        delegation: None,
    }
}

fn new_world() -> World {
    let mut world = World::with("");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_CREDENTIALS })).outcome.unwrap();
    world.wall = Some(UnixMs(1));
    world
}

fn run(world: &mut World, op: CredentialOp) -> bool {
    world.run(Op::Credential(op)).outcome.is_ok()
}

fn add(world: &mut World, token: Token) -> bool {
    let created = world.wall.unwrap();
    run(world, CredentialOp::CreateToken(Box::new(Token { created, ..token })))
}

fn revoke_serial(world: &mut World, serial: &str, expires: Option<UnixMs>) {
    let record =
        RevokedCertificate { serial: serial.into(), name: String::new(), revoked: world.wall.unwrap(), expires };
    assert!(run(world, CredentialOp::RevokeCertificate(record)));
}

fn unrevoked(world: &World) -> Vec<u64> {
    tokens(&world.store, TokenId(0), 100).unwrap().iter().filter(|it| it.revoked.is_none()).map(|it| it.id.0).collect()
}

#[test]
fn retried_creation_neither_fails_nor_revives_a_token() {
    let mut world = new_world();
    assert!(add(&mut world, new_token(1, None)));
    assert!(!add(&mut world, Token { hash: vec![8], ..new_token(1, None) }));
    assert!(run(&mut world, CredentialOp::RevokeToken(TokenId(1))));
    assert!(add(&mut world, new_token(1, None)));
    assert!(unrevoked(&world).is_empty());
}

#[test]
fn revocation_reaches_all_descendants_and_prevents_new_ones() {
    let mut world = new_world();
    let (certificate, child_of) = (Some(Revocable::Certificate("a".into())), |id| Some(Revocable::Token(TokenId(id))));
    for (id, parent) in [(5, certificate.clone()), (4, child_of(5)), (3, child_of(4)), (2, child_of(3)), (1, None)] {
        assert!(add(&mut world, new_token(id, parent)));
    }
    assert!(run(&mut world, CredentialOp::RevokeToken(TokenId(3))));
    assert_eq!(unrevoked(&world), [1, 4, 5]);
    revoke_serial(&mut world, "a", None);
    assert_eq!(unrevoked(&world), [1]);
    assert!(!add(&mut world, new_token(6, certificate)));
    assert!(!add(&mut world, new_token(6, child_of(4))));
}

#[test]
fn renewal_only_extends_a_live_token_up_to_its_maximum_age() {
    let mut world = new_world();
    let delegation = Some(Delegation { renewer: "yarn".into(), max_expires: UnixMs(3_000) });
    for id in [1, 2] {
        assert!(add(&mut world, Token { delegation: delegation.clone(), ..new_token(id, None) }));
    }
    for (requested, granted) in [(2_000, 2_000), (1_500, 2_000), (9_000, 3_000)] {
        assert!(run(&mut world, CredentialOp::RenewToken { id: TokenId(1), expires: UnixMs(requested) }));
        assert_eq!(token(&world.store, TokenId(1)).unwrap().unwrap().expires, UnixMs(granted));
    }
    assert!(run(&mut world, CredentialOp::RevokeToken(TokenId(2))));
    assert!(!run(&mut world, CredentialOp::RenewToken { id: TokenId(2), expires: UnixMs(2_000) }));
}

#[test]
fn records_and_markers_are_collected_long_after_their_end() {
    let mut world = new_world();
    assert!(add(&mut world, new_token(1, None)));
    world.run(Op::Freshness(FreshnessOp::SuspendRules)).outcome.unwrap();
    for (serial, expires) in [("a", Some(EXPIRES)), ("b", None), ("b", Some(EXPIRES))] {
        revoke_serial(&mut world, serial, expires);
    }
    world.wall = Some(EXPIRES);
    assert!(add(&mut world, new_token(2, None)));
    assert_eq!(suspended_tokens(&world.store).unwrap(), [new_token(1, None)]);

    world.wall = Some(MONTH_LATER);
    assert!(add(&mut world, new_token(3, None)));
    revoke_serial(&mut world, "c", None);
    assert_eq!((unrevoked(&world), count_suspended(&world.store, 1).unwrap()), (vec![3], 0));
    let serials: Vec<String> = revoked_certificates(&world.store).unwrap().into_iter().map(|it| it.serial).collect();
    assert_eq!(serials, ["b", "c"]);
}

#[test]
fn private_namespace_can_be_opened_even_if_it_is_read_only() {
    let spec = MountSpec { read_only: true, ..spec("s3://bucket/n") };
    let mut world = new_world();
    world.run(Op::CreatePrivateMount(CreateMount { name: name("n"), spec })).outcome.unwrap();
    assert_eq!(world.status("/n").spot.inode.mode, Mode::new(0o750));
    let chmod =
        |recursive| Op::SetAttribute(SetAttribute { mode: Some(Mode::new(0o755)), recursive, ..attributes("/n") });
    assert_eq!(world.run(chmod(true)).outcome, Err(Reject::ReadOnly(path("/n"))));
    assert_eq!(world.run(chmod(false)).outcome, Ok(Done::Inode(world.inode("/n"))));
}

fn index_tokens(world: &mut World) {
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_TOKEN_INDEX })).outcome.unwrap();
}

#[test]
fn the_index_covers_earlier_tokens_and_is_collected_with_them() {
    let mut world = new_world();
    let child_of = |id| Some(Revocable::Token(TokenId(id)));
    assert!(add(&mut world, new_token(5, Some(Revocable::Certificate("a".into())))));
    assert!(add(&mut world, new_token(4, child_of(5))));
    index_tokens(&mut world);
    for (id, parent) in [(3, child_of(4)), (u64::MAX, child_of(3)), (1, Some(Revocable::Certificate("ab".into())))] {
        assert!(add(&mut world, new_token(id, parent)));
    }
    assert_eq!(token_index::count(&world.store, "ann").unwrap(), 5);
    assert!(run(&mut world, CredentialOp::RevokeToken(TokenId(3))));
    assert_eq!(unrevoked(&world), [1, 4, 5]);
    revoke_serial(&mut world, "a", None);
    assert_eq!(unrevoked(&world), [1]);

    world.wall = Some(MONTH_LATER);
    assert!(add(&mut world, new_token(2, None)));
    assert_eq!(token_index::count(&world.store, token_index::CLUSTER).unwrap(), 1);
    let children = StateKey::TokenChild;
    assert!(world.store.scan(Family::State, children.bytes(), &children.end(), 1).unwrap().is_empty());
}

/// Creates tokens for one user at an even rate, each valid for a day. Returns the number of records at the end.
fn issue_daily(per_day: i64, days: i64) -> u64 {
    const DAY_MS: i64 = 86_400_000;
    let mut world = new_world();
    index_tokens(&mut world);
    let ids = SeededRng::new(1);
    for number in 0..per_day * days {
        let created = UnixMs(number * DAY_MS / per_day);
        let token = Token { created, expires: UnixMs(created.0 + DAY_MS), ..new_token(ids.next_u64(), None) };
        let op = Op::Credential(CredentialOp::CreateToken(Box::new(token)));
        // `World::run` would check all records after each entry.
        let batch = [world.entry(root_user(), None, op)];
        let (changes, applied) = world.namespace.apply(&world.store, &batch).unwrap();
        assert_eq!(applied[0].outcome, Ok(Done::Nothing));
        world.store.apply(&changes);
    }
    let records = token_index::count(&world.store, "ann").unwrap();
    assert_eq!(records, crate::credentials::all_tokens(&world.store).unwrap().len() as u64);
    records
}

#[test]
fn a_service_account_holds_more_than_2000_tokens() {
    assert_eq!(issue_daily(2_001, 1), 2_001);
}

mod full_suite {
    #[test]
    fn a_service_account_obtains_100000_tokens_a_day_and_expired_ones_are_collected() {
        let records = super::issue_daily(100_000, 3);
        assert!((100_000..115_000).contains(&records), "{records}");
    }
}
