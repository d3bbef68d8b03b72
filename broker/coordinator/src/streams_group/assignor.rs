//! The sticky task assignor (KIP-1071). A task stays where it runs or where its state is stored, as long as no member gets more
//! than its share. The other tasks go to the processes with the fewest tasks per member. A process that has a task never gets a
//! standby copy of it. If several members could have the state, members that kept a copy come first, then those that are furthest
//! ahead. The result depends only on the input.
//!
//! Tasks, members and processes are numbered first, in the order of their ids. Clients choose these ids, and comparing them for each task
//! would take seconds, during which the other groups of the coordinator wait.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_wire::text::Text;

use super::configure::SubtopologyTasks;
use super::state::{TaskOffsets, TaskSet};

/// A member to assign to.
#[derive(Debug)]
pub(crate) struct AssigningMember<'a> {
    pub(crate) process_id: &'a Text,
    /// What it had to have until now.
    pub(crate) target: Option<&'a TaskSet>,
    /// How far the tasks are whose state it has on its disk.
    pub(crate) offsets: Option<&'a TaskOffsets>,
}

/// Whether a member kept a copy of a task until now, and how far its state is. What sorts first is the best.
type Standing = Reverse<(bool, i64)>;

/// Loads are tasks a member, in millionths, so that they are whole numbers.
const LOAD_SCALE: u64 = 1_000_000;

/// A task: its subtopology and partition.
type Task<'a> = (&'a Text, i32);

/// Gives every task of the topology to a member, and as many copies as there is room for.
pub(crate) fn assign(
    members: &BTreeMap<&Text, AssigningMember<'_>>,
    tasks: &BTreeMap<Text, SubtopologyTasks>,
    standby_replicas: i32,
) -> BTreeMap<Text, TaskSet> {
    let mut assignment = Assignment::new(members, tasks, usize::try_from(standby_replicas).unwrap_or(0));
    if members.is_empty() {
        return BTreeMap::new();
    }
    assignment.assign_active();
    if standby_replicas > 0 {
        assignment.assign_standby();
    }
    let given = members.keys().zip(&assignment.members);
    given.map(|(id, member)| ((*id).clone(), assignment.tasks_of(member))).collect()
}

/// How many tasks and copies [`assign`] gives out.
pub(crate) fn count(
    members: &BTreeMap<&Text, AssigningMember<'_>>,
    tasks: &BTreeMap<Text, SubtopologyTasks>,
    standby_replicas: i32,
) -> usize {
    let processes: BTreeSet<&Text> = members.values().map(|member| member.process_id).collect();
    let copies = usize::try_from(standby_replicas).unwrap_or(0).min(processes.len().saturating_sub(1));
    let with_copies = |tasks: &SubtopologyTasks| {
        usize::try_from(tasks.count).unwrap_or(0) * if tasks.stateful { 1 + copies } else { 1 }
    };
    tasks.values().map(with_copies).sum()
}

/// How many tasks a member can have, so that all have about the same number. It is computed again when a member is full.
#[derive(Debug)]
struct Quota {
    tasks: usize,
    members: usize,
    each: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        Self { tasks, members, each: if members == 0 { 0 } else { tasks.div_ceil(members) } }
    }

    /// A member has so many now.
    fn count(&mut self, has: usize) {
        if has == self.each && self.members > 0 {
            *self = Self::new(self.tasks.saturating_sub(has), self.members - 1);
        }
    }
}

#[derive(Default)]
struct Process {
    /// The number of tasks that each member has, and the member.
    members: BTreeSet<(usize, usize)>,
    count: u64,
}

impl Process {
    fn load(&self) -> u64 {
        self.count * LOAD_SCALE / (self.members.len() as u64).max(1)
    }
}

struct Member {
    process: usize,
    active: Vec<usize>,
    standby: Vec<usize>,
}

impl Member {
    fn count(&self) -> usize {
        self.active.len() + self.standby.len()
    }
}

/// What is known of a task.
struct Placement<'a> {
    task: Task<'a>,
    is_stateful: bool,
    was_active: Option<usize>,
    /// The members that may have its state, the best first.
    has_state: Vec<(Standing, usize)>,
    /// The processes that have got it or a copy.
    processes: Vec<usize>,
}

