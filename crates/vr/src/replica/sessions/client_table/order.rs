//! Lists of sessions, in the order of their use. Each executed op moves a session to the end of its
//! lists, so a move takes constant time.

use alloc::vec::Vec;

use crate::ids::{ClientId, OpNumber};

/// A node: a session in one list, or the head of a list. The head stands between the last session
/// and the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeId(usize);

#[derive(Clone, Copy, Debug)]
struct Node {
    before: NodeId,
    after: NodeId,
    client: ClientId,
    /// The op by which it came to the end of its list.
    op: OpNumber,
}

/// All lists.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    nodes: Vec<Node>,
    free: Vec<NodeId>,
}

impl Lists {
    /// A new node, by itself. That is a session in no list, or the head of an empty one.
    pub(super) fn add(&mut self, client: ClientId) -> NodeId {
        let id = self.free.pop().unwrap_or(NodeId(self.nodes.len()));
        let node = Node {
            before: id,
            after: id,
            client,
            op: OpNumber(0),
        };
        if id.0 == self.nodes.len() {
            self.nodes.push(node);
        } else {
            self.nodes[id.0] = node;
        }
        id
    }

    /// Forgets a node. A head has to be by itself.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.take_out(id);
        self.free.push(id);
    }

    /// Moves a session to the end of a list, from wherever it was.
    pub(super) fn append(&mut self, list: NodeId, id: NodeId, op: OpNumber) {
        self.take_out(id);
        let last = self.nodes[list.0].before;
        let node = &mut self.nodes[id.0];
        (node.before, node.after, node.op) = (last, list, op);
        self.nodes[last.0].after = id;
        self.nodes[list.0].before = id;
    }

    /// The first session of a list.
    pub(super) fn first(&self, list: NodeId) -> Option<NodeId> {
        let first = self.nodes[list.0].after;
        (first != list).then_some(first)
    }

    /// The last session of a list.
    pub(super) fn last(&self, list: NodeId) -> Option<NodeId> {
        let last = self.nodes[list.0].before;
        (last != list).then_some(last)
    }

    /// Which session it is, and the op by which it came to the end of its list.
    pub(super) fn session(&self, id: NodeId) -> (ClientId, OpNumber) {
        let node = self.nodes[id.0];
        (node.client, node.op)
    }

    fn take_out(&mut self, id: NodeId) {
        let Node { before, after, .. } = self.nodes[id.0];
        self.nodes[before.0].after = after;
        self.nodes[after.0].before = before;
    }
}
