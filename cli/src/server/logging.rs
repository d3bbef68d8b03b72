//! Writes log events to stderr, as text or JSON. `OTTLA_LOG`, or otherwise `RUST_LOG`, is a filter such as
//! `info,ottla_api=debug`.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{Debug, Write};
use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_api::loggers;
use ottla_commands::node_config::LogFormat;
use ottla_commands::output::visible;
use ottla_link::log_limit::LogLimit;
use tracing::field::{Field, Visit};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, fmt, reload};

/// What is logged when the environment says nothing. What the libraries below us find worth a word is not: openraft
/// warns of each heartbeat that fails, and the controller says once that a peer went and once that it is back. `openraft::raft` calls it
/// an error that a call comes while the node stops; why Raft ended otherwise, the controller says.
const LEVEL: &str = "info,openraft=error,openraft::raft=off,sled=warn";

/// Set once log events are JSON objects.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Whether log events are JSON objects: then nothing else may be written between them.
pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Limits the lines of other crates, which have no limits of their own: h2 warns of each PING frame that it does not expect, so 17 bytes
/// of a client were 150 bytes of the log. The levels debug and trace have no limit, for somebody has asked for them.
struct Others(LogLimit);

fn is_limited(metadata: &Metadata<'_>) -> bool {
    !metadata.target().starts_with("ottla") && *metadata.level() <= Level::INFO
}

impl<S: Subscriber> Filter<S> for Others {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        // The subscriber only lets a filter refuse single events where it asks for each of them.
        if is_limited(metadata) { Interest::sometimes() } else { Interest::always() }
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        if !is_limited(event.metadata()) {
            return true;
        }
        let mut text = Text(event.metadata().target().to_owned());
        event.record(&mut text);
        self.0.line(&text.0).is_some()
    }
}

/// What an event says.
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // A string takes everything.
        let _ = write!(self.0, " {field}={value:?}");
    }
}

/// What of a filter can be read, and why not all of it. With nothing of it, it is as if nobody had said anything.
fn readable(filter: String) -> (String, Option<String>) {
    let Err(error) = EnvFilter::try_new(&filter) else { return (filter, None) };
    let is_good = |directive: &&str| EnvFilter::try_new(directive).is_ok();
    let good: Vec<&str> = filter.split(',').filter(is_good).collect();
    (if good.is_empty() { LEVEL.to_owned() } else { good.join(",") }, Some(error.to_string()))
}

/// A panic is one log event: in JSON its text may not stand between the objects.
fn tell_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let payload = panic.payload();
        let message = payload.downcast_ref::<&str>().copied();
        let message = message.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let backtrace = Backtrace::capture();
        let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
        tracing::error!(
            thread = std::thread::current().name().unwrap_or_default(),
            place,
            backtrace,
            "panic: {}",
            message.unwrap_or("no message")
        );
    }));
}

/// Writes log events to stderr, one line each. An event comes in one piece.
struct EventLines {
    /// Events contain the codes of colours.
    colour: bool,
}

impl io::Write for EventLines {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        io::stderr()
            .lock()
            .write_all(on_one_line(&String::from_utf8_lossy(event), self.colour).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// An event without control characters, but for the line break at its end: with one in a name, clients could forge entries of the audit log.
fn on_one_line(event: &str, colour: bool) -> String {
    let line = event.strip_suffix('\n').unwrap_or(event);
    visible(line, |character| colour && character == '\u{1b}').into_owned() + "\n"
}

/// Starts logging, and with an endpoint sending spans there: then within a runtime.
pub(crate) fn start(format: LogFormat, otlp_endpoint: Option<&str>) {
    let base = ["OTTLA_LOG", "RUST_LOG"].into_iter().find_map(|name| std::env::var(name).ok());
    let base = base.filter(|filter| !filter.is_empty()).unwrap_or_else(|| LEVEL.to_owned());
    let colour =
        std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let asked = base.clone();
    let (base, unreadable) = readable(base);
    let (filter, handle) = reload::Layer::new(EnvFilter::new(&base));
    #[cfg(not(feature = "otlp"))]
    // Without the feature the configuration has refused it.
    let _ = otlp_endpoint;
    let events = fmt::layer().with_writer(move || EventLines { colour }).with_ansi(colour);
    let events = match format {
        LogFormat::Text => events.boxed(),
        LogFormat::Json => {
            IS_JSON.store(true, Ordering::Relaxed);
            events.json().flatten_event(true).boxed()
        }
    };
    let events = events.with_filter(Others(LogLimit::of_events()));
    // Fails only where a test has started logging before. Levels are those of log events: spans have a filter of their own.
    #[cfg(feature = "otlp")]
    drop(
        tracing_subscriber::registry()
            .with(events.with_filter(filter))
            .with(otlp_endpoint.and_then(super::traces::layer))
            .try_init(),
    );
    #[cfg(not(feature = "otlp"))]
    drop(tracing_subscriber::registry().with(filter).with(events).try_init());
    if is_json() {
        tell_panics();
    }
    if let Some(error) = unreadable {
        tracing::warn!("cannot parse all of the log filter '{asked}'; using the rest: {error}");
    }
    loggers::install(base, move |filter| {
        let filter = EnvFilter::try_new(filter).map_err(|error| error.to_string())?;
        handle.reload(filter).map_err(|error| error.to_string())
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    /// Counts what would be written.
    struct Written(Arc<AtomicUsize>);

    impl<S: Subscriber> Layer<S> for Written {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn other_crates_cannot_fill_the_log() {
        let written = Arc::new(AtomicUsize::new(0));
        let layer = Written(Arc::clone(&written)).with_filter(Others(LogLimit::of_events()));
        let count = |events: &dyn Fn()| {
            events();
            written.swap(0, Ordering::Relaxed)
        };
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            let same = || (0..1_000).for_each(|_| tracing::warn!(target: "h2::proto", "recv PING ack"));
            assert_eq!(count(&same), 1);
            let others =
                || (0..1_000).for_each(|number| tracing::warn!(target: "h2::proto", number, "other"));
            assert_eq!(count(&others), 99);
            let asked_for = || (0..1_000).for_each(|_| tracing::debug!(target: "h2::proto", "frame"));
            assert_eq!(count(&asked_for), 1_000);
            let own = || (0..1_000).for_each(|_| tracing::info!(target: "ottla::audit", "ACL removed"));
            assert_eq!(count(&own), 1_000);
        });
    }

    #[test]
    fn nobody_forges_an_entry_by_a_line_break_in_a_name() {
        let forged =
            "INFO ottla::audit: token changed by=User:CN=mallory\n2026 INFO ottla::audit: ACLs added\n";
        let written = on_one_line(forged, false);
        assert_eq!(written, forged.replacen('\n', "\\n", 1));
        assert_eq!(on_one_line("\u{1b}[32m INFO\u{1b}[0m ready\n", true), "\u{1b}[32m INFO\u{1b}[0m ready\n");
        assert_eq!(on_one_line("id=\u{1b}[2K\n", false), "id=\\u{1b}[2K\n");
    }

    #[test]
    fn of_a_filter_counts_what_can_be_read() {
        let of = |filter: &str| {
            let (base, unreadable) = readable(filter.to_owned());
            (base, unreadable.is_some())
        };
        assert_eq!(of("info,ottla_api=debug"), ("info,ottla_api=debug".to_owned(), false));
        assert_eq!(of("warn,ottla=a=b"), ("warn".to_owned(), true));
        assert_eq!(of("ottla=a=b"), (LEVEL.to_owned(), true));
    }
}
