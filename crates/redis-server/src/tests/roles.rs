//! Which master a replica names, and when it sends its clients away.

use electrode_redis_machine::acl::Users;
use electrode_redis_machine::settings::ports::{self, Address, Ports};
use electrode_store::batch::{Header, Kind, Marks, Unit};
use electrode_store::{Kv, level};
use electrode_vr::View;

use super::lab::Lab;
use crate::net::memory::Stream;
use crate::{Machine, Settings, Workers};

const WHERE: &[u8] = b"sentinel get-master-addr-by-name mymaster\r\n";

/// Replica `index` has the host `r{index}`.
fn ports(index: u8, has_roles: bool) -> Ports {
    let address = |port| Address {
        host: format!("r{index}"),
        port,
    };
    Ports {
        data: address(1),
        sentinel: Some(address(2)),
        has_roles,
        only_at: None,
    }
}

/// Replica 0 with these ports and settings, as the primary. The others have announced theirs.
fn lab_with(own: Ports, settings: Settings) -> Lab {
    let has_roles = own.has_roles;
    let settings = Settings {
        ports: Some(own),
        has_one_host: true,
        ..settings
    };
    let machine = Machine::new(Kv::default(), Workers::Threads);
    let mut lab = Lab::of(settings, machine, level::LATEST);
    for index in [1, 2] {
        announce(&mut lab, index, Some(&ports(index, has_roles)));
    }
    lab
}

fn lab(has_roles: bool) -> Lab {
    lab_with(ports(0, has_roles), Settings::default())
}

fn announce(lab: &mut Lab, index: u8, ports: Option<&Ports>) {
    let (kind, marks) = (Kind::Batch, Marks::AT_PRIMARY | Marks::ADMIN);
    let mut op = Header {
        kind,
        marks,
        seed: 1,
    }
    .encode()
    .to_vec();
    let commands = Ports::command(ports, index);
    Unit {
        atomic: true,
        commands: commands.list(),
        ..Unit::default()
    }
    .write(&mut op);
    lab.execute(&op);
    lab.settle();
}

fn subscriber(lab: &mut Lab, command: &str) -> Stream {
    let stream = lab.sockets.connect_to_sentinel();
    lab.say(&stream, format!("{command}\r\n").as_bytes());
    stream
}

#[test]
fn a_view_change_closes_no_connection_and_is_published() {
    for (has_roles, switch, master, role) in [
        (
            true,
            "mymaster r0 1 r1 1 ",
            "*2 $2 r1 $1 1 ",
            "*5 $5 slave $2 r1 :1 $9 connected :0 ",
        ),
        (
            false,
            "mymaster r0 1 r0 1 ",
            "*2 $2 r0 $1 1 ",
            "*3 $6 master :0 *0 ",
        ),
    ] {
        let mut lab = lab(has_roles);
        let (client, at_data) = (lab.connect(), lab.connect());
        lab.say(&at_data, b"subscribe +switch-master\r\n");
        let at_sentinel = subscriber(&mut lab, "psubscribe *-master");
        (lab.view, lab.has_quorum) = (None, false);
        lab.settle();
        lab.wait(999);
        assert_eq!(lab.say(&client, WHERE), "*2 $2 r0 $1 1 ");
        (lab.view, lab.has_quorum) = (Some(View(1)), true);
        lab.wait(5000);
        assert_eq!(lab.say(&client, WHERE), master);
        assert_eq!(lab.say(&client, b"role\r\n"), role);
        for stream in [&at_data, &at_sentinel] {
            let heard = lab.say(stream, b"");
            assert!(
                heard.ends_with(switch) && heard.matches("+switch").count() == 1,
                "{heard}"
            );
        }
    }
}

