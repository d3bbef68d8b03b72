//! Takes the place of a broker's sockets: passes each frame to the real handlers, and sends the responses of a connection in order.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use ottla_api::{Answer, Client, Response};
use ottla_handlers::Dispatcher;
use ottla_wire::encode::Segment;
use tokio::sync::mpsc;

use super::ports::SharedPorts;
use crate::cluster::message::Message;
use crate::cluster::network::Node;
use crate::cluster::system;
use crate::metadata::LISTENER;

/// A request's frame without its length, and how the response's frame becomes a message.
pub(super) struct Call {
    pub(super) frame: Bytes,
    pub(super) reply: Box<dyn FnOnce(Bytes) -> Message + Send>,
}

/// See the module.
pub(super) struct Listener {
    dispatcher: Arc<Dispatcher>,
    ports: SharedPorts,
    connections: BTreeMap<u64, mpsc::UnboundedSender<Call>>,
}

impl Listener {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, ports: SharedPorts) -> Self {
        Self { dispatcher, ports, connections: BTreeMap::new() }
    }

    /// Without a connection, the call gets one of its own.
    pub(super) fn take(&mut self, from: Node, connection: Option<u64>, call: Call) {
        let open = || {
            let (calls, receiver) = mpsc::unbounded_channel();
            tokio::spawn(serve(Arc::clone(&self.dispatcher), Arc::clone(&self.ports), from, receiver));
            calls
        };
        let _ = match connection {
            Some(connection) => self.connections.entry(connection).or_insert_with(open).send(call),
            None => open().send(call),
        };
    }

    pub(super) fn close(&mut self, connection: u64) {
        self.connections.remove(&connection);
    }
}

async fn serve(
    dispatcher: Arc<Dispatcher>,
    ports: SharedPorts,
    from: Node,
    mut calls: mpsc::UnboundedReceiver<Call>,
) {
    let address = SocketAddr::from((Ipv4Addr::from(from.unsigned_abs()), 1));
    let mut client = Client::new(address, LISTENER.into());
    let mut answers = FuturesOrdered::new();
    // An exclusive answer holds up the requests behind it.
    let mut is_held_up = false;
    loop {
        tokio::select! {
            biased;
            Some(message) = answers.next() => {
                ports.lock().out.sends.extend(Option::map(message, |message| (from, message)));
                is_held_up &= !answers.is_empty();
            }
            Some(Call { frame, reply }) = calls.recv(), if !is_held_up => {
                let answer = dispatcher.dispatch(&mut client, frame);
                is_held_up = matches!(answer, Answer::Exclusive(_));
                answers.push_back(async move { frame_of(&answer.response().await).map(reply) });
            }
            else => return,
        }
    }
}

/// `None`: the log was cut after the response was made, and a real connection would end.
fn frame_of(response: &Response) -> Option<Bytes> {
    if let Some(reason) = &response.close {
        system::note_problem(format!("a broker closes a connection: {reason}"));
        return None;
    }
    let mut frame = Vec::with_capacity(response.segments.length());
    for segment in response.segments.as_slice() {
        match segment {
            Segment::Bytes(bytes) => frame.extend_from_slice(bytes),
            Segment::External { token, length } => {
                let (range, start) = (&response.files[*token as usize], frame.len());
                frame.resize(start + length, 0);
                range.file.read_exact_at(&mut frame[start..], range.position).ok()?;
            }
        }
    }
    Some(frame.into())
}
