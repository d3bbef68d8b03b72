//! Finds out whether a page of another web site has made a browser send a request.
//!
//! The browser adds the user's login to such a request, and sends it from an address that can reach this node. A page cannot set or
//! remove the headers that we read here. Programs do not send them.

use axum::http::{HeaderMap, header};

use super::printable;

const FETCH_SITE: &str = "sec-fetch-site";

/// Whether the browser says that the request is from another site. Another port of this host is another site too.
pub fn is_foreign(headers: &HeaderMap) -> bool {
    if headers.get(FETCH_SITE).is_some_and(|site| site != "same-origin" && site != "none") {
        return true;
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    let of_origin = printable(origin).and_then(|origin| origin.split_once("://")).map(|(_, host)| host);
    // An origin that cannot be read is not ours.
    of_origin.is_none() || of_origin != headers.get(header::HOST).and_then(printable)
}

/// Whether a browser has sent the request without saying for which site. Browsers do that with a GET request without TLS, for example
/// for an image. The page cannot read the answer, so this only matters where such a request changes something.
pub(super) fn is_untold(headers: &HeaderMap) -> bool {
    // Every browser is Gecko or "like Gecko". Some programs, such as PowerShell, also call themselves Mozilla.
    let is_browser =
        headers.get(header::USER_AGENT).and_then(printable).is_some_and(|name| name.contains("Gecko"));
    is_browser && !headers.contains_key(FETCH_SITE) && !headers.contains_key(header::ORIGIN)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let all = pairs.iter().chain(&[("host", "n1:8081")]);
        all.map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn programs_and_the_address_bar_are_not_other_sites() {
        for own in [("sec-fetch-mode", "cors"), (FETCH_SITE, "none"), ("origin", "http://n1:8081")] {
            assert!(!is_foreign(&headers(&[own])), "{own:?}");
        }
        for other in [
            (FETCH_SITE, "cross-site"),
            (FETCH_SITE, "same-site"),
            ("origin", "null"),
            ("origin", "http://n1:80"),
        ] {
            assert!(is_foreign(&headers(&[other])), "{other:?}");
        }
    }

    #[test]
    fn a_browser_that_names_no_site_is_noticed() {
        let browser = ("user-agent", "Mozilla/5.0 AppleWebKit/537.36 (KHTML, like Gecko)");
        assert!(is_untold(&headers(&[browser])));
        assert!(!is_untold(&headers(&[browser, (FETCH_SITE, "none")])));
        assert!(!is_untold(&headers(&[("user-agent", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4")])));
    }
}
