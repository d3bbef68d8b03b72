//! The sticky task assignor (KIP-1071). A task stays where it runs or where its state is stored, as long as no member gets more
//! than its share. The other tasks go to the processes with the fewest tasks per member. A process that has a task never gets a
//! standby copy of it. If several members could have the state, members that kept a copy come first, then those that are furthest
//! ahead. The result depends only on the input.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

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
    let given = assignment.members.into_iter().map(|(id, member)| (id.clone(), member.tasks));
    given.collect()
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

struct Process<'a> {
    /// By the number of their tasks.
    members: BTreeSet<(usize, &'a Text)>,
    tasks: BTreeSet<Task<'a>>,
    count: u64,
}

impl Process<'_> {
    fn load(&self) -> u64 {
        self.count * LOAD_SCALE / (self.members.len() as u64).max(1)
    }
}

struct Member<'a> {
    process: &'a Text,
    count: usize,
    tasks: TaskSet,
}

struct Assignment<'a> {
    replicas: usize,
    all: Vec<Task<'a>>,
    stateful: Vec<Task<'a>>,
    processes: BTreeMap<&'a Text, Process<'a>>,
    /// Processes by load.
    by_load: BTreeSet<(u64, &'a Text)>,
    members: BTreeMap<&'a Text, Member<'a>>,
    was_active: BTreeMap<Task<'a>, &'a Text>,
    /// Who may have the state of a task, the best first.
    has_state: BTreeMap<Task<'a>, Vec<&'a Text>>,
    active_quota: Quota,
    quota: Quota,
}

impl<'a> Assignment<'a> {
    fn new(
        assigning: &'a BTreeMap<&'a Text, AssigningMember<'a>>,
        tasks: &'a BTreeMap<Text, SubtopologyTasks>,
        replicas: usize,
    ) -> Self {
        let of =
            |(id, tasks): (&'a Text, &SubtopologyTasks)| (0..tasks.count).map(move |number| (id, number));
        let all: Vec<Task<'a>> = tasks.iter().flat_map(of).collect();
        let stateful: Vec<Task<'a>> = tasks.iter().filter(|(_, tasks)| tasks.stateful).flat_map(of).collect();
        let mut processes: BTreeMap<&Text, Process<'_>> = BTreeMap::new();
        let mut members = BTreeMap::new();
        let mut was_active = BTreeMap::new();
        let mut has_state: BTreeMap<Task<'_>, Vec<(Standing, &Text)>> = BTreeMap::new();
        for (id, member) in assigning {
            let new = || Process { members: BTreeSet::new(), tasks: BTreeSet::new(), count: 0 };
            processes.entry(member.process_id).or_insert_with(new).members.insert((0, *id));
            members.insert(*id, Member { process: member.process_id, count: 0, tasks: TaskSet::default() });
            for task in member.target.into_iter().flat_map(|target| each(&target.active)) {
                was_active.insert(task, *id);
            }
            let copies = member.target.into_iter().flat_map(|t| each(&t.standby).chain(each(&t.warmup)));
            let mut states: BTreeMap<Task<'_>, (bool, i64)> = copies.map(|task| (task, (true, 0))).collect();
            for (subtopology, offsets) in member.offsets.into_iter().flatten() {
                for (number, offset) in offsets {
                    states.entry((subtopology, *number)).or_default().1 = *offset;
                }
            }
            for (task, state) in states {
                has_state.entry(task).or_default().push((Reverse(state), *id));
            }
        }
        let ranked = |(task, mut members): (Task<'a>, Vec<(Standing, &'a Text)>)| {
            members.sort_unstable();
            (task, members.into_iter().map(|(_, id)| id).collect())
        };
        let has_state = has_state.into_iter().map(ranked).collect();
        let by_load = processes.keys().map(|process| (0, *process)).collect();
        let quota = Quota::new(all.len() + stateful.len() * replicas, members.len());
        let active_quota = Quota::new(all.len(), members.len());
        Self {
            replicas,
            all,
            stateful,
            processes,
            by_load,
            members,
            was_active,
            has_state,
            active_quota,
            quota,
        }
    }