/// Tasks, members and processes are indexes into its lists.
struct Assignment<'a> {
    replicas: usize,
    tasks: Vec<Placement<'a>>,
    processes: Vec<Process>,
    /// Processes by load.
    by_load: BTreeSet<(u64, usize)>,
    members: Vec<Member>,
    active_quota: Quota,
    quota: Quota,
}

impl<'a> Assignment<'a> {
    fn new(
        assigning: &BTreeMap<&Text, AssigningMember<'_>>,
        subtopologies: &'a BTreeMap<Text, SubtopologyTasks>,
        replicas: usize,
    ) -> Self {
        let mut tasks = Vec::new();
        let mut spans: BTreeMap<&Text, Range<usize>> = BTreeMap::new();
        for (id, subtopology) in subtopologies {
            let first = tasks.len();
            tasks.extend((0..subtopology.count).map(|number| Placement {
                task: (id, number),
                is_stateful: subtopology.stateful,
                was_active: None,
                has_state: Vec::new(),
                processes: Vec::new(),
            }));
            spans.insert(id, first..tasks.len());
        }
        let process_ids: BTreeSet<&Text> = assigning.values().map(|member| member.process_id).collect();
        let process_ids: Vec<&Text> = process_ids.into_iter().collect();
        let mut processes: Vec<Process> = process_ids.iter().map(|_| Process::default()).collect();
        let mut members = Vec::with_capacity(assigning.len());
        // Members can name tasks that the topology does not have.
        let index_of = |(id, number): Task<'_>| spans.get(id)?.clone().nth(usize::try_from(number).ok()?);
        for (index, member) in assigning.values().enumerate() {
            let process = process_ids.partition_point(|id| *id < member.process_id);
            processes[process].members.insert((0, index));
            members.push(Member { process, active: Vec::new(), standby: Vec::new() });
            for task in member.target.into_iter().flat_map(|target| each(&target.active)).filter_map(index_of)
            {
                tasks[task].was_active = Some(index);
            }
            let copies = member.target.into_iter().flat_map(|t| each(&t.standby).chain(each(&t.warmup)));
            let mut states: BTreeMap<usize, (bool, i64)> =
                copies.filter_map(index_of).map(|task| (task, (true, 0))).collect();
            for (subtopology, offsets) in member.offsets.into_iter().flatten() {
                for (number, offset) in offsets {
                    if let Some(task) = index_of((subtopology, *number)) {
                        states.entry(task).or_default().1 = *offset;
                    }
                }
            }
            for (task, state) in states {
                tasks[task].has_state.push((Reverse(state), index));
            }
        }
        for task in &mut tasks {
            task.has_state.sort_unstable();
        }
        let by_load = (0..processes.len()).map(|process| (0, process)).collect();
        let stateful = tasks.iter().filter(|task| task.is_stateful).count();
        let quota = Quota::new(tasks.len() + stateful * replicas, members.len());
        let active_quota = Quota::new(tasks.len(), members.len());
        Self { replicas, tasks, processes, by_load, members, active_quota, quota }
    }

    /// All tasks by partition, and then by subtopology.
    fn by_partition(&self) -> Vec<usize> {
        let mut all: Vec<usize> = (0..self.tasks.len()).collect();
        all.sort_by_key(|task| self.tasks[*task].task.1);
        all
    }

    fn assign_active(&mut self) {
        let mut open = self.by_partition();
        open.retain(|task| {
            let Some(member) = self.tasks[*task].was_active else { return true };
            !self.keeps_active(*task, member)
        });
        open.retain(|task| match self.best_state(*task, false) {
            Some(member) => !self.keeps_active(*task, member),
            None => true,
        });
        // What is new goes round by subtopology, so that a process gets different partitions of one.
        open.sort_unstable();
        for task in open {
            if let Some(member) = self.least_loaded_without(task) {
                self.give(task, member, true);
            }
        }
    }

    fn keeps_active(&mut self, task: usize, member: usize) -> bool {
        let has_room = self.members[member].count() < self.active_quota.each;
        if has_room {
            self.give(task, member, true);
        }
        has_room
    }

