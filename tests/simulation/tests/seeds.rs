//! Simulated clusters with a fixed set of seeds; `cargo run --release -p ottla-simulation --features seams -- --seeds 10000` runs many.
//!
//! These are small versions of S-R01 to S-R09, S-R12, S-R16, S-R19, S-T01 to S-T08. S-R06 and S-R07 are ambushes.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use ottla_simulation::cluster::plan::{Ambush, Family};
use ottla_simulation::cluster::{self, Outcome};
use ottla_simulation::fault::Fault;

/// Seeds of every run of the tests, of random faults.
const SEEDS: u64 = 60;
/// Those with transactions.
const SEEDS_OF_TRANSACTIONS: u64 = 40;
/// Those with disks that lose things.
const SEEDS_OF_DISKS: u64 = 40;
/// Those with groups.
const SEEDS_OF_GROUPS: u64 = 30;
/// Those with administrators.
const SEEDS_OF_ADMINISTRATORS: u64 = 30;
/// Those with transactions that consume, transform and produce.
const SEEDS_OF_COPIES: u64 = 30;
/// Those with producers that use sequences again.
const SEEDS_OF_REUSE: u64 = 20;
/// Those of each family that is about a single fault.
const SEEDS_OF_ONE_FAULT: u64 = 6;
/// Those of each ambush.
const SEEDS_OF_AMBUSHES: u64 = 3;
/// A fault must be noticed within so many seeds. Any change of a broker can change which one it is, so no test names one.
const SEEDS_TO_NOTICE: u64 = 40;

fn run_with(family: Family, seed: u64, fault: Fault) -> Outcome {
    cluster::run_apart(env!("CARGO_BIN_EXE_ottla-simulation").as_ref(), family, seed, fault)
}

fn run(family: Family, seed: u64) -> Outcome {
    let outcome = run_with(family, seed, Fault::None);
    if let Some(problem) = &outcome.problem {
        panic!("{} seed {seed}: {problem}\n  again: {}", family.name(), outcome.replay);
    }
    outcome
}

/// The problem of the first seed that notices a fault. That seed must be clean without the fault.
fn notice(fault: Fault, family: Family) -> String {
    let mut outcomes = (0..SEEDS_TO_NOTICE).map(|seed| run_with(family, seed, fault));
    let found = outcomes.find_map(|outcome| Some((outcome.seed, outcome.events, outcome.problem?)));
    let (seed, events, problem) =
        found.unwrap_or_else(|| panic!("{fault:?} is not noticed in {}", family.name()));
    // A run that crashes or hangs reports no events, and says nothing about the checks.
    assert!(events > 0, "{fault:?}, {} seed {seed}: {problem}", family.name());
    println!("{fault:?}, {} seed {seed}: {problem:.200}", family.name());
    run(family, seed);
    problem
}

#[test]
fn clusters_lose_nothing_and_come_to_rest() {
    let (mut acknowledged, mut troubles, mut truncations) = (0, 0, 0);
    for seed in 0..SEEDS {
        let outcome = run(Family::Plain, seed);
        acknowledged += outcome.acknowledged;
        troubles += outcome.troubles;
        truncations += outcome.truncations;
    }
    // An empty run proves nothing.
    assert!(acknowledged > 100 * SEEDS && troubles > 5 * SEEDS && truncations > 0);
}

/// One machine loses power while all processes end, and disks are replaced: the most complete replica leads.
#[test]
fn disks_that_lose_things_cost_no_record() {
    let (mut acknowledged, mut troubles) = (0, 0);
    for seed in 0..SEEDS_OF_DISKS {
        let outcome = run(Family::Disks, seed);
        acknowledged += outcome.acknowledged;
        troubles += outcome.troubles;
    }
    assert!(acknowledged > 100 * SEEDS_OF_DISKS && troubles > 2 * SEEDS_OF_DISKS);
}

/// Runs the seeds of a family, and adds up how often its fault had an effect.
fn total(family: Family, count: fn(&Outcome) -> u64) -> u64 {
    let outcomes: Vec<Outcome> = (0..SEEDS_OF_ONE_FAULT).map(|seed| run(family, seed)).collect();
    assert!(outcomes.iter().map(|outcome| outcome.acknowledged).sum::<u64>() > 100 * SEEDS_OF_ONE_FAULT);
    let total = outcomes.iter().map(count).sum();
    println!("{}: {total}", family.name());
    total
}

