//! Connections to brokers, as TCP makes them: messages arrive in order, and a loss or the end of the process breaks the connection.

use std::collections::BTreeMap;

use super::network::Node;

#[derive(Debug)]
struct Connection {
    caller: Node,
    /// The broker, and its incarnation.
    process: (Node, u64),
    /// Of the last message to the broker, and to the caller.
    arrivals_us: [u64; 2],
}

/// All connections by their numbers; `None` for one that is broken.
#[derive(Debug, Default)]
pub(super) struct Connections(BTreeMap<u64, Option<Connection>>);

impl Connections {
    /// The first request opens a connection.
    pub(super) fn open(&mut self, number: u64, caller: Node, process: (Node, u64)) {
        self.0.entry(number).or_insert(Some(Connection { caller, process, arrivals_us: [0, 0] }));
    }

    /// When a message arrives that would take until `at_us` by itself. `None`: the connection is broken.
    pub(super) fn arrival_us(&mut self, number: u64, to: Node, at_us: u64) -> Option<u64> {
        let connection = self.0.get_mut(&number)?.as_mut()?;
        let arrival_us = &mut connection.arrivals_us[usize::from(to == connection.caller)];
        *arrival_us = at_us.max(*arrival_us);
        Some(*arrival_us)
    }

    /// Breaks a connection. Returns its caller and its broker, unless it was broken already.
    pub(super) fn cut(&mut self, number: u64) -> Option<(Node, Node)> {
        self.0.get_mut(&number)?.take().map(|connection| (connection.caller, connection.process.0))
    }

    /// The connections to a process.
    pub(super) fn to(&self, process: (Node, u64)) -> Vec<u64> {
        let is_it =
            |connection: &Option<Connection>| connection.as_ref().is_some_and(|it| it.process == process);
        self.0.iter().filter(|(_, connection)| is_it(connection)).map(|(number, _)| *number).collect()
    }
}
