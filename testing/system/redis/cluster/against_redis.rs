//! A real cluster beside ours: the same replies, and an import of its keys.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use electrode_lab::{patience, wait_until};
use electrode_store::slot::slot_of;
use redis::Value;

use super::harness::{Client, Cluster, ask, command, error_of};
use crate::redis::source::{Background, DEBIAN, LIBRARY, Source, expect};
use crate::setup::{self, Part};

/// Two masters with the slots of [`Cluster::start`].
fn real(cluster: &Cluster, program: &'static str) -> Option<[Source; 2]> {
    let ip = cluster[0].hosts[0].ip().to_string();
    let options = [
        "--cluster-enabled",
        "yes",
        "--cluster-announce-ip",
        &ip,
        "--bind-source-addr",
        &ip,
    ];
    let nodes = [
        Source::start(&cluster[0], program, 0, &options)?,
        Source::start(&cluster[0], program, 1, &options)?,
    ];
    let meet = format!("cluster meet {ip} {}", nodes[1].address.port());
    for (node, line) in [
        (0, "cluster addslotsrange 0 8191"),
        (1, "cluster addslotsrange 8192 16383"),
        (0, &meet),
    ] {
        command(line).exec(&mut nodes[node].connect()).unwrap();
    }
    for node in &nodes {
        wait_until("the real cluster", || {
            command("cluster info")
                .query::<String>(&mut node.connect())
                .unwrap()
                .contains("state:ok")
        });
    }
    Some(nodes)
}

/// The bytes that a server replies to these lines, with a name for each address and ID.
fn replies(addresses: [SocketAddr; 2], lines: &str) -> String {
    let mut stream = TcpStream::connect(addresses[0]).unwrap();
    stream.set_read_timeout(Some(patience())).unwrap();
    write!(
        stream,
        "auth default secret\r\n{}\r\nquit\r\n",
        lines.replace(';', "\r\n")
    )
    .unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text.replace(&addresses[1].to_string(), "OTHER")
}

/// The first group has the keys b, c and f, and the second has a.
const OF_ALL: &str = "get a|get b|set a 1|mget b c|mset {b}1 1 {b}2 2;mget {b}1 {b}2|del a b|watch a|watch b c|rename b c|\
    multi;set b 1;set f 1;exec|multi;set a 1;exec|multi;set {b}3 1;incr {b}3;exec|blpop a 1|xread streams a 0|zunionstore b 1 a|\
    eval \"return 1\" 1 a|eval \"return 1\" 2 b c|eval \"return redis.call('get','{b}1')\" 1 b|spublish a x|spublish b x|ssubscribe a|\
    publish a x|select 0|swapdb 0 1|asking;get a|readonly;get a|eval \"return redis.call('cluster','keyslot','a')\" 0|cluster keyslot a{b}c|cluster keyslot \"\"|cluster countkeysinslot 3300|\
    cluster countkeysinslot 15495|cluster countkeysinslot 16384|cluster countkeysinslot x|cluster getkeysinslot 1 5|\
    cluster getkeysinslot 1 -1|cluster replicas abc|cluster keyslot|dbsize|info cluster|config get cluster-enabled";

