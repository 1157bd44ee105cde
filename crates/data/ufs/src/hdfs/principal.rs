//! Expands `_HOST` in a Kerberos principal, so that one property serves every master and worker.

use std::net::IpAddr;

/// Replaces the instance in `service/_HOST@REALM` with the host name in lower case, as Hadoop does.
pub fn expand(principal: &str, host_name: impl FnOnce() -> String) -> String {
    match principal.split_once("/_HOST") {
        Some((service, realm)) if !service.contains('/') && (realm.is_empty() || realm.starts_with('@')) => {
            format!("{service}/{}{realm}", host_name().to_lowercase())
        }
        Some(_) | None => principal.to_owned(),
    }
}

/// Returns the name that this host's address resolves to, or else its configured name. Blocks on the resolver.
pub fn canonical_host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    // Java prefers IPv4.
    let address = dns_lookup::lookup_host(&name).ok().and_then(|addresses| addresses.min_by_key(IpAddr::is_ipv6));
    let canonical = address.and_then(|address| dns_lookup::lookup_addr(&address).ok());
    canonical.filter(|canonical| canonical.parse::<IpAddr>().is_err()).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_instance_is_expanded() {
        let expanded = |principal| expand(principal, || "Node1.Example.com".to_owned());
        assert_eq!(expanded("goosefs/_HOST@EXAMPLE.COM"), "goosefs/node1.example.com@EXAMPLE.COM");
        assert_eq!(expanded("goosefs/_HOST"), "goosefs/node1.example.com");
        for literal in ["alice@R", "_HOST@R", "a/_HOSTS@R", "a/_host@R", "a/b/_HOST@R", "a/b@_HOST"] {
            assert_eq!(expanded(literal), literal);
        }
    }
}
