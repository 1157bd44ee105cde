//! Chooses the proxy for a request, by the rules of boto3.

use crate::object::options::Proxy;
use crate::object::s3::host_of;
use reqwest::{NoProxy, Url};

/// The credential service of ECS, which a relative URI names.
const CONTAINER_SERVICE_HOST: &str = "169.254.170.2";

/// Returns the rule for the client of the bucket at `bucket_url`. A store's `own` proxy replaces the variables.
pub fn choose(bucket_url: &str, own: Option<&Proxy>) -> reqwest::Proxy {
    let container_service = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").and_then(|url| Url::parse(&url).ok());
    // The service is on this host, and its requests carry the container's token.
    let is_container_service = move |url: &Url| {
        url.host_str() == Some(CONTAINER_SERVICE_HOST)
            || container_service.as_ref().is_some_and(|service| service.origin() == url.origin())
    };
    if let Some(Proxy(proxy)) = own.cloned() {
        // Requests to an instance's metadata service must not go through the proxy.
        let host = host_of(bucket_url);
        return reqwest::Proxy::custom(move |url| {
            let is_remote = url.scheme() == "https" || url.host_str() == host.as_deref();
            (is_remote && !is_container_service(url)).then(|| proxy.clone())
        });
    }
    let http = variable("http_proxy").or_else(|| variable("all_proxy"));
    let https = variable("https_proxy").or_else(|| variable("all_proxy"));
    let exceptions = variable("no_proxy").unwrap_or_default();
    let excepted_hosts = NoProxy::from_string(&exceptions);
    let rule = reqwest::Proxy::custom(move |url| {
        let proxy = if url.scheme() == "https" { &https } else { &http };
        proxy.clone().filter(|_| !is_container_service(url) && !is_excepted(url, &exceptions))
    });
    rule.no_proxy(excepted_hosts)
}

/// Matches `*` and the entries that have a port. [`NoProxy`] matches names and networks.
fn is_excepted(url: &Url, exceptions: &str) -> bool {
    let address =
        format!(".{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
    let is_match = |entry: &str| address.ends_with(&format!(".{}", entry.trim_start_matches('.').to_lowercase()));
    exceptions.split(',').map(str::trim).any(|entry| entry == "*" || is_match(entry))
}

/// Returns a variable that is not empty, in the given spelling or else in upper case.
fn variable(name: &str) -> Option<String> {
    let value = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    value(name).or_else(|| value(&name.to_uppercase()))
}
