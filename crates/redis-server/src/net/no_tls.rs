//! In place of TLS, in builds without the feature `tls`.

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

/// A certificate, which can't be loaded in this build.
#[derive(Debug)]
pub struct Tls(!);

/// This build has no TLS.
#[derive(Debug, thiserror::Error)]
#[error("this build has no TLS: build it with the feature `tls`")]
pub struct TlsError;

impl Tls {
    /// Reads no file.
    ///
    /// # Errors
    /// Always.
    pub fn load(_: PathBuf, _: Option<PathBuf>) -> Result<Tls, TlsError> {
        Err(TlsError)
    }

    pub(crate) fn expiry(&self) -> u64 {
        match self.0 {}
    }

    pub(crate) fn accept(&self) -> io::Result<Session> {
        match self.0 {}
    }
}

/// A client's side of TLS, which can't be made in this build.
#[derive(Clone, Debug)]
pub struct TlsClient(!);

impl TlsClient {
    /// Reads no file.
    ///
    /// # Errors
    /// Always.
    pub fn load(_: Option<&Path>, _: Option<&Path>) -> Result<TlsClient, TlsError> {
        Err(TlsError)
    }

    /// Can't be called.
    ///
    /// # Errors
    /// None.
    pub fn connect(&self, _: &str, _: TcpStream) -> io::Result<TcpStream> {
        match self.0 {}
    }
}

/// There is none.
#[derive(Debug)]
pub(crate) struct Session(!);

impl Session {
    pub(crate) fn greets(&mut self, _: &TcpStream) -> io::Result<bool> {
        match self.0 {}
    }

    pub(crate) fn read(&mut self, _: &TcpStream, _: &mut [u8]) -> io::Result<(usize, bool)> {
        match self.0 {}
    }

    pub(crate) fn write(&mut self, _: &TcpStream, _: &[u8]) -> io::Result<usize> {
        match self.0 {}
    }

    pub(crate) fn send(&mut self, _: &TcpStream) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn holds(&self) -> bool {
        match self.0 {}
    }

    pub(crate) fn close(&mut self, _: &TcpStream) {
        match self.0 {}
    }
}