#[test]
fn a_replica_without_a_quorum_names_no_master_and_closes_its_clients() {
    for has_roles in [false, true] {
        let mut lab = lab(has_roles);
        let (idle, writer) = (lab.connect(), lab.connect());
        let at_sentinel = subscriber(&mut lab, "subscribe +switch-master");
        (lab.has_quorum, lab.is_broken) = (false, true);
        assert_eq!(lab.say(&writer, b"set k stale\r\n"), "");
        lab.wait(1000);
        for stream in [&idle, &writer, &at_sentinel] {
            assert_eq!(lab.say(stream, b""), "(closed)");
        }
        let client = lab.connect();
        for (request, reply) in [
            ("sentinel get-master-addr-by-name mymaster", "*-1 "),
            ("sentinel masters", "*0 "),
            (
                "sentinel master mymaster",
                "-ERR No such master with that name: this replica",
            ),
            ("sentinel ckquorum mymaster", "-NOQUORUM "),
            ("role", "*5 $5 slave $1 ? :0 $7 connect :-1 "),
            (
                "info replication",
                "role:slave master_host:? master_port:0 master_link_status:down",
            ),
            ("hello", "$4 role $7 replica"),
        ] {
            let said = lab.say(&client, format!("{request}\r\n").as_bytes());
            assert!(said.contains(reply), "{request}: {said}");
        }
        let at_sentinel = subscriber(&mut lab, "subscribe +switch-master");
        // The abandoned write isn't sent again.
        (lab.has_quorum, lab.is_broken) = (true, false);
        (0..50).for_each(|_| lab.wait(100));
        assert_eq!(lab.say(&client, b"get k\r\n"), "$-1 ");
        assert_eq!(lab.say(&client, WHERE), "*2 $2 r0 $1 1 ");
        assert!(lab.say(&at_sentinel, b"").ends_with("mymaster r0 1 r0 1 "));
    }
}

#[test]
fn a_client_that_comes_to_a_replica_out_of_service_is_closed_after_its_first_error() {
    let mut lab = lab(false);
    (lab.has_quorum, lab.is_broken) = (false, true);
    lab.settle();
    lab.wait(1000);
    let client = lab.connect();
    let said = lab.say(&client, b"ping\r\nget k\r\n");
    assert!(said.starts_with("-MASTERDOWN"), "{said}");
    lab.wait(5000);
    let said = lab.say(&client, b"");
    assert!(
        said.starts_with("-TRYAGAIN") && said.ends_with("(closed)"),
        "{said}"
    );
}

#[test]
fn only_backups_that_report_the_role_are_listed_and_a_silent_one_is_flagged() {
    let listed = |lab: &mut Lab, what: &str| {
        let client = lab.connect();
        let said = lab.say(&client, format!("sentinel {what} mymaster\r\n").as_bytes());
        let after = |name| {
            said.split(name)
                .skip(1)
                .map(|it| it.split(' ').nth(1).unwrap())
        };
        let nodes = after(" ip ").zip(after(" flags "));
        nodes
            .map(|(host, flags)| format!("{host} {flags};"))
            .collect::<String>()
    };
    let mut masters = lab(false);
    assert_eq!(listed(&mut masters, "replicas"), "");
    assert_eq!(
        listed(&mut masters, "sentinels"),
        "r1 sentinel;r2 sentinel;"
    );

    let mut lab = lab(true);
    let ear = subscriber(&mut lab, "psubscribe ?sdown");
    for (unresponsive, ms, replicas, event) in [
        (0b100, 499, "r1 slave;r2 slave;", ""),
        (0b000, 1000, "r1 slave;r2 slave;", ""),
        (
            0b100,
            500,
            "r1 slave;r2 s_down,slave,disconnected;",
            "+sdown",
        ),
        (0b000, 500, "r1 slave;r2 slave;", "-sdown"),
    ] {
        lab.unresponsive = unresponsive;
        lab.settle();
        lab.wait(ms);
        assert_eq!(listed(&mut lab, "replicas"), replicas);
        let heard = lab.say(&ear, b"");
        match event {
            "" => assert_eq!(heard, ""),
            _ => assert!(
                heard.ends_with(&format!("{event} $31 slave r2:1 r2 1 @ mymaster r0 1 ")),
                "{heard}"
            ),
        }
    }
    announce(&mut lab, 1, Some(&ports(1, false)));
    assert_eq!(listed(&mut lab, "replicas"), "r2 slave;");
    assert_eq!(ports::down(&lab.machine.store()), 0);
}