/// Two of three replicas lose committed records that they had not synced. The third is there when they return.
#[test]
fn two_machines_that_lose_power_at_once_cost_no_record() {
    let count = total(Family::Outages, |outcome| outcome.double_losses);
    assert!(count >= SEEDS_OF_ONE_FAULT / 2, "{count}");
}

/// A limit that `docs/guarantees.md` names: all three brokers end, the complete one leaves the ISR first and returns last, and the
/// controller does not wait for it.
#[test]
fn records_are_lost_if_the_only_complete_replica_is_back_too_late() {
    let family = Family::Ambush(Ambush::Latecomer);
    assert!(notice(Fault::CompleteReplicaIsLate, family).starts_with("I39"));
    assert!(run(family, 0).ambushes > 0);
}

/// The cuts hit producers, consumers, transactions and offset commits.
#[test]
fn clients_that_reach_only_some_brokers_lose_nothing() {
    let count = total(Family::Clients, |outcome| outcome.client_messages_cut);
    assert!(count >= 20 * SEEDS_OF_ONE_FAULT, "{count}");
}

/// Brokers and controllers have `min.insync.replicas` 1, 2 or 3 in their files.
#[test]
fn properties_files_that_differ_cost_no_record() {
    let count = total(Family::Properties, |outcome| outcome.overruled_files);
    assert!(count >= 2 * SEEDS_OF_ONE_FAULT, "{count}");
}

/// With `flush.messages=1`, the high watermark only covers records that are known to be synced.
#[test]
fn recovered_records_become_readable_without_another_write() {
    let count = total(Family::Recovery, |outcome| outcome.recovered_unsynced);
    assert!(count >= 10 * SEEDS_OF_ONE_FAULT, "{count}");
}

/// Without the comparison of logs some seed of them loses records.
#[test]
fn who_is_believed_to_be_complete_after_a_loss_is_noticed() {
    notice(Fault::BelievesReturned, Family::Disks);
}

/// Consumers of committed records must not have to wait for the next write.
#[test]
fn ended_transactions_are_stable_after_a_crash() {
    assert!(run(Family::Restart, 0).transactions.0 > 0);
}

#[test]
fn transactions_are_whole_and_none_hangs() {
    let (mut committed, mut aborted, mut troubles) = (0, 0, 0);
    for seed in 0..SEEDS_OF_TRANSACTIONS {
        let outcome = run(Family::Transactions, seed);
        committed += outcome.transactions.0 as u64;
        aborted += outcome.transactions.1 as u64;
        troubles += outcome.troubles;
    }
    println!("{committed} committed, {aborted} aborted, {troubles} faults");
    assert!(committed > 20 * SEEDS_OF_TRANSACTIONS && aborted > 5 * SEEDS_OF_TRANSACTIONS);
    assert!(troubles > 5 * SEEDS_OF_TRANSACTIONS);
}

#[test]
fn committed_offsets_never_go_back() {
    let mut told = 0;
    for seed in 0..SEEDS_OF_GROUPS {
        told += run(Family::Groups, seed).offsets_told;
    }
    println!("{told} times told");
    assert!(told > 100 * SEEDS_OF_GROUPS);
}

/// Topics are created, extended, moved, deleted and created again with the same name, while brokers are down, are killed, or start
/// with an old image.
#[test]
fn administrators_cost_no_record() {
    let (mut replicas, mut troubles) = (0, 0);
    for seed in 0..SEEDS_OF_ADMINISTRATORS {
        let outcome = run(Family::Administrators, seed);
        replicas += outcome.replicas;
        troubles += outcome.troubles;
    }
    println!("{replicas} replicas, {troubles} faults");
    assert!(replicas > 50 * SEEDS_OF_ADMINISTRATORS && troubles > 5 * SEEDS_OF_ADMINISTRATORS);
}

/// Without any one of the rules for files on disk, some seed loses records or stops a broker.
#[test]
fn each_rule_for_what_lies_on_disk_is_missed() {
    for fault in Fault::OF_ADMINISTRATORS {
        notice(fault, Family::Administrators);
    }
}

/// Some processes are replaced without knowing it, some die, and each one continues at the committed offset of the group.
#[test]
fn what_is_consumed_in_transactions_is_transformed_exactly_once() {
    let (mut transformed, mut committed) = (0, 0);
    for seed in 0..SEEDS_OF_COPIES {
        let (records, transactions) = run(Family::Copies, seed).transformed;
        transformed += records;
        committed += transactions;
    }
    println!("{transformed} transformed in {committed} transactions");
    assert!(transformed > 100 * SEEDS_OF_COPIES && committed > 20 * SEEDS_OF_COPIES);
}

