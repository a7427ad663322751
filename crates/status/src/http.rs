//! A minimal HTTP/1.1 server for status pages and metrics: GET and HEAD, one request for each
//! connection. It is bounded in connections, bytes and time.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use smol::io::{AsyncReadExt as _, AsyncWriteExt as _};
use smol::lock::Semaphore;
use smol::{Async, LocalExecutor, Timer};

/// Connections served at a time.
pub(crate) const CONNECTIONS: usize = 16;
/// The longest request head. A browser sends the cookies of all services on the host.
const HEAD_BYTES: usize = 64 << 10;
/// The most header fields of a request.
const HEADERS: usize = 128;
/// The most bytes that are discarded after a refused request.
const DISCARDED_BYTES: u64 = 1 << 20;
/// The longest that one connection may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The status of a successful response.
pub const OK: &str = "200 OK";
/// The status for an unknown path.
pub const NOT_FOUND: &str = "404 Not Found";

/// The response to a request.
pub struct Response {
    pub(crate) status: &'static str,
    pub(crate) content_type: &'static str,
    pub(crate) body: String,
}

impl Response {
    /// Plain text, with the content type that Prometheus expects.
    pub fn text(status: &'static str, body: impl Into<String>) -> Response {
        Response {
            status,
            content_type: "text/plain; version=0.0.4; charset=utf-8",
            body: body.into(),
        }
    }
}

/// Serves on a thread of its own, until the process ends. `page` gets each request's path.
///
/// # Errors
/// The address can't be bound, or the thread can't be started.
pub fn spawn(
    address: SocketAddr,
    page: impl Fn(&str) -> Response + Send + 'static,
) -> io::Result<()> {
    let listener = Async::<TcpListener>::bind(address)?;
    let run = move || {
        let executor = Rc::new(LocalExecutor::new());
        let page = async move |path: &str| page(path);
        smol::block_on(executor.run(serve(listener, executor.clone(), page)));
    };
    thread::Builder::new().name("http".into()).spawn(run)?;
    Ok(())
}

/// Serves until the executor is dropped.
pub(crate) async fn serve(
    listener: Async<TcpListener>,
    executor: Rc<LocalExecutor<'static>>,
    page: impl AsyncFn(&str) -> Response + 'static,
) {
    let page = Rc::new(page);
    let slots = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        // A slot is taken before accepting: connections over the bound wait in the kernel's queue.
        let slot = slots.acquire_arc().await;
        let connection = match listener.accept().await {
            Ok((connection, _)) => connection,
            Err(error) => {
                tracing::warn!("metrics: {error}");
                Timer::after(Duration::from_secs(1)).await;
                continue;
            }
        };
        let page = Rc::clone(&page);
        let task = executor.spawn(async move {
            let timeout = async {
                Timer::after(TIMEOUT).await;
                Err(io::ErrorKind::TimedOut.into())
            };
            if let Err(error) = smol::future::or(respond(connection, &*page), timeout).await {
                tracing::debug!("metrics: {error}");
            }
            drop(slot);
        });
        task.detach();
    }
}

struct Request {
    path: String,
    wants_body: bool,
}

/// The request in these bytes, or its refusal. `None`: its head hasn't ended yet.
fn parse(head: &[u8]) -> Option<Result<Request, Response>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    let (status, why) = match request.parse(head) {
        Ok(httparse::Status::Partial) if head.len() < HEAD_BYTES => return None,
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => (
            "431 Request Header Fields Too Large",
            format!("expected at most {HEADERS} header fields, and {HEAD_BYTES} bytes"),
        ),
        Err(error) => ("400 Bad Request", error.to_string()),
        Ok(_) if !matches!(request.method, Some("GET" | "HEAD")) => {
            ("405 Method Not Allowed", "only GET and HEAD".to_owned())
        }
        Ok(_) => {
            return Some(Ok(Request {
                path: request.path?.split('?').next()?.to_owned(),
                wants_body: request.method == Some("GET"),
            }));
        }
    };
    Some(Err(Response::text(status, why + "\n")))
}

async fn respond(
    mut connection: Async<TcpStream>,
    page: &impl AsyncFn(&str) -> Response,
) -> io::Result<()> {
    let mut head = Vec::new();
    let mut chunk = [0; 4096];
    let request = loop {
        match connection.read(&mut chunk).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => head.extend_from_slice(&chunk[..read]),
        }
        if let Some(request) = parse(&head) {
            break request;
        }
    };
    let is_refused = request.is_err();
    let (response, wants_body) = match request {
        Ok(request) => (page(&request.path).await, request.wants_body),
        Err(refusal) => (refusal, true),
    };
    let text = format!(
        "HTTP/1.1 {}\r\nContent-Type: {}\r\nContent-Length: {}\r\nAllow: GET, HEAD\r\nConnection: close\r\n\r\n{}",
        response.status,
        response.content_type,
        response.body.len(),
        if wants_body { &response.body } else { "" }
    );
    connection.write_all(text.as_bytes()).await?;
    if is_refused {
        // Closing with unread input resets the connection, which can destroy the response.
        connection.get_ref().shutdown(Shutdown::Write)?;
        smol::io::copy(connection.take(DISCARDED_BYTES), smol::io::sink()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    /// The whole response of a server whose pages contain their paths.
    fn exchange(request: String) -> String {
        let listener = Async::<TcpListener>::bind(([127, 0, 0, 1], 0)).unwrap();
        let address = listener.get_ref().local_addr().unwrap();
        let executor = Rc::new(LocalExecutor::new());
        let page = async |path: &str| Response::text(OK, path);
        let _server = executor.spawn(serve(listener, executor.clone(), page));
        smol::block_on(executor.run(smol::unblock(move || {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            response
        })))
    }

    #[test]
    fn every_request_gets_its_page_or_a_status_that_names_the_mistake() {
        let cookie = |bytes| format!("Cookie: {}\r\n", "a".repeat(bytes));
        for (line, headers, status, end) in [
            ("GET /readyz?verbose", String::new(), 200, "\r\n\r\n/readyz"),
            ("GET /", cookie(60_000), 200, "\r\n\r\n/"),
            ("HEAD /readyz", String::new(), 200, "\r\n\r\n"),
            ("GET /", cookie(200_000), 431, "65536 bytes\n"),
            ("GET /", cookie(1).repeat(200), 431, "65536 bytes\n"),
            ("GET /", "no colon\r\n".to_owned(), 400, "header name\n"),
            ("POST /", String::new(), 405, "only GET and HEAD\n"),
        ] {
            let response = exchange(format!("{line} HTTP/1.1\r\n{headers}\r\n"));
            let start = format!("HTTP/1.1 {status} ");
            assert!(response.starts_with(&start), "{line}: {response}");
            assert!(response.ends_with(end), "{line}: {response}");
        }
        let head = exchange("HEAD /readyz HTTP/1.0\r\n\r\n".to_owned());
        assert!(head.contains("Content-Length: 7\r\n"), "{head}");
    }
}
