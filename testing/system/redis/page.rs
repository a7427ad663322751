//! The group's page in a real browser.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Instant;

use electrode_lab::patience;

use super::archive::Archive;
use super::debian;
use super::harness::Group;
use super::source::connect;
use crate::setup::{self, Part};

/// What Chromium has made of a page, as HTML. `PAGE_PICTURE` names a file for a picture of it.
fn open(url: &str) -> String {
    let profile = tempfile::tempdir().unwrap();
    let browser = |action: &str| {
        let output = Command::new("chromium")
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--window-size=1200,1100",
            ])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .args([action, url])
            .env("HOME", profile.path())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    if let Ok(file) = std::env::var("PAGE_PICTURE") {
        browser(&format!("--screenshot={file}"));
    }
    browser("--dump-dom")
}

/// Opens the page until it satisfies `is_ready`, and returns it.
#[track_caller]
fn open_until(url: &str, is_ready: impl Fn(&str) -> bool) -> String {
    let begun = Instant::now();
    loop {
        let page = open(url);
        if is_ready(&page) {
            return page;
        }
        assert!(begun.elapsed() < patience(), "{page}");
    }
}

/// The number above a chart, without its unit; 0 if there is none.
fn value(page: &str, title: &str) -> f64 {
    let rest = page.split_once(&format!("<figcaption>{title}<strong>"));
    let number = rest.and_then(|(_, rest)| rest.split(['<', ' ']).next());
    let number = number.and_then(|number| number.replace(',', "").parse().ok());
    number.unwrap_or(0.0)
}

#[test]
fn a_browser_shows_the_load_and_whether_the_group_serves() {
    setup::leave_out(&[Part::Ballast], "it counts the keys");
    if !debian::has(&[debian::CHROMIUM]) {
        return;
    }
    let mut group = Group::start();
    let _archiver = (!setup::has(Part::Shards)).then(|| {
        let archive = Archive::new();
        (archive.start(&group, &[]), archive)
    });
    let mut connection = connect(&group, 1);
    let (url, is_done) = (group.page(0), AtomicBool::new(false));
    let mut writes = redis::pipe();
    (0..100).for_each(|key| _ = writes.set(key, "v"));
    let page = thread::scope(|scope| {
        scope.spawn(|| {
            let begun = Instant::now();
            while !is_done.load(Relaxed) && begun.elapsed() < patience() {
                writes.exec(&mut connection).unwrap();
            }
        });
        // The commands go to another replica than the page's, and many of them share a log entry.
        let page = open_until(&url, |page| {
            let entries = value(page, "Log entries per second");
            entries > 0.0
                && value(page, "Commands per second") > 10.0 * entries
                && value(page, "Latency") > 0.0
                && value(page, "Commit latency") > 0.0
                && (setup::has(Part::Shards) || value(page, "Age of the archive") > 0.0)
                && page.contains("<header class=\"good\">")
        });
        is_done.store(true, Relaxed);
        page
    });
    assert_eq!(value(&page, "Keys"), 100.0, "{page}");
    for chart in ["Clients", "Memory for data"] {
        assert!(value(&page, chart) > 0.0, "{chart}: {page}");
    }
    if setup::has(Part::Disk) {
        // Each set-up with a disk has a memory limit too.
        assert!(page.contains("<path class=\"limit\""), "{page}");
        assert!(value(&page, "Free disk space") > 0.0, "{page}");
    }
    // Only a browser closes the cells.
    assert_eq!(page.matches("<td>primary<small>").count(), 1, "{page}");
    assert_eq!(page.matches("<td>normal</td>").count(), 3, "{page}");
    if setup::has(Part::Shards) {
        assert_eq!(page.matches(">serving</td>").count(), 2, "{page}");
    }
    group.kill(1);
    open_until(&url, |page| {
        page.contains("is serving, but needs attention</h1>")
            && page.contains("Replica 1 doesn't reply. Start it")
    });
    group.kill(2);
    open_until(&url, |page| {
        page.contains("<header class=\"bad\">") && page.contains("bring them back")
    });
}