    fn assign_standby(&mut self) {
        let mut tasks = self.by_partition();
        tasks.retain(|task| self.tasks[*task].is_stateful);
        let mut open: Vec<(usize, usize)> = Vec::new();
        for task in tasks.into_iter().rev() {
            let kept = (0..self.replicas).take_while(|_| self.keeps_standby(task)).count();
            if kept < self.replicas {
                open.push((task, self.replicas - kept));
            }
        }
        open.sort_unstable_by(|one, other| other.cmp(one));
        for (task, copies) in open {
            for _ in 0..copies {
                // There may be fewer processes than copies are wanted.
                let Some(member) = self.least_loaded_without(task) else { break };
                self.give(task, member, false);
            }
        }
    }

    /// A process that ran the task or kept its state has the state on disk.
    fn keeps_standby(&mut self, task: usize) -> bool {
        let active = self.tasks[task].was_active.filter(|member| self.takes_copy(task, *member));
        let copy = || self.best_state(task, true).filter(|member| self.takes_copy(task, *member));
        match active.or_else(copy) {
            Some(member) => {
                self.give(task, member, false);
                true
            }
            None => false,
        }
    }

    fn takes_copy(&self, task: usize, member: usize) -> bool {
        self.members[member].count() < self.quota.each && !self.is_on_process_of(task, member)
    }

    fn is_on_process_of(&self, task: usize, member: usize) -> bool {
        self.tasks[task].processes.contains(&self.members[member].process)
    }

    /// The first of those that have the state, unless another one and its process have less to do. `elsewhere`: on a process that
    /// does not have the task.
    fn best_state(&self, task: usize, elsewhere: bool) -> Option<usize> {
        let have = self.tasks[task].has_state.iter().map(|(_, member)| *member);
        let load = |member: &Member| (self.processes[member.process].load(), member.count());
        have.filter(|member| !elsewhere || !self.is_on_process_of(task, *member)).reduce(|best, other| {
            let (of_best, of_other) = (load(&self.members[best]), load(&self.members[other]));
            if of_other.0 < of_best.0 && of_other.1 < of_best.1 { other } else { best }
        })
    }

    /// The member with the fewest tasks, of the process with the least load that does not have the task.
    fn least_loaded_without(&self, task: usize) -> Option<usize> {
        let (_, process) =
            self.by_load.iter().find(|(_, process)| !self.tasks[task].processes.contains(process))?;
        self.processes[*process].members.first().map(|(_, member)| *member)
    }

    fn give(&mut self, task: usize, index: usize, active: bool) {
        let member = &mut self.members[index];
        let tasks = if active { &mut member.active } else { &mut member.standby };
        tasks.push(task);
        let count = member.count();
        if active {
            self.active_quota.count(count);
        }
        self.quota.count(count);
        self.tasks[task].processes.push(member.process);
        let process = &mut self.processes[member.process];
        self.by_load.remove(&(process.load(), member.process));
        process.members.remove(&(count - 1, index));
        process.members.insert((count, index));
        process.count += 1;
        self.by_load.insert((process.load(), member.process));
    }

    fn tasks_of(&self, member: &Member) -> TaskSet {
        let named = |given: &[usize]| {
            let mut named: BTreeMap<Text, BTreeSet<i32>> = BTreeMap::new();
            for (id, number) in given.iter().map(|task| self.tasks[*task].task) {
                named.entry(id.clone()).or_default().insert(number);
            }
            named
        };
        TaskSet { active: named(&member.active), standby: named(&member.standby), ..TaskSet::default() }
    }
}

