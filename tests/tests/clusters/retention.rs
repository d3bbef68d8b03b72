//! What retention leaves on the disk.

use std::time::Duration;

use ottla_tests::{Cluster, Connection, eventually};
use ottla_wire::error_code::ErrorCode;

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn the_files_of_deleted_segments_stay_as_long_as_their_topic_says() {
    let properties = [("log.retention.check.interval.ms", "50"), ("log.segment.delete.delay.ms", "3600000")];
    let cluster = Cluster::start(1, &properties).unwrap();
    let mut connection = Connection::open(&cluster.nodes[0].kafka(), PATIENCE).unwrap();
    for (topic, settings) in
        [("slow", &["retention.ms=1"][..]), ("quick", &["retention.ms=1", "file.delete.delay.ms=0"])]
    {
        cluster.create_topic(topic, 1, 1, settings).unwrap();
        eventually(PATIENCE, "a record is written", || {
            Ok((connection.produce(topic, 0, 1, "x")?.error == ErrorCode::None).then_some(()))
        })
        .unwrap();
    }
    // The name of the first segment's file, if it is still there.
    let first_segment = |topic: &str| {
        let files = std::fs::read_dir(cluster.nodes[0].data_directory().join(format!("{topic}-0"))).unwrap();
        let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.find(|name| name.starts_with("00000000000000000000.log"))
    };
    eventually(PATIENCE, "one segment is gone and the other one is renamed", || {
        let is_renamed = first_segment("slow").is_some_and(|name| name.ends_with(".deleted"));
        Ok((is_renamed && first_segment("quick").is_none()).then_some(()))
    })
    .unwrap();
}
