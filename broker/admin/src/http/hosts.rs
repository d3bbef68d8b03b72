//! Checks the `Host` header of callers who have not signed in.
//!
//! A web site can make its own name point to an address in this network, or to this machine. The browser then treats its pages as
//! our own, so they could read and change everything that an HTTP port offers. But the `Host` header contains the name of
//! that site, which is not one of the cluster's names.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::http::{HeaderMap, Uri, header};
use ottla_metadata::config::get_list;
use ottla_metadata::image::MetadataImage;

use super::printable;

/// More names for the HTTP ports, for example if there is a proxy.
pub const HOSTS: &str = "ottla.http.hosts";
/// Properties that name hosts of the cluster: `NAME://host:port`, `id@host:port`, `host:port`.
const ADDRESSES: [&str; 4] =
    ["advertised.listeners", "listeners", "controller.quorum.voters", "controller.quorum.bootstrap.servers"];

/// The host that a request names, without the port; `None`: it names none, as no browser does.
pub(super) fn named<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a str> {
    let by_header = headers.get(header::HOST).map(|host| printable(host).unwrap_or("?"));
    uri.authority().map(axum::http::uri::Authority::as_str).or(by_header).map(without_port)
}

fn without_port(text: &str) -> &str {
    let host = match text.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(text, |(address, _)| address),
        None => text.rsplit_once(':').map_or(text, |(host, _)| host),
    };
    host.trim_end_matches('.')
}

/// Whether a name is one of this node or of its cluster. An address is no name: nobody can have it lead elsewhere.
pub(super) fn is_ours(host: &str, properties: &BTreeMap<String, String>, image: &MetadataImage) -> bool {
    let is_it = |name: &str| !name.is_empty() && name.trim_end_matches('.').eq_ignore_ascii_case(host);
    let lower = host.to_ascii_lowercase();
    if host.parse::<IpAddr>().is_ok() || lower == "localhost" || lower.ends_with(".localhost") {
        return true;
    }
    let of_address = |text: &str| {
        let text = text.rsplit_once("://").map_or(text, |(_, address)| address);
        is_it(without_port(text.rsplit_once('@').map_or(text, |(_, address)| address)))
    };
    is_it(&rustix::system::uname().nodename().to_string_lossy())
        || get_list(properties, HOSTS).into_iter().any(is_it)
        || ADDRESSES.iter().any(|name| get_list(properties, name).into_iter().any(of_address))
        || image.brokers().any(|broker| {
            of_address(&broker.grpc_endpoint) || broker.endpoints.iter().any(|endpoint| is_it(&endpoint.host))
        })
}

/// What proxies add. One on this machine, or beside a pod, makes everybody come from here.
const OF_PROXIES: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// Whether a request was made on this machine, or through a tunnel that ends here.
pub fn is_local(from: IpAddr, uri: &Uri, headers: &HeaderMap) -> bool {
    let is_loopback = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
    };
    from.to_canonical().is_loopback()
        && named(uri, headers).is_none_or(is_loopback)
        && !OF_PROXIES.iter().any(|name| headers.contains_key(*name))
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;

    #[test]
    fn names_of_the_cluster_are_ours_and_no_others() {
        let properties: BTreeMap<String, String> = [
            ("advertised.listeners", "INSIDE://ottla-1:19092,OUTSIDE://kafka.example:9092"),
            ("controller.quorum.voters", "1@ottla-1.ottla:9093, 2@ottla-2.ottla:9093"),
            (HOSTS, "console.example"),
        ]
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
        let image = MetadataImage::default();
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        for ours in [
            "127.0.0.1",
            "10.1.2.3",
            "::1",
            "localhost",
            "LocalHost",
            "x.localhost",
            "ottla-1",
            "OTTLA-1",
            "kafka.example",
            "ottla-2.ottla",
            "console.example",
            &machine,
        ] {
            assert!(is_ours(ours, &properties, &image), "{ours}");
        }
        for other in
            ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "ottla", "example", "", "?"]
        {
            assert!(!is_ours(other, &properties, &image), "{other}");
        }
    }

    #[test]
    fn whoever_comes_by_a_proxy_is_not_from_here() {
        let of = |from: &str, pairs: &[(&'static str, &'static str)]| {
            let headers = pairs
                .iter()
                .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), HeaderValue::from_static(value)));
            is_local(from.parse().unwrap(), &Uri::from_static("/"), &headers.collect())
        };
        let host = ("host", "localhost:9644");
        assert!(
            of("127.0.0.1", &[host]) && of("::1", &[]) && of("::ffff:127.0.0.1", &[("host", "127.0.0.1:1")])
        );
        assert!(!of("10.0.0.1", &[host]));
        assert!(!of("127.0.0.1", &[("host", "ottla-0.ottla:9644")]));
        assert!(!of("127.0.0.1", &[host, ("x-forwarded-for", "10.0.0.1")]));
    }

    #[test]
    fn the_host_is_what_the_request_names() {
        let of = |uri: &'static str, host: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            if let Some(host) = host {
                headers.insert(header::HOST, HeaderValue::from_static(host));
            }
            named(&Uri::from_static(uri), &headers).map(str::to_owned)
        };
        assert_eq!(of("/x", Some("a.example:9644")).as_deref(), Some("a.example"));
        assert_eq!(of("/x", Some("a.example.")).as_deref(), Some("a.example"));
        assert_eq!(of("/x", Some("[::1]:9644")).as_deref(), Some("::1"));
        assert_eq!(of("http://evil.example/x", Some("localhost")).as_deref(), Some("evil.example"));
        assert_eq!(of("/x", None), None);
    }
}
