//! A connection to the group's Redis port, which outlives the replica behind it.
//!
//! As long as a client sends only commands that have one prompt reply and leave no state in the
//! connection, any replica can serve the next one. So the relay counts commands and replies, and
//! connects to another replica if its own is gone. It never repeats a command. From the first other
//! command on it only copies bytes, and the connection ends with its replica.

use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use electrode_redis_server::protocol::parser::{Found, Parser};
use electrode_redis_server::protocol::reply;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;

/// Commands that leave state in the connection, block, or close it.
static BOUND: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let names = "auth blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin client hello \
                 monitor multi psubscribe punsubscribe quit select ssubscribe subscribe \
                 sunsubscribe unsubscribe watch xread xreadgroup";
    names.split(' ').collect()
});

/// The reply to a command whose connection has ended.
const UNKNOWN: &[u8] =
    b"-ERR the replica died before it replied, or closed a client that read nothing for a minute; the command may or may not have been executed\r\n";

/// The relay gives up on a command that is longer.
const MAX_COMMAND_BYTES: usize = 2 << 20;

/// The most bytes of one read, and of replies that are gathered.
const BUFFER_BYTES: usize = 16 << 10;

/// What the client is to get next.
enum Due {
    /// The replies come from this connection.
    From(TcpStream),
    Replies(usize),
    /// All that the replica sends.
    Rest,
}

/// Serves a client until it disconnects. `connect` connects to a running replica.
///
/// Commands don't wait for earlier replies: a client may write a long pipeline before it reads.
pub(super) fn serve(
    client: &TcpStream,
    connect: impl Fn() -> io::Result<TcpStream>,
) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, move || {
            let mut replica = None;
            let _ = pass_replies(client, &receiver, &mut replica);
            // The other thread may be waiting for either.
            close(replica);
            client.shutdown(Shutdown::Both)
        })?;
        let announce = move |due| sender.send(due).map_err(|_| ErrorKind::BrokenPipe.into());
        pass_commands(client, connect, announce)
    })
}

fn pass_commands(
    mut client: &TcpStream,
    connect: impl Fn() -> io::Result<TcpStream>,
    announce: impl Fn(Due) -> io::Result<()>,
) -> io::Result<()> {
    let (mut input, mut buffer) = (Vec::new(), [0; BUFFER_BYTES]);
    let mut connection: Option<TcpStream> = None;
    loop {
        let length = client.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        input.extend_from_slice(&buffer[..length]);
        let mut replica = match connection.take() {
            Some(replica) if is_open(&replica)? => replica,
            _ => {
                let replica = connect()?;
                announce(Due::From(replica.try_clone()?))?;
                replica
            }
        };
        let Some((commands, length)) = movable_commands(&input) else {
            announce(Due::Rest)?;
            let _ = io::copy(&mut input.chain(client), &mut replica);
            return replica.shutdown(Shutdown::Write);
        };
        announce(Due::Replies(commands))?;
        connection = replica.write_all(&input[..length]).ok().map(|()| replica);
        input.drain(..length);
    }
}

fn pass_replies(
    mut client: &TcpStream,
    all: &Receiver<Due>,
    connection: &mut Option<BufReader<TcpStream>>,
) -> io::Result<()> {
    for due in all {
        match due {
            Due::From(replica) => *connection = Some(BufReader::new(replica)),
            Due::Replies(count) => {
                let mut output = BufWriter::with_capacity(BUFFER_BYTES, client);
                for _ in 0..count {
                    let reply = connection
                        .as_mut()
                        .and_then(|replica| reply::read(replica, u64::MAX).ok());
                    if reply.is_none() {
                        close(connection.take());
                    }
                    output.write_all(reply.as_deref().unwrap_or(UNKNOWN))?;
                }
                output.flush()?;
            }
            Due::Rest => {
                let copied = connection.as_mut().map(|it| io::copy(it, &mut client));
                return copied.transpose().map(drop);
            }
        }
    }
    Ok(())
}

fn close(connection: Option<BufReader<TcpStream>>) {
    let _ = connection.map(|it| it.get_ref().shutdown(Shutdown::Both));
}

