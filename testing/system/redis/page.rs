//! The group's page in a real browser.

use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use electrode_lab::{patience, wait_until};

use super::debian;
use super::harness::Group;

/// What Chromium has made of a page, as HTML. `PAGE_PICTURE` names a file for a picture of it.
fn open(url: &str) -> String {
    let profile = tempfile::tempdir().unwrap();
    let browser = |action: &str| {
        let output = Command::new("chromium")
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--window-size=1100,760",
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

#[test]
fn a_browser_shows_the_group_and_what_it_did() {
    if !debian::has(&[debian::CHROMIUM]) {
        return;
    }
    let mut group = Group::start();
    let client = redis::Client::open(group.addresses.url(0)).unwrap();
    let mut connection = client.get_connection().unwrap();
    let url = group.page(0);
    let begun = Instant::now();
    // The charts begin when the page has two moments with operations between them.
    let page = loop {
        for number in 0..2000 {
            redis::cmd("SET")
                .arg(number)
                .arg("v")
                .exec(&mut connection)
                .unwrap();
        }
        let page = open(&url);
        if page.contains(" ms</small>") && !page.contains("highest: 0.00 ms") {
            break page;
        }
        assert!(begun.elapsed() < patience(), "{page}");
        thread::sleep(Duration::from_secs(1));
    };
    // Only a browser writes the table's body, which the page leaves out.
    assert_eq!(page.matches("<tbody>").count(), 1, "{page}");
    assert_eq!(page.matches("<td>primary</td>").count(), 1, "{page}");
    assert_eq!(page.matches("<td>backup</td>").count(), 2, "{page}");
    assert!(page.contains("<p class=\"said good\">"), "{page}");
    assert_eq!(page.matches("<svg").count(), 2, "{page}");
    drop(connection);
    group.kill_primary();
    let url = group.page(group.primary());
    wait_until("a page with one unreachable replica", || {
        let page = open(&url);
        page.contains("<p class=\"said weak\">") && page.contains("unreachable")
    });
}