fn has_the_same_replies(program: &'static str, more: &str) {
    setup::leave_out(
        &[Part::Tls, Part::Users],
        "both clusters get the same bytes",
    );
    let cluster = Cluster::start(&["", ""], &[]);
    let Some(nodes) = real(&cluster, program) else {
        return;
    };
    let ours = [0, 1].map(|it| cluster[it].addresses.0[cluster[it].primary()]);
    let theirs = nodes.each_ref().map(|it| it.address);
    for lines in OF_ALL.split('|').chain(more.split_terminator('|')) {
        assert_eq!(replies(ours, lines), replies(theirs, lines), "{lines}");
    }
    // An error of EXEC's conditions ends the transaction.
    assert!(replies(ours, "multi;exec nx a;exists {b}4").contains("-MOVED 15495 OTHER\r\n:0"));
    for key in ["a", "c"] {
        let replies = replies(
            ours,
            &format!("multi;incr {{b}}4;exec nx {key};exists {{b}}4"),
        );
        assert!(
            replies.contains("-CROSSSLOT") && replies.contains("\n:0\r"),
            "{replies}"
        );
    }
    // Addresses, IDs and the number of replicas differ, so the lists are compared by their types and field names.
    let shape = |addresses, lines| {
        let text = replies(addresses, lines);
        let is_name = |line: &str| {
            line.len() < 20 && line.bytes().all(|it| it.is_ascii_lowercase() || it == b'-')
        };
        let lines = text.split("\r\n").map(|line| {
            if is_name(line) {
                line
            } else {
                line.get(..1).filter(|it| "*%$:".contains(it)).unwrap_or("")
            }
        });
        lines.collect::<Vec<_>>().join(" ")
    };
    let [ours_slots, their_slots] = [ours, theirs].map(|it| shape(it, "cluster slots"));
    assert!(
        ours_slots.contains("* * : : * $  : $  *") && their_slots.contains("* * : : * $  : $  *"),
        "{ours_slots}\n{their_slots}"
    );
    let node = "* $ id $  $ port : $ ip $  $ endpoint $ ";
    assert!([ours, theirs].iter().all(|it| {
        shape(*it, "cluster shards").contains(&format!("$ slots * : : $ nodes * {node}"))
    }));

    for (node, key) in [(0, "{b}list"), (1, "{a}list")] {
        command(&format!("rpush {key} 1 2"))
            .exec(&mut nodes[node].connect())
            .unwrap();
    }
    cluster.expect_move(1, 0, 15_000..=16_000);
    expect(
        &cluster[0],
        &["import", "--check", &nodes[0].url()],
        0,
        "--cluster with a node's URL imports all",
    );
    Background::start(&cluster[0], &["import", "--follow", &nodes[0].url()])
        .expect_end(1, "only its keys are followed");
    expect(
        &cluster[0],
        &["import", "--replace", "--cluster", &nodes[0].url()],
        0,
        "imported 5 keys",
    );
    assert_eq!(
        ["{a}list", "{b}list"].map(|key| ask::<u8>(&cluster[0], &format!("llen {key}"))),
        [2, 2]
    );
}

/// The content of some keys of each kind.
fn content(mut call: impl FnMut(&str) -> Value) -> Vec<Value> {
    let keys = (0..40).flat_map(|it| {
        [
            format!("get count:{it}"),
            format!("lrange list:{it} 0 -1"),
            format!("get pair:{it}"),
        ]
    });
    keys.map(|line| call(&line)).collect()
}

#[test]
fn a_real_cluster_is_followed_through_a_restart_and_a_migration() {
    let cluster = Cluster::start(&["slots=0-999,9000-16383", "slots=1000-8999", ""], &[]);
    let Some(nodes) = real(&cluster, DEBIAN) else {
        return;
    };
    let (mut source, url) = (
        Client::of(nodes.iter().map(Source::url).collect()),
        nodes[1].url(),
    );
    let mut write = |round: usize| {
        for key in 0..40 {
            source.call::<()>(&format!("incr count:{key}"));
            source.call::<()>(&format!("rpush list:{key} {round}"));
        }
        content(|line| source.call(line))
    };
    write(0);
    command("function load")
        .arg(LIBRARY)
        .exec(&mut nodes[0].connect())
        .unwrap();
    let follow = ["import", "--follow", "--cluster", &url, "--timeout", "120"];
    let mut importer = Background::start(&cluster[0], &follow);
    importer.wait_printed("following", 2);
    write(1);
    assert!(error_of(&cluster[0], "set a 1").starts_with("READONLY"));
    expect(
        &cluster[0],
        &["cluster", "add", "2", "--timeout", "3"],
        1,
        "cut over first",
    );
    drop(importer);
    write(2);
    let mut importer = Background::start(&cluster[0], &follow);
    importer.wait_printed("following", 2);
    assert!(
        !importer.output().contains("copied again"),
        "{}",
        importer.output()
    );

    let (slot, target) = (slot_of(b"count:0"), usize::from(slot_of(b"count:0") < 8192));
    let id = |node: usize| {
        command("cluster myid")
            .query::<String>(&mut nodes[node].connect())
            .unwrap()
    };
    let (host, port) = (nodes[target].address.ip(), nodes[target].address.port());
    for (node, line) in [
        (
            target,
            format!("cluster setslot {slot} importing {}", id(1 - target)),
        ),
        (
            1 - target,
            format!("cluster setslot {slot} migrating {}", id(target)),
        ),
        (
            1 - target,
            format!("migrate {host} {port} count:0 0 60000 auth secret"),
        ),
        (
            target,
            format!("cluster setslot {slot} node {}", id(target)),
        ),
        (
            1 - target,
            format!("cluster setslot {slot} node {}", id(target)),
        ),
    ] {
        command(&line).exec(&mut nodes[node].connect()).unwrap();
    }
    let expected = write(3);
    expect(
        &cluster[0],
        &["import", "--cut-over", &url, "--timeout", "5"],
        1,
        "a cut-over needs",
    );
    expect(
        &cluster[0],
        &[
            "import",
            "--cut-over",
            "--cluster",
            &url,
            "--timeout",
            "120",
        ],
        0,
        "Switch the clients",
    );
    importer.expect_end(0, "slots of the source have moved");
    let mut client = cluster.client();
    assert_eq!(content(|line| client.call(line)), expected);
    assert_eq!(client.call::<u8>("incr count:0"), 5);
    assert_eq!(ask::<u8>(&cluster[1], "fcall_ro seven 0"), 7);
}