fn each(tasks: &BTreeMap<Text, BTreeSet<i32>>) -> impl Iterator<Item = Task<'_>> {
    tasks.iter().flat_map(|(id, numbers)| numbers.iter().map(move |number| (id, *number)))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Group {
        tasks: BTreeMap<Text, SubtopologyTasks>,
        replicas: i32,
        /// Member and process.
        members: Vec<(Text, Text)>,
        targets: BTreeMap<Text, TaskSet>,
        offsets: BTreeMap<Text, TaskOffsets>,
    }

    impl Group {
        fn new(tasks: &[(&str, i32, bool)], replicas: i32) -> Self {
            let one = |(id, count, stateful): &(&str, i32, bool)| {
                (Text::from(*id), SubtopologyTasks { count: *count, stateful: *stateful })
            };
            Self {
                tasks: tasks.iter().map(one).collect(),
                replicas,
                members: Vec::new(),
                targets: BTreeMap::new(),
                offsets: BTreeMap::new(),
            }
        }

        fn add(&mut self, member: &str, process: &str) {
            self.members.push((member.into(), process.into()));
        }

        /// Assigns again, checks the rules for every result, and returns how many active tasks moved to another process.
        fn assign(&mut self) -> usize {
            let before = std::mem::take(&mut self.targets);
            let members = self
                .members
                .iter()
                .map(|(id, process_id)| {
                    let offsets = self.offsets.get(id);
                    (id, AssigningMember { process_id, target: before.get(id), offsets })
                })
                .collect();
            self.targets = assign(&members, &self.tasks, self.replicas);
            let process_of: BTreeMap<&Text, &Text> = self.members.iter().map(|(m, p)| (m, p)).collect();
            let mut active: BTreeMap<Task<'_>, &Text> = BTreeMap::new();
            let mut on: BTreeMap<Task<'_>, BTreeSet<&Text>> = BTreeMap::new();
            for (member, tasks) in &self.targets {
                for task in each(&tasks.active) {
                    assert_eq!(active.insert(task, member), None, "{task:?} runs twice");
                    assert!(on.entry(task).or_default().insert(process_of[member]));
                }
            }
            for (member, tasks) in &self.targets {
                for task in each(&tasks.standby) {
                    assert!(self.tasks[task.0].stateful);
                    assert!(
                        on.entry(task).or_default().insert(process_of[member]),
                        "{task:?} twice on a process"
                    );
                }
            }
            let processes: BTreeSet<&Text> = process_of.values().copied().collect();
            for (id, tasks) in &self.tasks {
                let copies = if tasks.stateful { 1 + usize::try_from(self.replicas).unwrap() } else { 1 };
                for number in 0..tasks.count {
                    assert!(active.contains_key(&(id, number)));
                    assert_eq!(on[&(id, number)].len(), copies.min(processes.len()));
                }
            }
            let moved = |task: &Task<'_>| {
                let was = before.iter().find(|(_, tasks)| each(&tasks.active).any(|one| one == *task));
                let was = was.and_then(|(member, _)| process_of.get(member).copied());
                was.is_some_and(|was| was != process_of[active[task]])
            };
            active.keys().filter(|task| moved(task)).count()
        }

        fn active_counts(&self) -> Vec<usize> {
            self.targets.values().map(|tasks| each(&tasks.active).count()).collect()
        }
    }

    #[test]
    fn tasks_are_shared_evenly_and_stay_where_they_are() {
        let mut group = Group::new(&[("0", 4, false), ("1", 4, true)], 0);
        group.add("a", "p");
        assert_eq!((group.assign(), group.active_counts()), (0, vec![8]));
        group.add("b", "q");
        assert_eq!((group.assign(), group.active_counts()), (4, vec![4, 4]));
        assert_eq!(group.assign(), 0);
        group.add("c", "r");
        assert_eq!(group.assign(), 2);
        assert_eq!(group.active_counts().iter().max(), Some(&3));
        group.members.remove(0);
        group.assign();
        assert_eq!(group.active_counts(), [4, 4]);
    }

    #[test]
    fn a_process_with_two_members_gets_twice_as_much() {
        let mut group = Group::new(&[("0", 9, true)], 0);
        for (member, process) in [("a", "p"), ("b", "p"), ("c", "q")] {
            group.add(member, process);
        }
        group.assign();
        assert_eq!(group.active_counts(), [3, 3, 3]);
    }

    #[test]
    fn when_a_member_dies_its_tasks_go_where_their_state_is_as_far_as_there_is_room() {
        let mut group = Group::new(&[("0", 6, true)], 1);
        for (member, process) in [("a", "p"), ("b", "q"), ("c", "r")] {
            group.add(member, process);
        }
        group.assign();
        let lost = group.targets[&Text::from("a")].active.clone();
        let kept: Vec<(Text, TaskSet)> = group
            .targets
            .iter()
            .filter(|(id, _)| ***id != *"a")
            .map(|(id, t)| (id.clone(), t.clone()))
            .collect();
        group.members.remove(0);
        assert_eq!(group.assign(), 0);
        let mut with_state = 0;
        for task in each(&lost) {
            let (heir, _) =
                group.targets.iter().find(|(_, tasks)| each(&tasks.active).any(|one| one == task)).unwrap();
            let (_, had) = kept.iter().find(|(id, _)| id == heir).unwrap();
            with_state += usize::from(each(&had.standby).any(|one| one == task));
        }
        assert_eq!((each(&lost).count(), group.active_counts()), (2, vec![3, 3]));
        assert!(with_state >= 1, "each of the others has room for one");
    }

    #[test]
    fn a_copy_goes_to_who_had_it_and_then_to_who_is_furthest() {
        let mut group = Group::new(&[("0", 1, true)], 1);
        for (member, process) in [("a", "p"), ("b", "q"), ("c", "r"), ("d", "s")] {
            group.add(member, process);
        }
        let copy = |group: &Group| {
            let has = |tasks: &&TaskSet| !tasks.standby.is_empty();
            group.targets.iter().find(|(_, tasks)| has(tasks)).map(|(id, _)| id.to_string())
        };
        let at = |offset: i64| TaskOffsets::from([(Text::from("0"), BTreeMap::from([(0, offset)]))]);
        group.offsets =
            [("b", 5), ("c", 9), ("d", 7)].map(|(id, offset)| (Text::from(id), at(offset))).into();
        group.assign();
        let runs = group.targets.iter().find(|(_, tasks)| !tasks.active.is_empty()).unwrap().0.clone();
        assert_eq!((&*runs, copy(&group).as_deref()), ("c", Some("d")));
        group.offsets.insert(Text::from("b"), at(100));
        group.assign();
        assert_eq!(copy(&group).as_deref(), Some("d"), "it has the copy already");
    }

    #[test]
    fn there_are_as_many_copies_as_processes_allow() {
        let mut group = Group::new(&[("0", 5, true), ("1", 3, false)], 2);
        group.add("a", "p");
        group.assign();
        group.add("b", "p");
        group.add("c", "q");
        group.assign();
        group.add("d", "r");
        group.add("e", "s");
        group.assign();
        assert_eq!(group.assign(), 0);
    }

    /// This takes minutes if each task looks at all members.
    #[test]
    fn many_members_of_one_process_get_many_tasks_quickly() {
        let ids: Vec<Text> = (0..10_000).map(|number| Text::from(format!("m{number}"))).collect();
        let process_id = Text::from("p");
        let member = || AssigningMember { process_id: &process_id, target: None, offsets: None };
        let members = ids.iter().map(|id| (id, member())).collect();
        let tasks = BTreeMap::from([(Text::from("0"), SubtopologyTasks { count: 20_000, stateful: true })]);
        assert_eq!(count(&members, &tasks, 1), 20_000);
        assert!(assign(&members, &tasks, 1).values().all(|given| each(&given.active).count() == 2));
    }

    /// This compares hundreds of gigabytes if each task looks members and processes up by their ids.
    #[test]
    fn long_ids_do_not_make_each_task_expensive() {
        let prefix = "x".repeat(100_000);
        let ids: Vec<Text> = (0..200).map(|number| Text::from(format!("{prefix}{number}"))).collect();
        let members = ids
            .iter()
            .map(|id| (id, AssigningMember { process_id: id, target: None, offsets: None }))
            .collect();
        let tasks = BTreeMap::from([(Text::from("0"), SubtopologyTasks { count: 20_000, stateful: true })]);
        let given = assign(&members, &tasks, 2);
        assert!(given.values().all(|given| each(&given.active).count() == 100));
        assert_eq!(given.values().map(|given| each(&given.standby).count()).sum::<usize>(), 40_000);
    }
}