/// Whether the replica hasn't closed the connection.
fn is_open(replica: &TcpStream) -> io::Result<bool> {
    let mut closed = [PollFd::new(replica, PollFlags::RDHUP)];
    let poll = || poll(&mut closed, Some(&Timespec::default()));
    Ok(retry_on_intr(poll)? == 0)
}

/// The number of complete commands at the start of the input, and their length. None if one of them
/// binds the connection to its replica, or is no array of strings.
fn movable_commands(input: &[u8]) -> Option<(usize, usize)> {
    let mut parser = Parser::strict(MAX_COMMAND_BYTES);
    parser.receive(input);
    let mut complete = (0, 0);
    while parser.advance().ok()? == Found::Command {
        let name = parser.arguments().next()?;
        let mut bound = BOUND.iter();
        if bound.any(|bound| name.eq_ignore_ascii_case(bound.as_bytes())) {
            return None;
        }
        complete = (complete.0 + 1, input.len() - parser.unparsed());
    }
    (input.len() - complete.1 <= MAX_COMMAND_BYTES).then_some(complete)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";

    #[test]
    fn complete_commands_are_counted_until_one_binds_the_connection() {
        let two = GET.repeat(2);
        for length in 0..=two.len() {
            let count = length / GET.len();
            let expected = Some((count, count * GET.len()));
            assert_eq!(movable_commands(&two[..length]), expected);
        }
        for other in [
            "*1\r\n$5\r\nMuLtI\r\n",
            "PING\r\n",
            "*0\r\n",
            "*1\r\n$-1\r\n",
            "*1\r\n$1\r\nab\r\n",
        ] {
            let input = [GET, other.as_bytes()].concat();
            assert_eq!(movable_commands(&input), None, "{other:?}");
        }
    }

    #[test]
    fn a_long_pipeline_reaches_the_replica_before_any_reply_is_read() {
        const COUNT: usize = 50_000;
        for end in [&b""[..], b"*1\r\n$5\r\nMULTI\r\n"] {
            let [front, back] = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
            let mut client = TcpStream::connect(front.local_addr().unwrap()).unwrap();
            let (accepted, replicas) = (front.accept().unwrap().0, back.local_addr().unwrap());
            thread::spawn(move || serve(&accepted, || TcpStream::connect(replicas)));
            let commands = [&GET.repeat(COUNT), end].concat();
            let numbers = 0..COUNT + usize::from(!end.is_empty());
            let replies: Vec<_> = numbers.map(|number| format!(":{number}\r\n")).collect();
            let (replies, mut came) = (replies.concat(), String::new());
            thread::scope(|scope| {
                scope.spawn(|| {
                    let (mut replica, mut input) = (back.accept().unwrap().0, commands.clone());
                    let timeout = std::time::Duration::from_secs(30);
                    replica.set_read_timeout(Some(timeout)).unwrap();
                    replica.read_exact(&mut input).unwrap();
                    assert_eq!(input, commands);
                    replica.write_all(replies.as_bytes()).unwrap();
                });
                client.write_all(&commands).unwrap();
                client.shutdown(Shutdown::Write).unwrap();
                client.read_to_string(&mut came).unwrap();
            });
            assert!(came == replies);
        }
    }

    #[test]
    fn a_command_whose_replica_dies_is_not_repeated_and_the_next_goes_to_another() {
        let [front, back] = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
        let mut client = TcpStream::connect(front.local_addr().unwrap()).unwrap();
        let (accepted, replicas) = (front.accept().unwrap().0, back.local_addr().unwrap());
        std::thread::spawn(move || serve(&accepted, || TcpStream::connect(replicas)));
        for (sent, expected) in [(&b"$5\r\nha"[..], UNKNOWN), (b":1\r\n", b":1\r\n")] {
            client.write_all(GET).unwrap();
            let mut replica = back.accept().unwrap().0;
            replica.read_exact(&mut [0; GET.len()]).unwrap();
            replica.write_all(sent).unwrap();
            drop(replica);
            let reply = reply::read(&mut BufReader::new(&client), u64::MAX).unwrap();
            assert_eq!(reply, expected);
        }
    }
}
