use super::*;

fn user_name(rules: &str, principal: &str) -> Result<String, Error> {
    Rules::parse(rules)?.user_name(principal, "EXAMPLE.COM")
}

/// Returns the principal, the user name and the rules of each case.
fn cases() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    include_str!("cases.txt").lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (principal, rest) = line.split_once(' ').expect("three columns");
        let (user, rules) = rest.trim_start().split_once(' ').expect("three columns");
        (principal, user, rules.trim_start())
    })
}

#[test]
fn rules_give_the_results_of_hadoop() {
    for (principal, user, rules) in cases() {
        assert_eq!(user_name(rules, principal).as_deref().unwrap_or("-"), user, "{principal} by {rules}");
    }
}

#[test]
fn reserved_empty_and_escaped_names_are_refused() {
    for (rules, principal, why) in [
        ("DEFAULT", "goosefs:cluster@EXAMPLE.COM", "reserved"),
        ("RULE:[1:$1]s/.*//", "ann@EXAMPLE.COM", "1 to 256 bytes"),
        ("RULE:[2:$2]", r"ann\/admin@EXAMPLE.COM", "neither"),
        ("RULE:[1:$1]s/.$//", "zoë@EXAMPLE.COM", "not a simple name"),
        ("RULE:[1:$1]s/a(?=n)//", "ann@EXAMPLE.COM", "look-around"),
    ] {
        let error = user_name(rules, principal).expect_err("refused").to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn fuzz_auth_to_local() {
    let samples: Vec<_> = cases().map(|(principal, _, rules)| format!("{principal} {rules}").into_bytes()).collect();
    testkit::fuzz::fuzz("auth_to_local", &samples, |bytes| {
        let text = String::from_utf8_lossy(bytes);
        if let Some(Ok(user)) = text.split_once(' ').map(|(principal, rules)| user_name(rules, principal)) {
            assert!(pki::check_holder_name(&user).is_ok() && !user.contains(['@', '/']));
        }
    });
}