#[test]
fn a_backup_names_itself_if_its_clients_cannot_reach_the_primary() {
    let beside_its_client = Ports {
        only_at: Some([10, 0, 0, 1].into()),
        ..ports(0, true)
    };
    let mut on_loopback = lab_with(beside_its_client, Settings::default());
    let mut without_port = lab(true);
    announce(&mut without_port, 1, None);
    for lab in [&mut on_loopback, &mut without_port] {
        lab.view = Some(View(1));
        let client = lab.connect();
        assert_eq!(lab.say(&client, WHERE), "*2 $2 r0 $1 1 ");
        assert_eq!(lab.say(&client, b"role\r\n"), "*3 $6 master :0 *0 ");
    }
}

#[test]
fn a_replica_corrects_what_the_state_has_of_its_ports() {
    let mut lab = lab(true);
    lab.wait(500);
    announce(&mut lab, 0, Some(&ports(7, false)));
    assert_eq!(Ports::stored(&lab.machine.store(), 0), Some(ports(0, true)));
    let mut without = Lab::new("");
    announce(&mut without, 0, Some(&ports(0, true)));
    assert_eq!(Ports::stored(&without.machine.store(), 0), None);
}

#[test]
fn the_sentinel_port_has_its_own_password_and_no_access_to_the_data() {
    let settings = Settings {
        users: Users::parse("user default on >data ~* &* +@all").unwrap(),
        sentinel_users: Users::parse("user default on >watch &* +@all").unwrap(),
        ..Settings::default()
    };
    let mut lab = lab_with(ports(0, true), settings);
    let (client, sentinel) = (lab.connect(), lab.sockets.connect_to_sentinel());
    assert!(
        lab.say(&client, b"auth watch\r\n")
            .starts_with("-WRONGPASS")
    );
    for (request, reply) in [
        ("sentinel masters", "-NOAUTH"),
        ("auth data", "-WRONGPASS"),
        ("hello 3 auth default watch", "%6 "),
        (
            "sentinel get-master-addr-by-name mymaster",
            "*2 $2 r0 $1 1 ",
        ),
        ("get k", "-ERR unknown command"),
        ("client list", "-ERR unknown command"),
        ("config get *", "-ERR unknown command"),
        ("monitor", "-ERR unknown command"),
        ("multi", "-ERR unknown command"),
        ("info keyspace", "=4 txt: "),
        ("psubscribe *", ">3 $10 psubscribe"),
    ] {
        let said = lab.say(&sentinel, format!("{request}\r\n").as_bytes());
        assert!(said.starts_with(reply), "{request}: {said}");
    }
    let requests = b"auth data\r\npublish +switch-master x\r\nset k v\r\n";
    assert_eq!(lab.say(&client, requests), "+OK :0 +OK ");
    let others = Users::parse("user other on >new ~* &* +@all").unwrap();
    lab.server.service_mut().loaded = Some(others);
    assert_eq!(lab.say(&client, b""), "(closed)");
    assert_eq!(lab.say(&sentinel, b"ping\r\n"), "+PONG ");
    assert!(
        lab.say(&sentinel, b"get k\r\n")
            .starts_with("-ERR unknown command")
    );
    let many: String = (0..16).map(|number| format!(" {number}")).collect();
    let said = lab.say(&sentinel, format!("subscribe{many}\r\n").as_bytes());
    assert_eq!(
        said.matches("-ERR the Sentinel port takes 16").count(),
        1,
        "{said}"
    );
}
