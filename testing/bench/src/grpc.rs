//! As much of gRPC as one call after the other needs: frames of HTTP/2 (RFC 9113) with literal header
//! fields (RFC 7541, section 6.2.2). The crates for it need tokio.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use anyhow::{Result, bail, ensure};

// Types and flags of frames: RFC 9113, section 6.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// Bytes of answers that the server may send: enough for thirty million calls.
const WINDOW: u32 = 1 << 30;

/// A connection for calls of one method.
pub(crate) struct Channel {
    connection: BufReader<TcpStream>,
    fields: Vec<u8>,
    stream: u32,
    /// Frames that leave with the next call.
    out: Vec<u8>,
}

impl Channel {
    pub(crate) fn new(connection: TcpStream, method: &str) -> Channel {
        let mut fields = Vec::new();
        for field in [
            [":method", "POST"],
            [":scheme", "http"],
            [":path", method],
            [":authority", "server"],
            ["content-type", "application/grpc"],
            ["te", "trailers"],
        ] {
            fields.push(0);
            fields.extend(field.iter().flat_map(|text| with_length(text.as_bytes())));
        }
        let mut out = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        put_frame(&mut out, [SETTINGS, 0], 0, &[]);
        put_frame(&mut out, [WINDOW_UPDATE, 0], 0, &WINDOW.to_be_bytes());
        Channel {
            connection: BufReader::new(connection),
            fields,
            stream: 1,
            out,
        }
    }

    /// Calls the method, and waits for its answer. A call that fails has no message in its answer.
    pub(crate) fn call(&mut self, message: &[u8]) -> Result<()> {
        let data = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        put_frame(
            &mut self.out,
            [HEADERS, END_HEADERS],
            self.stream,
            &self.fields,
        );
        put_frame(&mut self.out, [DATA, END_STREAM], self.stream, &data);
        self.stream += 2;
        self.connection.get_mut().write_all(&self.out)?;
        self.out.clear();
        let mut answered = false;
        loop {
            let mut front = [0; 9];
            self.connection.read_exact(&mut front)?;
            let [high, middle, low, kind, flags, ..] = front;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.connection.read_exact(&mut payload)?;
            match kind {
                DATA => answered = true,
                HEADERS if flags & END_STREAM != 0 => break,
                SETTINGS if flags & ACK == 0 => put_frame(&mut self.out, [SETTINGS, ACK], 0, &[]),
                PING if flags & ACK == 0 => put_frame(&mut self.out, [PING, ACK], 0, &payload),
                RST_STREAM | GOAWAY => bail!("the server ends the call"),
                _ => {}
            }
        }
        ensure!(answered, "the server refuses the call");
        Ok(())
    }
}

/// Short bytes behind their length, as header fields and protocol buffers both have them.
pub(crate) fn with_length(bytes: &[u8]) -> Vec<u8> {
    assert!(bytes.len() < 127, "a longer length takes more bytes");
    [&[bytes.len() as u8], bytes].concat()
}

fn put_frame(out: &mut Vec<u8>, kind_and_flags: [u8; 2], stream: u32, payload: &[u8]) {
    out.extend(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend(kind_and_flags);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
}
