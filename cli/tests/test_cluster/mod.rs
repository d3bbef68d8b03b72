//! The crate `ottla-test-cluster`, and the page about it. These tests are here because they need the binary.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ottla_test_cluster::{Builder, Cluster, Error};
use rustix::process::{Pid, Signal, kill_process_group};

use super::{ottla, text};

const BINARY: &str = env!("CARGO_BIN_EXE_ottla");
/// Set in a process that a test has started to run itself again.
const AGAIN: &str = "TEST_RUNS_AGAIN";

fn builder() -> Builder {
    Cluster::builder().binary(BINARY)
}

/// Runs one of these tests in a process of its own, which can have another environment, or be killed.
fn again(test: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("the test has a path"));
    command.args(["--exact", &format!("test_cluster::{test}"), "--nocapture"]).env(AGAIN, "yes");
    command
}

fn get(url: &str, path: &str) -> String {
    let address = url.strip_prefix("http://").expect("a URL");
    let mut socket = TcpStream::connect(address).expect("the port is open");
    write!(socket, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").expect("a request");
    let mut response = String::new();
    socket.read_to_string(&mut response).expect("a response");
    response
}

fn example() -> Result<(), Box<dyn std::error::Error>> {
    use ottla_test_cluster::Cluster;

    let cluster = Cluster::builder().nodes(3).property("num.partitions", "2").topic("orders", 6).start()?;

    // Give these addresses to the code that you test.
    println!("bootstrap.servers={}", cluster.bootstrap_servers());
    println!("schema.registry.url={}", cluster.schema_registry_url());

    // Any ottla command can check the result.
    let topics = cluster.command().args(["topic", "list"]).output()?;
    assert!(String::from_utf8(topics.stdout)?.contains("orders"));
    Ok(())
}

#[test]
fn the_example_finds_the_binary_and_ignores_other_settings() {
    if std::env::var_os(AGAIN).is_some() {
        return example().unwrap();
    }
    let directory = Path::new(BINARY).parent().unwrap();
    for (binary, path) in [(BINARY, Path::new("/nonexistent")), ("", directory)] {
        let output = again("the_example_finds_the_binary_and_ignores_other_settings")
            .envs([("OTTLA_BINARY", binary), ("OTTLA_NODE_ID", "nonsense"), ("OTTLA_PROFILE", "nowhere")])
            .env("PATH", path)
            .output()
            .unwrap();
        let has_run = text(&output.stdout).contains("bootstrap.servers=127.0.0.1:");
        assert!(output.status.success() && has_run, "{}", text(&output.stderr));
    }
}

#[test]
fn two_clusters_serve_side_by_side_and_leave_nothing_behind() {
    let one = builder().topic("orders", 1).start().unwrap();
    let other = builder().nodes(3).start().unwrap();
    assert_eq!(other.bootstrap_servers().split(',').count(), 3);
    assert!(get(other.schema_registry_url(), "/subjects").starts_with("HTTP/1.1 200"));
    assert!(get(one.rest_url(), "/topics").contains("orders"));
    assert!(!get(other.rest_url(), "/topics").contains("orders"));

    let client = |arguments: &[&str]| {
        let mut command = one.command();
        command.args(arguments).args(["--bootstrap", one.bootstrap_servers()]);
        command
    };
    let mut producer = client(&["produce", "orders"]).stdin(Stdio::piped()).spawn().unwrap();
    producer.stdin.take().unwrap().write_all(b"one book\n").unwrap();
    assert!(producer.wait().unwrap().success());
    let read = client(&["consume", "orders", "--from", "beginning", "--exit-at-end"]).output().unwrap();
    assert_eq!(text(&read.stdout), "one book\n");

    for cluster in [one, other] {
        let data = cluster.data_directory().to_owned();
        assert!(data.join("node-1").is_dir() && is_running(&data));
        drop(cluster);
        assert!(!data.exists() && !is_running(&data));
    }
}

/// Looks for the process by its arguments. Its ports prove nothing, because another test can get them next.
fn is_running(data: &Path) -> bool {
    let processes = std::fs::read_dir("/proc").expect("a list of processes").flatten();
    let mut arguments = processes.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
    arguments.any(|arguments| text(&arguments).contains(&*data.to_string_lossy()))
}

#[test]
fn a_cluster_does_not_outlive_a_killed_test() {
    if std::env::var_os(AGAIN).is_some() {
        let cluster = builder().start().unwrap();
        eprintln!("{}", cluster.data_directory().display());
        // Waits to be killed.
        return drop(std::io::stdin().read_line(&mut String::new()));
    }
    let mut test = again("a_cluster_does_not_outlive_a_killed_test")
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let line = BufReader::new(test.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    let data = Path::new(&line);
    assert!(data.is_dir() && is_running(data), "{line}");
    kill_process_group(Pid::from_child(&test), Signal::KILL).unwrap();
    test.wait().unwrap();
    let start = Instant::now();
    while data.exists() || is_running(data) {
        assert!(start.elapsed() < Duration::from_secs(60), "the cluster in {line} is still there");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn errors_say_what_is_wrong() {
    for (builder, expected) in [
        (builder().binary("/nonexistent/ottla"), "set OTTLA_BINARY"),
        (builder().property("num.partitions", "many"), "num.partitions"),
        (builder().nodes(10), "--nodes"),
        (builder().topic("no spaces", 1), "cannot create the topic 'no spaces'"),
        (builder().binary("echo"), "unexpected output"),
    ] {
        let message = format!("{:?}", builder.start().unwrap_err());
        assert!(message.contains(expected), "{message}");
    }
    let error = builder().nodes(3).start_timeout(Duration::ZERO).start().unwrap_err();
    assert!(matches!(error, Error::TimedOut { .. }), "{error}");
}

#[test]
fn an_ephemeral_cluster_does_not_delete_a_directory_that_was_there_before() {
    let directory = tempfile::tempdir().unwrap();
    let output =
        ottla(&["dev", "--ephemeral", "--stop-with-stdin", "--data", directory.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("does not exist yet") && directory.path().is_dir());
}

#[test]
fn the_page_shows_only_code_that_tests_run() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    let unindented = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let page = read("docs/testing-with-ottla.md");
    for (language, path) in [
        ("rust", "cli/tests/test_cluster/mod.rs"),
        ("java", "tests/testcontainers/java/Example.java"),
        ("python", "tests/testcontainers/python/example.py"),
        ("go", "tests/testcontainers/go/main.go"),
    ] {
        let (start, file) = (format!("```{language}\n"), unindented(&read(path)));
        assert!(page.contains(&start), "the page has no example in {language}");
        for rest in page.split(&start).skip(1) {
            let (example, _) = rest.split_once("```").unwrap();
            assert!(file.contains(&unindented(example)), "{path} does not contain:\n{example}");
        }
    }
}
