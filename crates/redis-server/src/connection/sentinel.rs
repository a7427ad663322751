//! SENTINEL: for clients that are set up for Redis Sentinel. They ask where the master is. Every
//! replica takes writes, so each names itself, by the address that the client reached it at. A
//! client that loses its connection asks the next replica, and goes on there.

use electrode_store::answer::Answer;

use super::Connection;

/// Most names of the group that are remembered, and the most bytes of each.
const NAMES: usize = 16;
const NAME_BYTES: usize = 256;

impl Connection {
    pub(super) fn sentinel(&mut self, sub: &str, words: &[&[u8]]) {
        let address = self.client.local;
        let (ip, port) = (
            address.ip().to_canonical().to_string(),
            address.port().to_string(),
        );
        let own = self.service.settings.master_name.clone();
        let name = words.get(2).copied().unwrap_or(own.as_bytes());
        // Any name is the group's, and a failover is announced under each.
        let mut hub = self.service.hub.borrow_mut();
        let names = &mut hub.master_names;
        if names.len() < NAMES && name.len() <= NAME_BYTES && !names.iter().any(|it| it == name) {
            names.push(name.to_vec());
        }
        drop(hub);
        match sub {
            "get-master-addr-by-name" => self.say_texts([ip, port].iter()),
            "master" => self.describe_group(name, &ip, &port),
            "masters" => {
                self.say(&Answer::Array(1));
                self.describe_group(name, &ip, &port);
            }
            _ => self.say(&Answer::Array(0)),
        }
    }

    fn describe_group(&mut self, name: &[u8], ip: &str, port: &str) {
        let replicas = self.service.replicas.get();
        let others = (replicas - 1).to_string();
        let quorum = (replicas / 2 + 1).to_string();
        let fields: [(&str, &[u8]); 7] = [
            ("name", name),
            ("ip", ip.as_bytes()),
            ("port", port.as_bytes()),
            ("flags", b"master"),
            ("num-slaves", b"0"),
            ("num-other-sentinels", others.as_bytes()),
            ("quorum", quorum.as_bytes()),
        ];
        self.say(&Answer::Map(7));
        for (name, value) in fields {
            self.say_all([Answer::Bulk(name.as_bytes()), Answer::Bulk(value)]);
        }
    }
}
