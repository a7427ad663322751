//! Listeners at all replicas hear the same messages in the same order, also when the primary dies.

use std::thread;
use std::time::Duration;

use super::harness::{Addresses, Group};

/// Messages that are acknowledged before the primary dies, and again after it.
const MESSAGES: usize = 60;

/// The message that is repeated until somebody listens.
const QUESTION: &str = "is anybody there?";

/// The last message.
const END: &str = "end";

/// What a client of one replica hears, until the end or until the replica dies.
fn listen(mut connection: redis::Connection) -> (Vec<String>, bool) {
    let mut heard = Vec::new();
    let mut channel = connection.as_pubsub();
    channel.subscribe("news").unwrap();
    while let Ok(message) = channel.get_message() {
        let text: String = message.get_payload().unwrap();
        if text == END {
            return (heard, true);
        }
        heard.push(text);
    }
    (heard, false)
}

/// Publishes through any replica that answers. `None`: nobody knows whether anybody hears it.
fn publish(
    group: Addresses,
    kept: &mut [Option<redis::Connection>; 3],
    start: usize,
    text: &str,
) -> Option<usize> {
    let client = redis::Client::open(group.url(start % 3)).unwrap();
    let mut connection = kept[start % 3]
        .take()
        .or_else(|| client.get_connection().ok())?;
    let count = redis::cmd("PUBLISH")
        .arg("news")
        .arg(text)
        .query(&mut connection)
        .ok()?;
    kept[start % 3] = Some(connection);
    Some(count)
}

#[test]
fn listeners_at_all_replicas_hear_the_same_while_the_primary_dies() {
    let mut group = Group::start();
    let addresses = group.addresses;
    let connect = |index| {
        let client = redis::Client::open(addresses.url(index)).unwrap();
        client.get_connection().unwrap()
    };
    let ears = [0, 1, 2].map(|index| {
        let connection = connect(index);
        thread::spawn(move || listen(connection))
    });
    let mut kept = [None, None, None];
    // Each replica counts the listeners of all.
    for index in 0..3 {
        while publish(addresses, &mut kept, index, QUESTION) != Some(3) {
            thread::sleep(Duration::from_millis(10));
        }
    }
    let mut acknowledged = Vec::new();
    let mut number = 0;
    for _ in 0..2 {
        let wanted = acknowledged.len() + MESSAGES;
        while acknowledged.len() < wanted {
            number += 1;
            let text = number.to_string();
            if publish(addresses, &mut kept, number, &text).is_some() {
                acknowledged.push(text);
            }
        }
        if acknowledged.len() == MESSAGES {
            group.kill_primary();
        }
    }
    while publish(addresses, &mut kept, number, END).is_none() {
        number += 1;
    }
    // Before all of them listen, each hears more than those that come later.
    let heard = ears.map(|ear| {
        let (mut heard, ended) = ear.join().unwrap();
        heard.retain(|text| text != QUESTION);
        (heard, ended)
    });
    let mut whole = heard.iter().filter(|(_, ended)| *ended);
    let (Some((one, _)), Some((other, _))) = (whole.next(), whole.next()) else {
        panic!("two replicas live, and their listeners hear the end");
    };
    assert_eq!(one, other);
    let (dead, _) = heard.iter().find(|(_, ended)| !ended).unwrap();
    assert!(one.starts_with(dead), "the dead one heard what was first");
    let mut rest = one.iter();
    for text in &acknowledged {
        assert!(rest.any(|heard| heard == text), "{text} is missing");
    }
}
