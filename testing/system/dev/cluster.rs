//! `electrode dev --shards`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use electrode_lab::wait_until;
use nix::sys::signal::Signal;

use super::{Dev, connect};
use crate::{ELECTRODE, signal};

fn stop(mut dev: Dev) {
    signal(dev.process.0.id(), Signal::SIGTERM);
    assert_eq!(dev.process.wait(), Some(0));
    dev.expect_nothing_left(&[]);
}

/// A group may serve before it has listed its backups' ports.
#[track_caller]
fn wait_nodes(dev: &Dev, count: usize) {
    wait_until("all nodes", || {
        let nodes = redis::cmd("cluster")
            .arg("nodes")
            .query::<String>(&mut dev.redis());
        nodes.unwrap().lines().count() == count
    });
}

#[test]
fn three_groups_share_the_slots_and_the_page_shows_them() {
    let dev = Dev::start(&["--shards", "3"]);
    let error = redis::cmd("set")
        .arg("a")
        .arg(1)
        .exec(&mut dev.redis())
        .unwrap_err();
    let (owner, _) = error.redirect_node().unwrap();
    redis::cmd("set")
        .arg("a")
        .arg(1)
        .exec(&mut connect(owner))
        .unwrap();
    assert!(dev.output().contains(owner));
    wait_nodes(&dev, 9);
    let address = dev.line("Status")[2]
        .replace("http://", "")
        .replace('/', "");
    wait_until("the other shard's key on the page", || {
        let (mut stream, mut page) = (TcpStream::connect(&address).unwrap(), String::new());
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        stream.read_to_string(&mut page).unwrap();
        let start = format!("<tr><td>2<td class=number>5462<td>{owner}<td class=good>serving");
        let row = page.lines().find_map(|line| line.strip_prefix(&start));
        // Commands, latency and clients come before the keys.
        let keys = row.and_then(|row| row.split("<td class=number>").nth(4));
        keys == Some("1") && page.contains("<h1>The cluster is serving</h1>")
    });
    stop(dev);
}

#[test]
fn a_data_directory_becomes_the_first_group_and_keeps_its_groups() {
    let directory = tempfile::tempdir().unwrap();
    let data = ["--data-dir", directory.path().to_str().unwrap()];
    let dev = Dev::start(&data);
    redis::cmd("set")
        .arg("a")
        .arg(1)
        .exec(&mut dev.redis())
        .unwrap();
    stop(dev);
    for more in [&["--shards", "2"][..], &[]] {
        let dev = Dev::start(&[&data[..], more].concat());
        assert_eq!(
            redis::cmd("get")
                .arg("a")
                .query::<u8>(&mut dev.redis())
                .unwrap(),
            1
        );
        wait_nodes(&dev, 6);
        stop(dev);
    }
    let (code, output) = Dev::refused(
        Command::new(ELECTRODE),
        &[&data[..], &["--shards", "1"]].concat(),
    );
    assert!(
        code == Some(1) && output.contains("the data directory has 2"),
        "{output}"
    );
}
