//! Checks who owns the disks before the node writes anything. A refused start leaves nothing on the disks that could disturb the
//! next start, or the server that they belong to.

use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use ottla_controller::IdentityError;
use ottla_log::directory::{self, Kind, Owner};

use crate::adopt::{self, progress};
use crate::disk_users::refuse_used;

/// What the disks say.
#[derive(Debug, PartialEq, Eq)]
pub enum Claims {
    /// The node has metadata of its own, or has never been part of a cluster: it starts.
    Clear,
    /// Kafka's disks are to be taken over.
    TakeOver,
    /// The log directories belong to this cluster, and its metadata are not here.
    Lost(String),
}

/// Looks at every directory, and refuses what cannot go well. `adopts`: the start was asked to take over Kafka's disks.
pub fn look(config: &NodeConfig, adopts: bool) -> anyhow::Result<Claims> {
    refuse_doubles(config)?;
    refuse_used(config, adopts)?;
    let claims = look_at_owners(config, adopts)?;
    if claims == Claims::Clear {
        progress::refuse_if_kafka_ran(config)?;
    }
    Ok(claims)
}

/// Refuses directories of another node or of several clusters.
pub(crate) fn refuse_others(config: &NodeConfig) -> anyhow::Result<()> {
    clusters(config, true).map(drop)
}

/// The cluster of the controller's metadata and the cluster of the other directories, where they have one.
fn clusters(config: &NodeConfig, adopts: bool) -> anyhow::Result<(Option<String>, Option<String>)> {
    let own = config.node_id;
    let belongs_to = |path: &Path, owner: i32| {
        Failure::new(format!("{} belongs to node {owner}, but this is node {own}", path.display()))
            .hint(format!("set node.id={owner}, or use other directories in log.dirs"))
    };
    let metadata = match ottla_controller::owner_of(&config.metadata_dir) {
        // A broker can do without this disk.
        Err(IdentityError::Io(..)) if !config.roles.controller => None,
        read => read?,
    };
    if let Some((owner, _)) = metadata.as_ref().filter(|(owner, _)| *owner != own) {
        return Err(belongs_to(&config.metadata_dir, *owner).into());
    }
    let mut owners = owners(config)?;
    refuse_copies(&owners)?;
    // Kafka's metadata log may be outside log.dirs.
    if let Some(base) = config.metadata_dir.parent().filter(|_| adopts) {
        owners.extend(directory::read_owner(base).ok().flatten().map(|owner| (base.to_owned(), owner)));
    }
    if let Some((path, owner)) = owners.iter().find(|(_, owner)| owner.node_id != own) {
        return Err(belongs_to(path, owner.node_id).into());
    }
    let mut clusters = owners.iter().filter(|(_, owner)| !owner.cluster_id.is_empty());
    let first = clusters.next();
    if let Some((path, owner)) = first
        && let Some((other_path, other)) = clusters.find(|(_, other)| other.cluster_id != owner.cluster_id)
    {
        let text = format!(
            "{} belongs to cluster {}, and {} to cluster {}",
            path.display(),
            owner.cluster_id,
            other_path.display(),
            other.cluster_id
        );
        return Err(Failure::new(text).hint("use only directories from one cluster in log.dirs").into());
    }
    let cluster = first.map(|(_, owner)| owner.cluster_id.clone());
    let known = metadata.map(|(_, cluster)| cluster).filter(|cluster| !cluster.is_empty());
    Ok((known, cluster))
}

