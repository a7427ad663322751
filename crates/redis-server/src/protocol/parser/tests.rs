use super::*;

const LIMITS: Limits = Limits {
    bytes: 100,
    short: 100,
    arguments: 8,
};

/// Everything that a parser finds when the bytes come in pieces of this size.
fn parse(bytes: &[u8], piece: usize) -> (Vec<String>, Option<ProtocolError>) {
    let mut parser = Parser::new(LIMITS);
    let mut found = Vec::new();
    for piece in bytes.chunks(piece) {
        parser.receive(piece);
        loop {
            let next = match parser.advance() {
                Ok(next) => next,
                Err(error) => return (found, Some(error)),
            };
            let arguments: Vec<_> = parser
                .arguments()
                .map(|argument| argument.escape_ascii().to_string())
                .collect();
            match next {
                Found::Nothing => break,
                Found::Command => found.push(arguments.join("|")),
                Found::TooLong => found.push(format!("too long: {}", arguments.join("|"))),
            }
        }
        assert!(parser.buffered() <= LIMITS.bytes + 2 * LINE_BYTES);
    }
    (found, None)
}

/// As [`parse`], which must give the same for pieces of every size.
fn all(bytes: &[u8]) -> (Vec<String>, Option<ProtocolError>) {
    let whole = parse(bytes, bytes.len().max(1));
    for piece in 1..bytes.len().min(40) {
        assert_eq!(parse(bytes, piece), whole, "in pieces of {piece}");
    }
    whole
}

#[track_caller]
fn finds(bytes: &[u8], expected: &[&str]) {
    let (found, error) = all(bytes);
    assert_eq!(
        (found.as_slice(), error),
        (
            &expected
                .iter()
                .map(|text| (*text).to_owned())
                .collect::<Vec<_>>()[..],
            None
        )
    );
}

#[test]
fn commands_come_one_after_the_other_in_pieces_of_any_size() {
    finds(
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\n\r\n\x00\xff\r\n*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nGET\r\n$0\r\n\r\n",
        &["SET|k|\\r\\n\\x00\\xff", "PING", "GET|"],
    );
}

#[test]
fn empty_lines_and_empty_arrays_are_no_commands() {
    finds(b"\r\n\n*0\r\n*-1\r\n  \r\nPING\r\n", &["PING"]);
}

#[test]
fn inline_commands_may_have_quotes_and_escapes() {
    finds(
        b"  set  k \"a b\\x41\\n\\\"\" 'it\\'s' x\"\"\n",
        &["set|k|a bA\\n\\\"|it\\'s|x"],
    );
    for unbalanced in [&b"get \"a\n"[..], b"get 'a\n", b"get \"a\"b\n"] {
        assert_eq!(all(unbalanced), (vec![], Some(ProtocolError::Quotes)));
    }
}

#[test]
fn a_command_over_the_limit_is_skipped_and_named() {
    let mut bytes = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000\r\n".to_vec();
    bytes.extend([b'x'; 5000]);
    bytes.extend(b"\r\n*1\r\n$4\r\nPING\r\n");
    finds(&bytes, &["too long: SET", "PING"]);
    let mut many = b"*9\r\n".to_vec();
    for _ in 0..9 {
        many.extend(b"$3\r\nDEL\r\n");
    }
    many.extend(b"PING\r\n");
    finds(&many, &["too long: DEL", "PING"]);
    // Without a name that could be kept.
    let mut nameless = b"*1\r\n$200\r\n".to_vec();
    nameless.extend([b'x'; 200]);
    nameless.extend(b"\r\nPING\r\n");
    finds(&nameless, &["too long: ", "PING"]);
    finds(
        format!("get {}\r\nPING\r\n", "x".repeat(100)).as_bytes(),
        &["too long: get", "PING"],
    );
}

#[test]
fn announced_lengths_cost_no_memory() {
    let mut parser = Parser::new(LIMITS);
    parser.receive(b"*1000000\r\n$3\r\nSET\r\n$500000000\r\n");
    assert_eq!(parser.advance(), Ok(Found::Nothing));
    for _ in 0..1000 {
        parser.receive(&[0; 4096]);
        assert_eq!(parser.advance(), Ok(Found::Nothing));
        assert!(parser.buffered() < 32);
        assert!(parser.input.capacity() <= 16 << 10);
    }
}

