//! The archiver's host. It is the one after the operator's, which a run without a service has free.

use std::net::SocketAddr;

use electrode_vr::GroupId;

use super::{Happening, OPERATOR, World};
use crate::archiver::RULE;
use crate::plan::MS;

impl World {
    pub(super) fn is_archiver(&self, host: usize) -> bool {
        self.archiver.is_some() && host == self.clients.len() + OPERATOR + 1
    }

    pub(super) fn tick_archiver(&mut self) {
        let promises = self.machines.iter().filter_map(|it| it.disk.promise);
        let group = promises.map(|it| it.group).find(|it| *it != GroupId(0));
        let Some(archiver) = &mut self.archiver else {
            return;
        };
        let access = (group.unwrap_or(GroupId(0)), self.operator.key());
        match archiver.due(self.now, access, self.checks.committed()) {
            Ok(sent) => self.client_sends(self.clients.len() + OPERATOR + 1, sent),
            Err(text) => self.checks.require(RULE, Err(text)),
        }
        self.put(self.now + 2 * MS, Happening::Archiver);
    }

    pub(super) fn arrive_at_archiver(&mut self, from: SocketAddr, datagram: &[u8]) {
        if let Some(archiver) = &mut self.archiver {
            let verdict = archiver.on_datagram(self.now, (from, datagram), self.checks.committed());
            self.checks.require(RULE, verdict);
        }
    }
}