/// As [`look`], for directories that may be in use.
pub(crate) fn look_at_owners(config: &NodeConfig, adopts: bool) -> anyhow::Result<Claims> {
    let (known, cluster) = clusters(config, adopts)?;
    let is_cut_short = progress::was_cut_short(&config.metadata_dir);
    if let (Some(known), Some(cluster)) = (&known, &cluster)
        && known != cluster
    {
        let metadata = config.metadata_dir.display();
        let text = format!(
            "{metadata} belongs to cluster {known}, but the directories in log.dirs belong to \
                     cluster {cluster}"
        );
        return Err(Failure::new(text)
            .hint(format!("if {metadata} is left over from a failed start, delete it and start again"))
            .into());
    }
    if is_cut_short && !adopts {
        let text = "the previous start was interrupted while the node was taking over Kafka's data";
        return Err(Failure::new(text).hint("start with --adopt again to continue").into());
    }
    // A broker without a controller has no metadata of its own, only the agreement.
    let is_taken_over = !config.roles.controller && progress::has_agreed(&config.metadata_dir);
    if (known.is_some() || is_taken_over) && !is_cut_short {
        return Ok(Claims::Clear);
    }
    if adopts {
        return Ok(Claims::TakeOver);
    }
    if config.roles.controller {
        refuse_other_place(config)?;
    }
    let Some(cluster) = cluster else { return Ok(Claims::Clear) };
    if let Some(log) = adopt::find_metadata_log(config) {
        return Err(of_kafka(config, &log, &cluster).into());
    }
    if config.roles.controller && config.voters.len() == 1 {
        let metadata = config.metadata_dir.display();
        let text = format!(
            "the directories in log.dirs belong to cluster {cluster}, but {metadata} does not \
                     contain its metadata; a new cluster would not have any of the existing topics"
        );
        return Err(Failure::new(text)
            .hint(
                "restore the metadata (check metadata.log.dir, and see docs/backup.md). If this is the only broker, \
                 you can also use --adopt to start a new cluster with the partitions in log.dirs",
            )
            .into());
    }
    Ok(Claims::Lost(cluster))
}

fn of_kafka(config: &NodeConfig, log: &Path, cluster: &str) -> Failure {
    let text = format!(
        "log.dirs contains data from Apache Kafka (cluster {cluster}), which a server started without --adopt cannot \
                 use"
    );
    let is_alone = config.roles.broker && config.roles.controller && config.voters.len() == 1;
    Failure::new(text).hint(if is_alone {
        "'ottla server --adopt' takes over the topics with their records, settings, users and ACLs; copy the disks first (docs/migrating.md). For a new cluster, use empty directories in log.dirs"
            .to_owned()
    } else {
        format!(
            "to take over Kafka's cluster, start all its nodes with --adopt (docs/migrating.md). For a new \
             node, use empty directories in log.dirs. If this node has already taken over Kafka's data and has \
             lost its metadata, move {} to another location",
            log.display()
        )
    })
}