/// A client that takes a written record for unsent gives its sequence to another one.
#[test]
fn sequences_that_are_used_again_hide_no_record() {
    let committed: usize = (0..SEEDS_OF_REUSE).map(|seed| run(Family::Reuse, seed).transactions.0).sum();
    println!("{committed} committed");
    assert!(committed as u64 > 10 * SEEDS_OF_REUSE);
}

#[test]
fn ambushes_are_survived() {
    for ambush in Ambush::ALL {
        let sprung: u64 = (0..SEEDS_OF_AMBUSHES).map(|seed| run(Family::Ambush(ambush), seed).ambushes).sum();
        println!("{ambush:?}: {sprung} times");
        assert!(sprung >= SEEDS_OF_AMBUSHES, "{ambush:?}: sprung {sprung} times only");
    }
}

#[test]
fn a_seed_gives_the_same_run_again() {
    for family in [Family::Plain, Family::Transactions, Family::Groups, Family::Administrators] {
        let (one, other) = (run(family, 3), run(family, 3));
        assert_eq!((one.events, one.fingerprint), (other.events, other.fingerprint));
    }
}

/// These seeds showed faults in an earlier simulation. They keep their sizes, settings and kinds of fault, but their timing follows the
/// brokers' code, so they do not replay those incidents and do not guard against them.
#[test]
fn plain_seeds_that_once_failed_are_clean() {
    run(Family::Plain, 2148);
    run(Family::Plain, 9911);
}

/// The same holds for these. They once showed `RefusesEarly` and `LoadsUncommitted`; `rules_of_few_moments_are_missed_too` names the
/// tests that guard those rules.
#[test]
fn seeds_of_transactions_that_once_failed_are_clean() {
    for seed in [847, 848, 3212] {
        run(Family::Transactions, seed);
    }
}

#[test]
fn rules_that_are_switched_off_are_missed() {
    for fault in [Fault::CutAtWatermark, Fault::NoDivergence, Fault::NoSync, Fault::NoMinimum] {
        notice(fault, Family::Plain);
    }
    notice(Fault::UncleanElection, Family::Ambush(Ambush::Wiped));
}

/// The first seeds of an ambush, or of transactions, show what they are for. `RefusesEarly` and `LoadsUncommitted` need thousands of
/// seeds; tests of the broker guard these rules: `a_marker_that_is_there_already_counts_only_when_it_is_committed` and
/// `what_was_loaded_is_not_told_before_it_is_committed`.
#[test]
fn rules_of_few_moments_are_missed_too() {
    let shown_by = [
        (Fault::NoLease, Family::Ambush(Ambush::Deposed)),
        (Fault::NoLease, Family::Ambush(Ambush::Overslept)),
        (Fault::NoBrokerEpoch, Family::Ambush(Ambush::Relapse)),
        (Fault::NoPartitionEpoch, Family::Ambush(Ambush::Echo)),
        (Fault::AlwaysClean, Family::Ambush(Ambush::Wiped)),
        (Fault::NoEpochCheck, Family::Ambush(Ambush::LateFetch)),
        (Fault::NoMarkerEpoch, Family::Ambush(Ambush::LateMarker)),
        (Fault::NoVerification, Family::Transactions),
        (Fault::ReadsUnstable, Family::Transactions),
        (Fault::DecidesAlone, Family::Ambush(Ambush::Undecided)),
        (Fault::AnswersWithoutLease, Family::Ambush(Ambush::Handover)),
        (Fault::MinimumOfOwnFile, Family::Ambush(Ambush::Lonely)),
        (Fault::NoSyncAfterRecovery, Family::Recovery),
        (Fault::NoFencing, Family::Copies),
        (Fault::TakesForRepetition, Family::Reuse),
        (Fault::NoHandover, Family::Ambush(Ambush::Handover)),
        (Fault::NoHandover, Family::Ambush(Ambush::Farewell)),
    ];
    for (fault, family) in shown_by {
        notice(fault, family);
    }
}

/// Brokers once had these faults, in code that only real processes ran.
#[test]
fn mended_faults_would_be_found_again() {
    let shown_by = [
        (Family::Restart, "has the stable offset"),
        (Family::Ambush(Ambush::Lonely), "out of order"),
        (Family::Ambush(Ambush::Echo), "WatermarkMonotone"),
    ];
    for (fault, (family, text)) in Fault::MENDED.into_iter().zip(shown_by) {
        assert!(notice(fault, family).contains(text));
    }
}
