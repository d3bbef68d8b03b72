//! Resolves one address against another, after RFC 3986. The base may be relative too, since most schemas
//! in a registry have no address and call their imports by a file name.

/// What `reference` means in a document at `base`. Neither has a fragment.
pub(super) fn resolve(base: &str, reference: &str) -> String {
    let (base, reference) = (Parts::of(base), Parts::of(reference));
    let has_origin = !reference.scheme.is_empty() || !reference.authority.is_empty();
    let scheme = if reference.scheme.is_empty() { base.scheme } else { reference.scheme };
    let authority = if has_origin { reference.authority } else { base.authority };
    let inherited = if has_origin || reference.path.starts_with('/') {
        ""
    } else if reference.path.is_empty() {
        base.path
    } else if base.path.is_empty() && !authority.is_empty() {
        "/"
    } else {
        base.path.trim_end_matches(|character| character != '/')
    };
    [scheme, authority, &without_dots(&[inherited, reference.path].concat()), reference.query].concat()
}

/// Each part keeps the signs that set it off.
struct Parts<'a> {
    scheme: &'a str,
    authority: &'a str,
    path: &'a str,
    query: &'a str,
}

impl<'a> Parts<'a> {
    fn of(address: &'a str) -> Self {
        let (rest, query) = address.split_at(address.find('?').unwrap_or(address.len()));
        let scheme = rest.split_inclusive([':', '/']).next().filter(|first| first.ends_with(':'));
        let (scheme, rest) = rest.split_at(scheme.map_or(0, str::len));
        let authority_bytes =
            rest.strip_prefix("//").map_or(0, |host| 2 + host.find('/').unwrap_or(host.len()));
        let (authority, path) = rest.split_at(authority_bytes);
        Self { scheme, authority, path, query }
    }
}

fn without_dots(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split_inclusive('/') {
        match (segment.trim_end_matches('/'), kept.as_slice()) {
            (".", _) | ("..", ["/"]) => {}
            ("..", [.., last]) if *last != "../" => kept.truncate(kept.len() - 1),
            _ => kept.push(segment),
        }
    }
    kept.concat()
}

#[cfg(test)]
mod tests {
    #[test]
    fn references_resolve_against_their_base() {
        for (base, reference, resolved) in [
            ("https://example.com/a/b.json?q", "c.json", "https://example.com/a/c.json"),
            ("https://example.com/a/b.json", "../../c/./d", "https://example.com/c/d"),
            ("https://example.com/a/b.json", "/c", "https://example.com/c"),
            ("https://example.com/a", "//example.org/c", "https://example.org/c"),
            ("https://example.com/a", "?v=2", "https://example.com/a?v=2"),
            ("https://example.com", "c", "https://example.com/c"),
            ("https://example.com/a", "urn:shop:c", "urn:shop:c"),
            ("", "./c.json", "c.json"),
            ("a/b.json", "../../../c.json", "../../c.json"),
        ] {
            assert_eq!(super::resolve(base, reference), resolved);
        }
    }
}
