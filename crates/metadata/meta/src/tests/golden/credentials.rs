//! Golden bytes of the entries and records of tokens and revoked certificates.

use super::*;
use crate::credentials::{revoked_key, token_key};
use crate::tests::credentials::new_token;

#[test]
fn credential_entries_and_records_are_pinned() {
    let ordinary = new_token(7, Some(Revocable::Token(TokenId(6))));
    let delegated = Token {
        revoked: Some(UnixMs(2)),
        delegation: Some(Delegation { renewer: "r".into(), max_expires: UnixMs(3) }),
        ..new_token(7, Some(Revocable::Certificate("a".into())))
    };
    let revoked =
        RevokedCertificate { serial: "a".into(), name: "n".into(), revoked: UnixMs(1), expires: Some(UnixMs(2)) };
    let mut text = line("token", &delegated) + &line("revoked-certificate", &revoked);
    for op in [
        CredentialOp::CreateToken(Box::new(ordinary)),
        CredentialOp::RenewToken { id: TokenId(7), expires: UnixMs(2) },
        CredentialOp::RevokeCertificate(revoked),
    ] {
        text += &line("entry", &entry(Op::Credential(op)));
    }
    text += &format!("key {}\nkey {}\n", hex(&token_key(TokenId(7))), hex(&revoked_key("a")));
    expect_file!["../../../golden/credentials.txt"].assert_eq(&text);
}
