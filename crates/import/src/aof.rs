//! Turns an append-only file into an RDB file, by executing it on a store in this process.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use electrode_store::rdb::{self, Summary, has_signature, libraries};

use super::commands::{CutOff, Writes};
use super::local::Local;
use super::target::Batch;
use super::{Options, read_rdb};
use crate::progress;

impl Local {
    /// Executes a file that has an RDB, commands, or both.
    fn load(&self, path: &Path, arguments: &Options<'_>, notes: &mut Summary) -> Result<()> {
        let file = File::open(path)?;
        let bar = progress::bar("reading", file.metadata()?.len());
        let mut file = BufReader::with_capacity(256 << 10, bar.wrap_read(file));
        let mut batch = Batch::default();
        if has_signature(file.fill_buf()?) {
            let import = rdb::Import {
                is_preamble: true,
                ..arguments.unexpired()
            };
            let summary = read_rdb(import, &mut file, |restore| {
                batch.push(restore.database, &restore.words());
                if batch.is_full() {
                    self.flush(&mut batch)
                } else {
                    Ok(())
                }
            })?;
            if !summary.libraries.is_empty() {
                self.flush(&mut batch)?;
                let payload = libraries::encode(summary.libraries.iter().map(Vec::as_slice));
                batch.push(0, &[b"FUNCTION", &b"RESTORE"[..], &payload]);
            }
            self.flush(&mut batch)?;
            (notes.skipped, notes.is_cluster_node) = (summary.skipped, summary.is_cluster_node);
        }
        let offset = file.stream_position()?;
        let mut writes = Writes::new(file, offset, 0, arguments.skip_command);
        let mut has_more = true;
        while has_more {
            let mut batch = Batch::default();
            while has_more && !batch.is_full() {
                has_more = writes.read_into(&mut batch).map_err(with_remedy)?;
            }
            batch.send_with(|batch, (end, _)| {
                self.apply(batch)
                    .with_context(|| format!("before offset {end}"))
            })?;
        }
        for (name, count) in writes.skipped {
            *notes.skipped.entry(name).or_default() += count;
        }
        Ok(())
    }
}

fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    match error.is::<CutOff>() {
        true => anyhow::anyhow!(
            "{error:#}; stop the server and copy the file again, or drop that end with `redis-check-aof --fix`"
        ),
        false => error,
    }
}

/// The files of the AOF at this path, in order; `None` if it is an RDB file, or neither.
pub(super) fn files(path: &Path) -> Result<Option<Vec<PathBuf>>> {
    let is_manifest = |path: &Path| path.extension().is_some_and(|it| it == "manifest");
    if path.is_dir() {
        let mut all = Vec::new();
        for entry in fs::read_dir(path)? {
            all.extend(Some(entry?.path()).filter(|it| is_manifest(it)));
        }
        let [manifest] = &all[..] else {
            bail!(
                "it has {} files named *.manifest; name one, or an AOF's directory",
                all.len()
            );
        };
        return listed(manifest).map(Some);
    }
    ensure!(
        path.metadata()?.is_file(),
        "not a regular file; it has to be read twice"
    );
    if is_manifest(path) {
        return listed(path).map(Some);
    }
    let name = path.to_string_lossy();
    // Redis 7 makes an earlier release's AOF the base, under its old name.
    let is_listed = Path::new(&format!("{name}.manifest")).exists();
    ensure!(
        !name.ends_with(".incr.aof") && !name.ends_with(".base.aof") && !is_listed,
        "it is only a part of an AOF; import the directory with its manifest"
    );
    // An RDB that commands follow says so in its first fields.
    let mut start = Vec::new();
    File::open(path)?.take(512).read_to_end(&mut start)?;
    let has_commands = |field: &[u8]| field == b"\x0caof-preamble\xc0\x01";
    let is_aof = match has_signature(&start) {
        true => start.windows(15).any(has_commands) || name.ends_with(".aof"),
        false => start.starts_with(b"*") || start.starts_with(b"#TS:"),
    };
    Ok(is_aof.then(|| vec![path.to_owned()]))
}

/// The base and the incremental files that a manifest names.
fn listed(manifest: &Path) -> Result<Vec<PathBuf>> {
    let text = fs::read_to_string(manifest)?;
    let (mut files, mut last) = (Vec::new(), None);
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let place = || format!("{}:{number}", manifest.display());
        let (name, seq, kind) = manifest_line(line)
            .with_context(|| format!("{}: expected `file NAME seq N type b|i|h`", place()))?;
        let path = manifest.with_file_name(name);
        ensure!(
            kind == "h" || path.is_file(),
            "{}: {} is missing; copy the directory again while no rewrite runs",
            place(),
            path.display()
        );
        match kind {
            "b" => files.insert(0, path),
            "i" if last.replace(seq).is_none_or(|last| last < seq) => files.push(path),
            "h" => {}
            _ => bail!("{}: the type or the order is wrong", place()),
        }
    }
    ensure!(!files.is_empty(), "{} names no file", manifest.display());
    Ok(files)
}

/// The name, the sequence number and the type. A name with spaces is in quotes.
fn manifest_line(line: &str) -> Option<(&str, u64, &str)> {
    let (name, rest) = line.strip_prefix("file ")?.rsplit_once(" seq ")?;
    let mut words = rest.split_whitespace();
    let (seq, kind) = (
        words.next()?.parse().ok()?,
        words.skip_while(|it| *it != "type").nth(1)?,
    );
    (!name.contains('/')).then_some((name.trim_matches('"'), seq, kind))
}

/// The data at the end of these files, in a temporary RDB file. The summary says what that lacks.
pub(super) fn to_rdb(files: &[PathBuf], arguments: &Options<'_>) -> Result<(File, Summary)> {
    let store = Local::new()?;
    let mut notes = Summary::default();
    for path in files {
        let loaded = store.load(path, arguments, &mut notes);
        match files {
            [_] => loaded?,
            _ => loaded.with_context(|| path.display().to_string())?,
        }
    }
    let mut file = tempfile::tempfile().context("creating a file in $TMPDIR")?;
    let written = store.machine().store().write_rdb(&mut file);
    written.context("writing to $TMPDIR")?;
    Ok((file, notes))
}