/// Owners of the log directories that somebody has used. A disk that does not answer is passed over here: the node may go on without it.
fn owners(config: &NodeConfig) -> anyhow::Result<Vec<(PathBuf, Owner)>> {
    let mut owners = Vec::new();
    for path in &config.log_dirs {
        match directory::read_owner(path) {
            Ok(Some(owner)) => owners.push((path.clone(), owner)),
            Ok(None) => refuse_unnamed(path)?,
            Err(error) if error.is_storage_fault() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(owners)
}

/// Partitions are made only where `meta.properties` is.
fn refuse_unnamed(path: &Path) -> Result<(), Failure> {
    let found = directory::scan(path).unwrap_or_default();
    let has_id = |path: &Path| matches!(directory::read_topic_id(path), Ok(Some(_)));
    if !found.iter().any(|one| one.kind == Kind::Partition && has_id(&one.path)) {
        return Ok(());
    }
    let path = path.display();
    let text = format!(
        "{path} contains partitions, but no meta.properties file, so it is unclear which node they \
                 belong to"
    );
    Err(Failure::new(text).hint(
        "restore the file. If the partitions belong to this node, you can also write a new one with the \
         lines version=1, node.id=ID and cluster.id=ID",
    ))
}

/// One directory under two names would be opened twice.
fn refuse_doubles(config: &NodeConfig) -> Result<(), Failure> {
    let real: Vec<_> = config.log_dirs.iter().map(|path| path.canonicalize().ok()).collect();
    for (at, path) in config.log_dirs.iter().enumerate() {
        let same = real[..at].iter().position(|other| other.is_some() && *other == real[at]);
        if let Some(same) = same {
            let text =
                format!("{} and {} are the same directory", config.log_dirs[same].display(), path.display());
            return Err(Failure::new(text).hint("remove one of them from log.dirs"));
        }
    }
    Ok(())
}

/// Metadata refer to log directories by id. A copy of a directory has the same id.
fn refuse_copies(owners: &[(PathBuf, Owner)]) -> Result<(), Failure> {
    for (at, (path, owner)) in owners.iter().enumerate() {
        let same = owners[..at].iter().find(|(_, other)| other.directory_id == owner.directory_id);
        if let Some((other, _)) = same.filter(|_| !owner.directory_id.is_nil()) {
            let text = format!(
                "{} and {} have the same directory id: one of them is a copy of the other",
                path.display(),
                other.display()
            );
            return Err(Failure::new(text).hint("remove the older one from log.dirs"));
        }
    }
    Ok(())
}

/// Without `metadata.log.dir` the metadata are in the first of `log.dirs`. When the order changes, a controller would not find them, and
/// would be taken for one that has lost its disk.
fn refuse_other_place(config: &NodeConfig) -> Result<(), Failure> {
    let Some(name) = config.metadata_dir.file_name() else { return Ok(()) };
    let is_own = |path: &&PathBuf| {
        let owner = ottla_controller::owner_of(&path.join(name)).ok().flatten();
        owner.is_some_and(|(node_id, cluster)| node_id == config.node_id && !cluster.is_empty())
    };
    let Some(path) = config.log_dirs.iter().find(is_own) else { return Ok(()) };
    let text = format!(
        "this node's metadata is in {}, not in {}",
        path.join(name).display(),
        config.metadata_dir.display()
    );
    Err(Failure::new(text).hint(format!("set metadata.log.dir={}", path.display())))
}

#[cfg(test)]
mod tests {
    use crate::node_config::NodeConfig;
    use uuid::Uuid;

    use super::*;

    struct Disks(tempfile::TempDir);

    impl Disks {
        fn new(cluster: &str, node_id: i32) -> Self {
            let disks = Self(tempfile::tempdir().unwrap());
            disks.own("a", cluster, node_id);
            disks
        }

        fn own(&self, name: &str, cluster: &str, node_id: i32) {
            let path = self.0.path().join(name);
            std::fs::create_dir_all(&path).unwrap();
            let directory_id = Uuid::from_u128(u128::from(name.as_bytes()[0]));
            let owner = Owner { cluster_id: cluster.to_owned(), node_id, directory_id };
            directory::write_owner(&path, &owner).unwrap();
        }

        fn look(&self, set: &[(&str, &str)], adopts: bool) -> Result<Claims, String> {
            let root = self.0.path().display();
            let text = format!(
                "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@127.0.0.1:9093\nlog.dirs={root}/a,{root}/b\n"
            );
            let set: Vec<_> = set.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
            let (config, findings) = NodeConfig::load(&text, [], &set);
            let before = self.files();
            let seen = look(&config.unwrap_or_else(|| panic!("{findings:?}")), adopts);
            assert_eq!(self.files(), before, "a look writes nothing");
            seen.map_err(|error| crate::failure::messages(&error).join("\n"))
        }

        fn files(&self) -> Vec<PathBuf> {
            let mut files = Vec::new();
            let mut open = vec![self.0.path().to_owned()];
            while let Some(path) = open.pop() {
                if path.is_dir() {
                    open.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
                }
                files.push(path);
            }
            files.sort();
            files
        }

        fn make(&self, path: &str, text: &str) {
            let path = self.0.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
    }

    const IDENTITY: &str = r#"{"version":1,"raft_id":"1-0000000000000000000000000000000a","cluster_id":"CLUSTER","has_voted":true}"#;

    #[test]
    fn kafkas_disks_are_refused_with_the_way_to_take_them_over() {
        let disks = Disks::new("abc", 1);
        disks.make("a/__cluster_metadata-0/00000000000000000000.log", "");
        let refusal = disks.look(&[], false).unwrap_err();
        assert!(refusal.contains("Apache Kafka") && refusal.contains("ottla server --adopt"), "{refusal}");
        assert_eq!(disks.look(&[], true), Ok(Claims::TakeOver));
        let broker = [("process.roles", "broker"), ("controller.quorum.voters", "9@h:1")];
        let refusal = disks.look(&broker, false);
        assert!(refusal.unwrap_err().contains("start all its nodes with --adopt"));
        disks.make("a/__cluster_metadata/kafka-agreement", "");
        assert_eq!(disks.look(&broker, false), Ok(Claims::Clear));
        // Once it has metadata of its own, both start.
        disks.make("a/__cluster_metadata/raft-identity", &IDENTITY.replace("CLUSTER", "abc"));
        assert_eq!((disks.look(&[], false), disks.look(&[], true)), (Ok(Claims::Clear), Ok(Claims::Clear)));
    }

    #[test]
    fn a_take_over_that_was_cut_short_goes_on() {
        let disks = Disks::new("abc", 1);
        disks.make("a/__cluster_metadata/raft-identity", &IDENTITY.replace("CLUSTER", "abc"));
        disks.make("a/__cluster_metadata/taking-over", "");
        assert!(disks.look(&[], false).unwrap_err().contains("start with --adopt again"));
        assert_eq!(disks.look(&[], true), Ok(Claims::TakeOver));
    }

    #[test]
    fn disks_of_others_are_refused_before_anything_is_written() {
        let disks = Disks::new("abc", 2);
        assert!(disks.look(&[], true).unwrap_err().contains("belongs to node 2, but this is node 1"));
        let disks = Disks::new("abc", 1);
        disks.own("b", "xyz", 1);
        let refusal = disks.look(&[], false).unwrap_err();
        assert!(refusal.contains("cluster abc") && refusal.contains("cluster xyz"), "{refusal}");
        let disks = Disks::new("abc", 1);
        disks.make("a/__cluster_metadata/raft-identity", &IDENTITY.replace("CLUSTER", "xyz"));
        assert!(disks.look(&[], true).unwrap_err().contains("delete it and start again"));
        let disks = Disks::new("abc", 1);
        disks.make("a/.lock", "");
        let held = std::fs::OpenOptions::new().write(true).open(disks.0.path().join("a/.lock")).unwrap();
        rustix::fs::flock(&held, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
        assert!(disks.look(&[], true).unwrap_err().contains("stop Kafka first"));
    }

    #[test]
    fn directories_that_are_copies_links_or_nobodys_are_refused() {
        let disks = Disks::new("", 1);
        let root = disks.0.path();
        std::os::unix::fs::symlink(root.join("a"), root.join("b")).unwrap();
        assert!(disks.look(&[], false).unwrap_err().contains("are the same directory"));
        std::fs::remove_file(root.join("b")).unwrap();
        std::fs::create_dir(root.join("b")).unwrap();
        std::fs::copy(root.join("a/meta.properties"), root.join("b/meta.properties")).unwrap();
        assert!(disks.look(&[], false).unwrap_err().contains("is a copy of"));
        std::fs::remove_file(root.join("b/meta.properties")).unwrap();
        disks.make("b/orders-0/partition.metadata", "version: 0\ntopic_id: nF49b_8ASxqNLvv_ASNFZw\n");
        assert!(disks.look(&[], false).unwrap_err().contains("no meta.properties file"));
    }

    /// With three controllers each would come back as a new one, and the cluster would be gone.
    #[test]
    fn a_controller_whose_log_dirs_are_in_another_order_is_told_where_its_metadata_is() {
        let disks = Disks::new("abc", 1);
        disks.own("b", "abc", 1);
        disks.make("b/__cluster_metadata/raft-identity", &IDENTITY.replace("CLUSTER", "abc"));
        let three = ("controller.quorum.voters", "1@127.0.0.1:9093,2@h:1,3@h:2");
        let refusal = disks.look(&[three], false).unwrap_err();
        let place = disks.0.path().join("b").display().to_string();
        assert!(refusal.contains(&format!("set metadata.log.dir={place}")), "{refusal}");
        assert_eq!(disks.look(&[three, ("metadata.log.dir", place.as_str())], false), Ok(Claims::Clear));
    }

    #[test]
    fn lost_metadata_are_not_replaced_by_a_new_cluster() {
        let disks = Disks::new("abc", 1);
        assert!(disks.look(&[], false).unwrap_err().contains("would not have any of the existing topics"));
        // The others of its cluster have them.
        let three = [("controller.quorum.voters", "1@127.0.0.1:9093,2@h:1,3@h:2")];
        assert_eq!(disks.look(&three, false), Ok(Claims::Lost("abc".to_owned())));
        assert_eq!(Disks::new("", 1).look(&[], false), Ok(Claims::Clear));
    }
}