#[test]
fn an_idle_connection_keeps_no_long_buffer() {
    let mut parser = Parser::new(LIMITS);
    parser.receive(&b"*1\r\n$4\r\nPING\r\n".repeat(200));
    (0..200).for_each(|_| assert_eq!(parser.advance(), Ok(Found::Command)));
    assert_eq!(parser.advance(), Ok(Found::Nothing));
    assert_eq!(
        (parser.input.capacity(), parser.arguments.capacity()),
        (0, 0)
    );
}

#[test]
fn violations_have_the_words_of_redis() {
    for (bytes, words) in [
        (&b"*x\r\n"[..], "invalid multibulk length"),
        (b"*2000000000\r\n", "invalid multibulk length"),
        (b"*01\r\n$4\r\nPING\r\n", "invalid multibulk length"),
        (b"*1\r\n$04\r\nPING\r\n", "invalid bulk length"),
        (b"*+1\r\n", "invalid multibulk length"),
        (b"*1\r\nPING\r\n", "expected '$', got 'P'"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$2147483648\r\n", "invalid bulk length"),
        (b"*1\r\n$99999999999999999999\r\n", "invalid bulk length"),
    ] {
        let (found, error) = all(bytes);
        assert_eq!(found, Vec::<String>::new());
        assert_eq!(
            error.unwrap().to_string(),
            format!("Protocol error: {words}")
        );
    }
    let endless = vec![b'a'; LINE_BYTES + 1];
    let error = parse(&endless, 5000).1;
    assert_eq!(error, Some(ProtocolError::InlineTooLong));
}

#[test]
fn long_arguments_that_are_read_in_place_give_the_commands_that_were_sent() {
    let (mut random, mut taken) = (electrode_vr::SplitMix64(1), 0);
    let mut below = |most: usize| random.next() as usize % most;
    for _ in 0..60 {
        let lengths = [
            0,
            1,
            127,
            128,
            IN_PLACE_BYTES - 1,
            IN_PLACE_BYTES,
            200_000,
            1_200_000,
        ];
        let mut command =
            |_| Vec::from_iter((0..1 + below(4)).map(|at| vec![at as u8; lengths[below(8)]]));
        let sent: Vec<Vec<Vec<u8>>> = (0..3).map(&mut command).collect();
        let mut bytes = Vec::new();
        for words in &sent {
            bytes.extend(format!("*{}\r\n", words.len()).bytes());
            for word in words {
                bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
            }
        }
        let (bytes, most) = (&mut &bytes[..], 2 << 20);
        let mut parser = Parser::new(Limits {
            bytes: most,
            short: 100,
            arguments: 8,
        });
        parser.set_room(Some(Room::new(usize::MAX)));
        for words in &sent {
            let found = loop {
                let found = parser.advance().unwrap();
                if found != Found::Nothing {
                    break found;
                }
                let step = [9, 70_000, 70_000, 900_000][below(4)];
                let count = bytes.len().min(1 + below(step));
                match parser.place_to_read().filter(|_| below(9) > 0) {
                    Some(input) => {
                        let count = count.min(input.capacity() - input.len());
                        input.extend_from_slice(bytes.split_off(..count).unwrap());
                    }
                    None => parser.receive(bytes.split_off(..count).unwrap()),
                }
            };
            assert_eq!(
                found == Found::TooLong,
                words.iter().map(Vec::len).sum::<usize>() > most
            );
            assert!(
                found == Found::TooLong || parser.arguments().eq(words.iter().map(Vec::as_slice))
            );
            if parser.is_encoded() && below(4) > 0 {
                let mut expected = Commands::default();
                expected.push(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
                assert!(parser.take_encoded().list().as_bytes() == expected.list().as_bytes());
                taken += 1;
            }
        }
    }
    assert!(taken > 20);
}
