//! Checks every request to the console before it reaches a page or the API: it limits the length of addresses, accepts changes
//! only from the console's own pages, sets headers that tell browsers to run nothing else, and identifies the caller.
//!
//! If another site makes a browser send a request, the browser adds the user's login and sends it from an address that can reach
//! this port. So a change needs a header that other sites cannot send without this server's permission, which it never gives. If
//! the browser sends an origin, it must be this host.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ottla_admin::http::{BASIC_CHALLENGE, HttpCaller, read_body, sites};
use ottla_admin::operations::TURN;
use ottla_security::Unread;
use ottla_security::turns::Asker;

use crate::answer::ApiError;
use crate::login::Caller;
use crate::peers::CALLER;
use crate::{BODY_BYTES_MAX, Console};

/// Bytes of path and query.
const ADDRESS_BYTES_MAX: usize = 4_096;
/// Requests of the API that are carried out at once.
pub(crate) const REQUESTS_MAX: usize = 32;
/// And those of one user at one address.
pub(crate) const REQUESTS_PER_CLIENT_MAX: usize = 8;
/// Requests that read messages at once.
pub(crate) const READERS_MAX: usize = 8;
/// And those of one user at one address.
pub(crate) const READERS_PER_CLIENT_MAX: usize = 2;
/// One that does not get its turn within this time is told to come again.
const TURN_MAX: Duration = Duration::from_secs(5);
/// The header that a change carries; any value will do.
pub(crate) const CONSOLE_HEADER: &str = "x-ottla-console";

/// Scripts, styles and answers of this server alone; nobody may frame it; forms go nowhere.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Goes around each request of the API.
pub(crate) async fn api(
    State(console): State<Arc<Console>>,
    ConnectInfo(from): ConnectInfo<HttpCaller>,
    request: Request,
    next: Next,
) -> Response {
    let is_console = request.headers().contains_key(CONSOLE_HEADER);
    let (method, uri, headers) = (request.method().clone(), request.uri().clone(), request.headers().clone());
    match admit(&console, &from, &method, (&uri, &headers)).await {
        Ok(caller) => {
            // Before its turn: a body that never ends must not hold one.
            let (head, body) = request.into_parts();
            let Some(body) = read_body(body, BODY_BYTES_MAX).await else {
                return ApiError::too_large(format!("the request is larger than {BODY_BYTES_MAX} bytes"))
                    .into_response();
            };
            let mut request = Request::from_parts(head, Body::from(body));
            let asker = asker(&caller);
            let turn = tokio::time::timeout(TURN_MAX, console.turns.take(&asker)).await;
            let Ok(Ok(turn)) = turn else {
                return ApiError::busy("the console is busy: too many requests at the same time")
                    .into_response();
            };
            request.extensions_mut().insert(caller);
            let answering = async {
                hold(&from.unread, &asker, CALLER.scope(asker.clone(), next.run(request)).await).await
            };
            TURN.scope(Arc::new(turn), answering).await
        }
        Err(error) => {
            let is_unknown = error.is_unauthenticated();
            let mut response = error.into_response();
            if is_unknown && !is_console {
                // The console has a form of its own: a browser that got this header would ask first.
                let realm = HeaderValue::from_static(BASIC_CHALLENGE);
                response.headers_mut().insert(header::WWW_AUTHENTICATE, realm);
            }
            response
        }
    }
}

/// Counts an answer until the caller has read it: it can have 10 MB. A connection that does not read is closed.
async fn hold(unread: &Arc<Unread>, client: &Asker, response: Response) -> Response {
    let (head, body) = response.into_parts();
    // It is complete, and `Json` has limited its size.
    let held = to_bytes(body, usize::MAX).await.ok().and_then(|bytes| unread.hold(client, bytes));
    match held {
        Some(bytes) => Response::from_parts(head, Body::from(bytes)),
        None => {
            ApiError::busy("clients have not read their earlier responses, and there is no memory for more")
                .into_response()
        }
    }
}

/// Goes around requests that read messages.
pub(crate) async fn readers(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let turn = tokio::time::timeout(TURN_MAX, console.readers.take(&asker(&caller))).await;
    let Ok(Ok(_turn)) = turn else {
        return ApiError::busy("the console is busy: too many requests are reading messages").into_response();
    };
    next.run(request).await
}

fn asker(caller: &Caller) -> Asker {
    Asker::new(&caller.principal, caller.address.ip())
}

async fn admit(
    console: &Console,
    from: &HttpCaller,
    method: &Method,
    (uri, headers): (&Uri, &HeaderMap),
) -> Result<Caller, ApiError> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        check_origin(headers)?;
    }
    console.visitor(uri, headers, from).await
}

/// A change comes from the console, not from another site's page.
fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    if !headers.contains_key(CONSOLE_HEADER) {
        return Err(ApiError::forged(format!(
            "a request that makes changes must include the header {CONSOLE_HEADER}"
        )));
    }
    if sites::is_foreign(headers) {
        return Err(ApiError::forged("requests from other websites cannot make changes"));
    }
    Ok(())
}

/// Goes around everything that the console answers.
pub(crate) async fn harden(request: Request, next: Next) -> Response {
    let length = request.uri().path_and_query().map_or(0, |address| address.as_str().len());
    let is_api = request.uri().path().starts_with("/api/");
    let mut response = if length > ADDRESS_BYTES_MAX {
        ApiError::too_long(format!("the URL is longer than {ADDRESS_BYTES_MAX} bytes")).into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (header::HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        (header::HeaderName::from_static("permissions-policy"), "camera=(), geolocation=(), microphone=()"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if is_api {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

#[cfg(test)]
mod tests {
    use ottla_security::Memory;

    use super::*;

    #[tokio::test]
    async fn an_answer_counts_until_it_is_read() {
        let memory: &'static Memory = Box::leak(Box::default());
        memory.set_max(100);
        let unread = Arc::new(Unread::new(memory));
        let client = Asker::default();
        let answer = || hold(&unread, &client, Response::new(Body::from(vec![7; 100])));
        let first = answer().await;
        assert_eq!((first.status().as_u16(), memory.held()), (200, 100));
        assert_eq!(answer().await.status().as_u16(), 503);
        // What the server has taken out of the answer and not sent yet counts too.
        let bytes = to_bytes(first.into_body(), 100).await.unwrap();
        assert_eq!(memory.held(), 100);
        drop(bytes);
        assert_eq!((memory.held(), answer().await.status().as_u16()), (0, 200));
    }

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn a_change_needs_the_header_and_this_host_as_its_origin() {
        let console = (CONSOLE_HEADER, "1");
        for good in [
            &[console][..],
            &[console, ("host", "n1:9644"), ("origin", "http://n1:9644")],
            &[console, ("host", "n1:9644"), ("origin", "http://n1:9644"), ("sec-fetch-site", "same-origin")],
        ] {
            assert!(check_origin(&headers(good)).is_ok(), "{good:?}");
        }
        for bad in [
            &[][..],
            &[("host", "n1:9644"), ("origin", "http://n1:9644")],
            &[console, ("host", "n1:9644"), ("origin", "http://evil:9644")],
            &[console, ("host", "n1:9644"), ("origin", "http://n1:9645")],
            &[console, ("host", "n1:9644"), ("origin", "null")],
            &[console, ("origin", "http://n1:9644")],
            &[console, ("sec-fetch-site", "cross-site")],
            &[console, ("sec-fetch-site", "same-site")],
        ] {
            assert!(check_origin(&headers(bad)).is_err(), "{bad:?}");
        }
    }
}