    fn assign_active(&mut self) {
        let mut open: Vec<Task<'a>> = self.all.clone();
        open.sort_unstable_by_key(|(id, number)| (*number, *id));
        open.retain(|task| {
            let Some(member) = self.was_active.get(task).copied() else { return true };
            !self.keeps_active(*task, member)
        });
        open.retain(|task| match self.best_state(*task, false) {
            Some(member) => !self.keeps_active(*task, member),
            None => true,
        });
        // What is new goes round by subtopology, so that a process gets different partitions of one.
        open.sort_unstable();
        for task in open {
            if let Some((_, process)) = self.by_load.first().copied() {
                let member = self.least_loaded_member(process);
                self.give(task, member, true);
            }
        }
    }

    fn keeps_active(&mut self, task: Task<'a>, member: &'a Text) -> bool {
        let has_room = self.count(member) < self.active_quota.each;
        if has_room {
            self.give(task, member, true);
        }
        has_room
    }

    fn assign_standby(&mut self) {
        let mut tasks = self.stateful.clone();
        tasks.sort_unstable_by_key(|(id, number)| Reverse((*number, *id)));
        let mut open: Vec<(Task<'a>, usize)> = Vec::new();
        for task in tasks {
            let kept = (0..self.replicas).take_while(|_| self.keeps_standby(task)).count();
            if kept < self.replicas {
                open.push((task, self.replicas - kept));
            }
        }
        open.sort_unstable_by(|one, other| other.cmp(one));
        for (task, copies) in open {
            for _ in 0..copies {
                let without = |process: &Text| {
                    self.processes.get(process).is_some_and(|process| !process.tasks.contains(&task))
                };
                // There may be fewer processes than copies are wanted.
                let Some((_, process)) = self.by_load.iter().find(|(_, process)| without(process)).copied()
                else {
                    break;
                };
                let member = self.least_loaded_member(process);
                self.give(task, member, false);
            }
        }
    }

    /// A process that ran the task or kept its state has the state on disk.
    fn keeps_standby(&mut self, task: Task<'a>) -> bool {
        let active = self.was_active.get(&task).copied().filter(|member| self.takes_copy(task, member));
        let copy = || self.best_state(task, true).filter(|member| self.takes_copy(task, member));
        match active.or_else(copy) {
            Some(member) => {
                self.give(task, member, false);
                true
            }
            None => false,
        }
    }

    fn takes_copy(&self, task: Task<'a>, member: &Text) -> bool {
        self.count(member) < self.quota.each && !self.is_on_process_of(task, member)
    }

    fn is_on_process_of(&self, task: Task<'a>, member: &Text) -> bool {
        let process = self.members.get(member).and_then(|member| self.processes.get(member.process));
        process.is_some_and(|process| process.tasks.contains(&task))
    }

    /// The first of those that have the state, unless another one and its process have less to do. `elsewhere`: on a process that
    /// does not have the task.
    fn best_state(&self, task: Task<'a>, elsewhere: bool) -> Option<&'a Text> {
        let have = self.has_state.get(&task)?.iter().copied();
        let load = |member: &Text| {
            let found = self.members.get(member);
            let process = found.and_then(|found| self.processes.get(found.process));
            (process.map_or(0, Process::load), found.map_or(0, |found| found.count))
        };
        have.filter(|member| !elsewhere || !self.is_on_process_of(task, member)).reduce(|best, other| {
            let (of_best, of_other) = (load(best), load(other));
            if of_other.0 < of_best.0 && of_other.1 < of_best.1 { other } else { best }
        })
    }

    fn count(&self, member: &Text) -> usize {
        self.members.get(member).map_or(0, |member| member.count)
    }

    fn least_loaded_member(&self, process: &Text) -> &'a Text {
        let first = self.processes.get(process).and_then(|process| process.members.first());
        // A process is there because a member is.
        first.map_or_else(|| unreachable!(), |(_, member)| *member)
    }

    fn give(&mut self, task: Task<'a>, member_id: &'a Text, active: bool) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        let tasks = if active { &mut member.tasks.active } else { &mut member.tasks.standby };
        tasks.entry(task.0.clone()).or_default().insert(task.1);
        member.count += 1;
        if active {
            self.active_quota.count(member.count);
        }
        self.quota.count(member.count);
        if let Some(process) = self.processes.get_mut(member.process) {
            self.by_load.remove(&(process.load(), member.process));
            process.members.remove(&(member.count - 1, member_id));
            process.members.insert((member.count, member_id));
            process.count += 1;
            process.tasks.insert(task);
            self.by_load.insert((process.load(), member.process));
        }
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
}