#[test]
fn one_server_is_followed_by_all_shards() {
    let cluster = Cluster::start(&["", ""], &[]);
    let Some(server) = Source::start(&cluster[0], DEBIAN, 0, &[]) else {
        return;
    };
    let (mut source, url) = (Client::of(vec![server.url()]), server.url());
    let follow = ["import", "--follow", &url, "--timeout", "120"];
    // One group has a key, and the other stays as it was.
    ask::<()>(&cluster[1], "set a 1");
    Background::start(&cluster[0], &follow).expect_end(1, "only an empty one can follow");
    ask::<()>(&cluster[0], "del b");
    ask::<()>(&cluster[1], "del a");
    let mut importer = Background::start(&cluster[0], &follow);
    importer.wait_printed("following", 1);
    let pairs: Vec<_> = (0..40).map(|it| format!("pair:{it} {it}")).collect();
    for line in [
        "mset count:1 1 count:2 2",
        "flushall sync",
        &format!("mset {}", pairs.join(" ")),
        "del pair:1 pair:2 pair:3 pair:4",
    ] {
        source.call::<()>(line);
    }
    let expected = content(|line| source.call(line));
    expect(
        &cluster[0],
        &["import", "--cut-over", &url, "--timeout", "120"],
        0,
        "Switch the clients",
    );
    importer.expect_end(0, "takes writes");
    let mut client = cluster.client();
    assert_eq!(content(|line| client.call(line)), expected);

    cluster
        .iter()
        .for_each(|group| ask::<()>(group, "flushall"));
    command("client unpause")
        .exec(&mut server.connect())
        .unwrap();
    let mut importer = Background::start(&cluster[0], &follow);
    importer.wait_printed("following", 1);
    source.call::<()>("set a 1");
    source.call::<()>("rename a b");
    importer.expect_end(4, "RENAME has the keys \"a\" and \"b\" of different shards");
    drop(server);
    if let Some(other) = real(&cluster, DEBIAN) {
        Background::start(
            &cluster[0],
            &["import", "--follow", "--cluster", &other[0].url()],
        )
        .expect_end(1, "it is another source");
    }
    expect(
        &cluster[1],
        &["import", "--stop-following"],
        0,
        "takes new ones",
    );
    ask::<()>(&cluster[0], "set b 1");
}

#[test]
fn replies_are_those_of_debian_s_redis() {
    has_the_same_replies(DEBIAN, "");
}

mod later {
    #[test]
    fn replies_are_those_of_valkey() {
        super::has_the_same_replies(
            crate::redis::source::VALKEY,
            "select 1|move {b}1 1|copy {b}1 {b}9 db 1|sort b by x*|sort b get x*|sort b by {b}* get # get {b}*|\
             cluster getslotmigrations|cluster cancelslotmigrations|cluster migrateslots slotsrange 5 4 node x|\
             cluster migrateslots slotsrange 3 5 4 6 node x|cluster migrateslots slotsrange 3 5 node x|\
             cluster migrateslots slotsrange 3 99999 node x|cluster migrateslots x 3 4 node x",
        );
    }
}
