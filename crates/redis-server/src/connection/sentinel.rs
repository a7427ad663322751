//! SENTINEL and ROLE: where the master is. `service::Topology` decides that.

use electrode_redis_machine::settings::ports::Address;
use electrode_redis_machine::table::{Here, Place};
use electrode_store::answer::Answer;
use electrode_store::command::{Command, Flags};

use super::Connection;
use crate::service::{Node, Role, Service, Topology};

/// Most names of the group that are remembered, and the most bytes of each.
const NAMES: usize = 16;
const NAME_BYTES: usize = 256;

/// Clients recognize this error.
const NO_MASTER: &str = "ERR No such master with that name";

const OUT_OF_SERVICE: &str = "this replica has no quorum, or is recovering; ask another";

/// The subcommands of CLIENT at the Sentinel port: those that concern no other connection.
const OWN_CLIENT: [&str; 5] = ["getname", "id", "info", "setinfo", "setname"];

type Fields = Vec<(&'static str, Vec<u8>)>;

fn text(value: impl std::fmt::Display) -> Vec<u8> {
    value.to_string().into_bytes()
}

/// Whether the Sentinel port has this command.
pub(super) fn is_offered(command: &Command, place: Place, words: &[&[u8]]) -> bool {
    let Place::Here(handler) = place else {
        return false;
    };
    let is_own =
        |word: &&[u8]| (OWN_CLIENT.iter()).any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    match handler {
        Here::Auth
        | Here::Hello
        | Here::Info
        | Here::Ping
        | Here::Quit
        | Here::Role
        | Here::Sentinel => true,
        Here::Subscribe | Here::Unsubscribe => !command.flags.contains(Flags::SHARDED),
        Here::Client => words.get(1).is_none_or(is_own),
        _ => false,
    }
}

impl Connection {
    pub(super) fn sentinel(&mut self, service: &mut Service, sub: &str, words: &[&[u8]]) {
        if !self.client.is_sentinel && sub != "myid" {
            remember_name(service, words.get(2).copied());
        }
        let (settings, topology) = (&service.settings, &service.topology);
        if sub == "myid" {
            return self.say(&Answer::Bulk(topology.id_of(topology.own).as_bytes()));
        }
        let own = settings.master_name.as_bytes();
        let name = words.get(2).copied().unwrap_or(own);
        if self.client.is_sentinel && name != own {
            return self.say(&match sub {
                "get-master-addr-by-name" => Answer::NullArray,
                _ => Answer::Error(NO_MASTER),
            });
        }
        let Some(master) = topology.master(settings, &self.client) else {
            // Clients then ask the next Sentinel. Some would stay with one that flags its master as down.
            return match sub {
                "get-master-addr-by-name" => self.say(&Answer::NullArray),
                "masters" => self.say_array(0),
                "ckquorum" => self.say(&Answer::Error(&format!("NOQUORUM {OUT_OF_SERVICE}"))),
                _ => self.say(&Answer::Error(&format!("{NO_MASTER}: {OUT_OF_SERVICE}"))),
            };
        };
        match sub {
            "get-master-addr-by-name" => {
                self.say_texts([master.host, master.port.to_string()].iter());
            }
            "master" => self.say_fields(&self.master_fields(service, topology, name, &master)),
            "masters" => self.say_list(&[self.master_fields(service, topology, name, &master)]),
            "ckquorum" => {
                let down = (0..16).filter(|index| topology.is_down(*index)).count();
                let up = service.replicas.saturating_sub(down);
                self.say(&Answer::Status(&format!(
                    "OK {up} usable Sentinels. This replica has a quorum"
                )));
            }
            "sentinels" => {
                let nodes = topology.sentinels(settings, &self.client);
                let fields = |node: &Node<'_>| {
                    let name = text(topology.id_of(node.index));
                    node_fields(topology, name, "sentinel", node)
                };
                self.say_list(&nodes.iter().map(fields).collect::<Vec<_>>());
            }
            _ => {
                let nodes = topology.replicas(settings);
                let fields = |node| replica_fields(topology, node, &master);
                self.say_list(&nodes.iter().map(fields).collect::<Vec<_>>());
            }
        }
    }

    fn master_fields(
        &self,
        service: &Service,
        topology: &Topology,
        name: &[u8],
        address: &Address,
    ) -> Fields {
        let (settings, voters) = (&service.settings, service.replicas);
        let index = match topology.role(settings) {
            Role::Replica(primary, _) => primary,
            _ => topology.own,
        };
        let others = match self.client.is_sentinel {
            true => topology.sentinels(settings, &self.client).len(),
            // Clients may demand a minimum, also of replicas whose ports they can't reach.
            false => voters - 1,
        };
        let is_down = false;
        let mut fields = node_fields(
            topology,
            name.to_vec(),
            "master",
            &Node {
                index,
                address,
                is_down,
            },
        );
        fields.extend([
            ("role-reported", text("master")),
            ("num-slaves", text(topology.replicas(settings).len())),
            ("num-other-sentinels", text(others)),
            ("quorum", text(voters / 2 + 1)),
        ]);
        fields
    }

    fn say_fields(&mut self, fields: &Fields) {
        let fields = fields
            .iter()
            .map(|(name, value)| (*name, Answer::Bulk(value)));
        self.say_map(&fields.collect::<Vec<_>>());
    }

    fn say_list(&mut self, list: &[Fields]) {
        self.say_array(list.len());
        list.iter().for_each(|fields| self.say_fields(fields));
    }

    /// There is no replication stream, so every offset is 0.
    pub(super) fn role(&mut self, service: &Service) {
        let (settings, topology) = (&service.settings, &service.topology);
        let role = topology.role(settings);
        if self.client.is_sentinel {
            self.say_all([Answer::Array(2), Answer::Bulk(b"sentinel")]);
            let name = (role != Role::Detached).then_some(&settings.master_name);
            return self.say_texts(name.into_iter());
        }
        let (host, port, state, offset) = match role {
            Role::Replica(_, master) => (&*master.host, master.port, "connected", 0),
            Role::Detached => ("?", 0, "connect", -1),
            Role::Master => {
                let mut replicas = topology.replicas(settings);
                replicas.retain(|node| !node.is_down);
                self.say_all([
                    Answer::Array(3),
                    Answer::Bulk(b"master"),
                    Answer::Integer(0),
                ]);
                self.say_array(replicas.len());
                for Address { host, port } in replicas.iter().map(|node| node.address) {
                    self.say_texts([host.as_str(), &port.to_string(), "0"].into_iter());
                }
                return;
            }
        };
        self.say_all([
            Answer::Array(5),
            Answer::Bulk(b"slave"),
            Answer::Bulk(host.as_bytes()),
            Answer::Integer(port.into()),
            Answer::Bulk(state.as_bytes()),
            Answer::Integer(offset),
        ]);
    }
}

