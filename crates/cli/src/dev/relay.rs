//! A connection to the group's Redis port, which outlives the replica behind it.
//!
//! As long as a client sends only commands that have one prompt reply and leave no state in the
//! connection, any replica can serve the next one. So the relay counts commands and replies, and
//! connects to another replica if its own is gone. It never repeats a command. From the first other
//! command on it only copies bytes, and the connection ends with its replica.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;

use super::forward::splice;

/// Commands that leave state in the connection, block, or close it.
static BOUND: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let names = "auth blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin client hello \
                 monitor multi psubscribe punsubscribe quit select ssubscribe subscribe \
                 sunsubscribe unsubscribe watch xread xreadgroup";
    names.split(' ').collect()
});

/// The reply to a command whose replica died.
const UNKNOWN: &[u8] =
    b"-ERR the replica died before it replied; the command may or may not have been executed\r\n";

/// The relay gives up on a command that is longer.
const MAX_COMMAND_BYTES: usize = 2 << 20;

/// The fewest and the most bytes that one read asks for. What a read gets is answered before the next, so
/// a long pipeline needs long reads.
const LEAST_READ: usize = 16 << 10;
const MOST_READ: usize = 4 << 20;

/// Serves a client until it disconnects. `connect` connects to a running replica.
pub(super) fn serve(
    mut client: &TcpStream,
    connect: impl Fn() -> io::Result<TcpStream>,
) -> io::Result<()> {
    let (mut input, mut buffer) = (Vec::new(), vec![0; LEAST_READ]);
    let mut connection: Option<BufReader<TcpStream>> = None;
    loop {
        let length = client.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        input.extend_from_slice(&buffer[..length]);
        if length == buffer.len() {
            buffer.resize(MOST_READ.min(4 * length), 0);
        }
        let mut replica = match connection.take() {
            Some(replica) if is_open(replica.get_ref())? => replica,
            _ => BufReader::new(connect()?),
        };
        let Some((mut commands, length)) = movable_commands(&input) else {
            replica.get_mut().write_all(&input)?;
            return splice(client, replica.get_ref());
        };
        let sent = replica.get_mut().write_all(&input[..length]).is_ok();
        input.drain(..length);
        let mut output = Vec::new();
        while sent && commands > 0 {
            let Ok(reply) = read_reply(&mut replica) else {
                break;
            };
            output.extend(reply);
            commands -= 1;
            if output.len() > LEAST_READ {
                client.write_all(&std::mem::take(&mut output))?;
            }
        }
        output.extend(UNKNOWN.repeat(commands));
        client.write_all(&output)?;
        connection = (commands == 0).then_some(replica);
    }
}

/// Whether an idle connection is still open.
fn is_open(replica: &TcpStream) -> io::Result<bool> {
    replica.set_nonblocking(true)?;
    let peeked = replica.peek(&mut [0]);
    replica.set_nonblocking(false)?;
    Ok(peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock))
}

/// The number of complete commands at the start of the input, and their length. None if one of them
/// binds the connection to its replica, or is no array of strings.
fn movable_commands(input: &[u8]) -> Option<(usize, usize)> {
    let (mut rest, mut complete) = (input, (0, 0));
    loop {
        let name = match read_command(&mut rest) {
            Ok(name) => name,
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return (input.len() - complete.1 <= MAX_COMMAND_BYTES).then_some(complete);
            }
            Err(_) => return None,
        };
        let mut bound = BOUND.iter();
        if bound.any(|bound| name.eq_ignore_ascii_case(bound.as_bytes())) {
            return None;
        }
        complete = (complete.0 + 1, input.len() - rest.len());
    }
}

/// Takes a command from the input, and returns its name.
fn read_command<'a>(input: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let length = |input: &mut &[u8], kind: u8| -> io::Result<usize> {
        if input.first().is_some_and(|first| *first != kind) {
            return Err(ErrorKind::InvalidData.into());
        }
        let line = *input;
        let length = input.skip_until(b'\n')?;
        let (_, number) = header(&line[..length])?;
        number.ok_or(ErrorKind::InvalidData.into())
    };
    let mut name = None;
    for _ in 0..length(input, b'*')? {
        let bytes = length(input, b'$')?;
        let split = input.split_at_checked(bytes.saturating_add(2));
        let (word, rest) = split.ok_or(ErrorKind::UnexpectedEof)?;
        name.get_or_insert(word.strip_suffix(b"\r\n").ok_or(ErrorKind::InvalidData)?);
        *input = rest;
    }
    name.ok_or(ErrorKind::InvalidData.into())
}

/// Reads one reply of RESP2.
fn read_reply(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let (mut reply, mut missing) = (Vec::new(), 1);
    while missing > 0 {
        missing -= 1;
        match read_header(input, &mut reply)? {
            (b'*', Some(elements)) => missing += elements,
            (b'$', Some(bytes)) => {
                let start = reply.len();
                reply.resize(start + bytes + 2, 0);
                input.read_exact(&mut reply[start..])?;
            }
            _ => {}
        }
    }
    Ok(reply)
}

/// Appends a line to `output`. Returns its first byte, and the length after it if there is one.
fn read_header(input: &mut impl BufRead, output: &mut Vec<u8>) -> io::Result<(u8, Option<usize>)> {
    let start = output.len();
    input.read_until(b'\n', output)?;
    header(&output[start..])
}

fn header(line: &[u8]) -> io::Result<(u8, Option<usize>)> {
    match line {
        [kind, text @ .., b'\r', b'\n'] => {
            let length = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
            Ok((*kind, length))
        }
        [.., b'\n'] => Err(ErrorKind::InvalidData.into()),
        _ => Err(ErrorKind::UnexpectedEof.into()),
    }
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
            "*1\n",
        ] {
            let input = [GET, other.as_bytes()].concat();
            assert_eq!(movable_commands(&input), None, "{other:?}");
        }
    }

    #[test]
    fn a_reply_ends_with_its_last_element() {
        for reply in [
            "+OK\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "*2\r\n*1\r\n:7\r\n$2\r\n\r\n\r\n",
        ] {
            let input = format!("{reply}+NEXT\r\n").into_bytes();
            assert_eq!(read_reply(&mut &input[..]).unwrap(), reply.as_bytes());
            assert!(read_reply(&mut &input[..reply.len() - 1]).is_err());
        }
    }

    #[test]
    fn a_long_pipeline_reaches_the_replica_in_rounds_that_grow() {
        let [front, back] = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
        let mut client = TcpStream::connect(front.local_addr().unwrap()).unwrap();
        let (accepted, replicas) = (front.accept().unwrap().0, back.local_addr().unwrap());
        let first = LEAST_READ / GET.len();
        client.write_all(&GET.repeat(3 * first)).unwrap();
        while accepted.peek(&mut vec![0; MOST_READ]).unwrap() < 3 * first * GET.len() {}
        std::thread::spawn(move || serve(&accepted, || TcpStream::connect(replicas)));
        let mut replica = back.accept().unwrap().0;
        let patience = std::time::Duration::from_secs(30);
        replica.set_read_timeout(Some(patience)).unwrap();
        for commands in [first, 2 * first] {
            let (mut input, replies) = (vec![0; commands * GET.len()], b":1\r\n".repeat(commands));
            replica.read_exact(&mut input).unwrap();
            assert_eq!(input, GET.repeat(commands));
            replica.write_all(&replies).unwrap();
            let mut output = vec![0; replies.len()];
            client.read_exact(&mut output).unwrap();
            assert_eq!(output, replies);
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
            let reply = read_reply(&mut BufReader::new(&client)).unwrap();
            assert_eq!(reply, expected);
        }
    }
}
