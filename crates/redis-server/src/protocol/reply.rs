//! Reads a server's replies in RESP2 from a stream that blocks.

use std::io::{self, BufRead, ErrorKind, Read as _};

/// The first line of a reply or of an array's element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Head {
    /// So many bytes follow.
    Bulk(u64),
    /// So many elements follow.
    Array(u64),
    /// Any other line, which announces no length.
    Line,
}

/// Reads a whole reply of at most so many bytes.
///
/// # Errors
/// The input fails or ends, or the reply is longer.
pub fn read(input: &mut impl BufRead, most: u64) -> io::Result<Vec<u8>> {
    let mut input = input.take(most);
    let mut reply = Vec::new();
    let mut missing = 1_u64;
    while missing > 0 {
        missing -= 1;
        match read_head(&mut input, &mut reply)? {
            Head::Array(elements) => missing = missing.saturating_add(elements),
            Head::Bulk(bytes) => {
                let with_end = bytes.saturating_add(2);
                if ((&mut input).take(with_end).read_to_end(&mut reply)? as u64) < with_end {
                    return Err(cut_off(&input));
                }
            }
            Head::Line => {}
        }
    }
    Ok(reply)
}

/// Appends the next line to `reply`. It skips the empty lines that Redis sends while it prepares a snapshot.
///
/// # Errors
/// The input fails or ends, or reaches its limit.
pub fn read_head(input: &mut io::Take<impl BufRead>, reply: &mut Vec<u8>) -> io::Result<Head> {
    let start = reply.len();
    let limit = input.limit();
    while reply[start..].trim_ascii().is_empty() {
        reply.truncate(start);
        input.set_limit(limit);
        if input.read_until(b'\n', reply)? == 0 || !reply.ends_with(b"\n") {
            return Err(cut_off(input));
        }
    }
    let digits = str::from_utf8(reply[start + 1..].trim_ascii_end());
    let length = digits.ok().and_then(|digits| digits.parse().ok());
    Ok(match (reply[start], length) {
        (b'$', Some(bytes)) => Head::Bulk(bytes),
        (b'*', Some(elements)) => Head::Array(elements),
        _ => Head::Line,
    })
}

fn cut_off(input: &io::Take<impl BufRead>) -> io::Error {
    if input.limit() == 0 {
        io::Error::new(ErrorKind::InvalidData, "the server's reply is too long")
    } else {
        io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_with_its_last_element() {
        for reply in [
            "+OK\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "*2\r\n*1\r\n:7\r\n$2\r\n\r\n\r\n",
        ] {
            let length = reply.len() as u64;
            let input = format!("\n\n{reply}+NEXT\r\n").into_bytes();
            assert_eq!(read(&mut &input[..], length).unwrap(), reply.as_bytes());
            let too_long = read(&mut &input[..], length - 1).unwrap_err();
            assert_eq!(too_long.kind(), ErrorKind::InvalidData);
            let cut = read(&mut &input[..=reply.len()], u64::MAX).unwrap_err();
            assert_eq!(cut.kind(), ErrorKind::UnexpectedEof);
        }
    }
}