/// At the port for commands any name is the group's, and a failover is published under each.
fn remember_name(service: &mut Service, name: Option<&[u8]>) {
    let names = &mut service.hub.master_names;
    let name = name.filter(|name| name.len() <= NAME_BYTES && !names.iter().any(|it| it == name));
    if names.len() < NAMES {
        names.extend(name.map(<[u8]>::to_vec));
    }
}

/// The fields with which every description starts.
fn node_fields(topology: &Topology, name: Vec<u8>, kind: &str, node: &Node<'_>) -> Fields {
    let flags = match node.is_down {
        true => format!("s_down,{kind},disconnected"),
        false => kind.to_owned(),
    };
    vec![
        ("name", name),
        ("ip", text(&node.address.host)),
        ("port", text(node.address.port)),
        ("runid", text(topology.id_of(node.index))),
        ("flags", text(flags)),
    ]
}

fn replica_fields(topology: &Topology, node: &Node<'_>, master: &Address) -> Fields {
    let mut fields = node_fields(topology, text(node.address), "slave", node);
    fields.extend([
        ("role-reported", text("slave")),
        (
            "master-link-status",
            text(if node.is_down { "err" } else { "ok" }),
        ),
        ("master-host", text(&master.host)),
        ("master-port", text(master.port)),
        ("slave-priority", text(100)),
        ("slave-repl-offset", text(0)),
    ]);
    fields
}
