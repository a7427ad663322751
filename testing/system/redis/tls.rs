//! Encrypted connections of Redis's clients, and certificates that are no good.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use electrode_lab::{patience, wait_until};
use tempfile::TempDir;

use super::debian;
use super::harness::Group;
use super::source::{Background, DEBIAN, Source, call, expect};
use crate::setup::{self, Part};

/// Long values in both directions, a list that a client waits for, and a client that gives up waiting.
const PYTHON: &str = r#"
import sys, threading, time, redis
connect = lambda: redis.Redis(host=sys.argv[3], port=int(sys.argv[1]), ssl=True, ssl_ca_certs=sys.argv[2], socket_timeout=120, ssl_check_hostname=False)
client = connect()
long = bytes(range(256)) * 3900
pipeline = client.pipeline(transaction=False)
for number in range(20):
    pipeline.set(f"long:{number}", long)
for number in range(20):
    pipeline.get(f"long:{number}")
assert pipeline.execute() == [True] * 20 + [long] * 20
gone = connect()
gone.connection_pool.get_connection("BLPOP").send_command("BLPOP", "queue", 0)
gone.connection_pool.disconnect()
heard = []
waiting = threading.Thread(target=lambda: heard.append(connect().blpop("queue", 0)))
waiting.start()
time.sleep(0.2)
client.rpush("queue", "job")
waiting.join()
assert heard == [(b"queue", b"job")], heard
print("done")
"#;

/// Makes certificates by openssl.
struct Certificates(TempDir);

impl Certificates {
    /// `None`: the programs that these tests use aren't here.
    fn new() -> Option<Certificates> {
        let tools = [debian::OPENSSL, debian::REDIS_CLI, debian::REDIS_PY];
        debian::has(&tools).then(|| Certificates(tempfile::tempdir().unwrap()))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a script in their directory, and returns its output.
    fn sh(&self, script: &str) -> String {
        let mut sh = Command::new("sh");
        let output = sh
            .args(["-ec", script])
            .current_dir(&self.0)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// A list that revokes only this certificate. It has version 2 if it has a number.
    fn revoke(&self, name: &str, authority: &str, has_number: bool) -> String {
        let number = if has_number { "crlnumber=number" } else { "" };
        let ca = format!(
            "openssl ca -config ca.conf -name ca -md sha256 -cert {authority} -keyfile {authority}"
        );
        self.sh(&format!(
            "printf '[ca]\\ndatabase=index\\n{number}\\n' > ca.conf; : > index; echo 01 > number
            {ca} -revoke {name} >&2; {ca} -gencrl -crldays 1"
        ))
    }

    /// A certificate with its key below it, signed by another one or by itself. `middle` may sign others.
    fn make(&self, name: &str, authority: Option<&str>) -> PathBuf {
        self.make_for(Ipv4Addr::LOCALHOST.into(), name, authority)
    }

    fn make_for(&self, ip: IpAddr, name: &str, authority: Option<&str>) -> PathBuf {
        let (file, key) = (self.path(name), self.path(&format!("{name}.key")));
        let mut openssl = Command::new("openssl");
        openssl
            .args(["req", "-x509", "-nodes", "-newkey", "ec", "-days", "2"])
            .args(["-pkeyopt", "ec_paramgen_curve:P-256"])
            .args(["-subj", &format!("/CN={name}")])
            .args(["-addext", &format!("subjectAltName=IP:{ip}")])
            .arg("-out")
            .arg(&file)
            .arg("-keyout")
            .arg(&key);
        if let Some(authority) = authority {
            let is_authority = if name == "middle" { "TRUE" } else { "FALSE" };
            openssl
                .args([
                    "-addext",
                    &format!("basicConstraints=critical,CA:{is_authority}"),
                    "-CA",
                ])
                .arg(self.path(authority))
                .arg("-CAkey")
                .arg(self.path(authority));
        }
        let output = openssl.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = [fs::read(&file).unwrap(), fs::read(&key).unwrap()].concat();
        fs::write(&file, text).unwrap();
        file
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs redis-cli with a file of trusted certificates.
fn cli(group: &Group, trusted: &Path, words: &[&str]) -> Output {
    let tls = ["--tls", "--cacert", text(trusted)];
    group.addresses.redis_cli(0, &[&tls, words].concat())
}

#[test]
fn connections_are_encrypted_and_a_new_certificate_is_used_at_once() {
    setup::leave_out(&[Part::Users], "its program doesn't log in");
    let Some(certificates) = Certificates::new() else {
        return;
    };
    let file = certificates.make("server", None);
    let group = Group::start_with(&["--resp-tls", text(&file)]);
    let ping = |trusted: &Path| cli(&group, trusted, &["dbsize"]).stdout;
    wait_until("the group", || ping(&file).ends_with(b"0\n"));
    let expiry = group.poll("the expiry", || {
        group.metric(0, "redis_certificate_expiry_seconds")
    });
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    // It is valid for two days.
    assert!(
        (now + 86_400..=now + 2 * 86_400).contains(&expiry),
        "{expiry} at {now}"
    );
    let python = debian::python(PYTHON)
        .arg(group.addresses.0[0].port().to_string())
        .arg(&file)
        .arg(group.addresses.0[0].ip().to_string())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&python.stderr);
    assert_eq!(python.stdout, b"done\n", "{errors}");

    // Plain words are no greeting: the connection ends.
    let mut plain = TcpStream::connect(group.addresses.0[0]).unwrap();
    plain.set_read_timeout(Some(patience())).unwrap();
    plain.write_all(b"*1\r\n$4\r\nPING\r\n").unwrap();
    let mut heard = Vec::new();
    // It may end by a reset.
    let _ = plain.read_to_end(&mut heard);
    assert!(!heard.windows(4).any(|bytes| bytes == b"PONG"), "{heard:?}");

    let old = certificates.path("old");
    fs::copy(&file, &old).unwrap();
    // Half a file is no certificate, and the one before it stays.
    fs::write(&file, "-----BEGIN CERTIFICATE-----\n").unwrap();
    assert_eq!(ping(&old), b"20\n");
    // Packages and images give every file the same time.
    let modified = fs::metadata(&file).unwrap().modified().unwrap();
    certificates.make("server", None);
    fs::File::open(&file)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    wait_until("the new certificate", || !ping(&file).is_empty());
    assert!(ping(&old).is_empty(), "the old certificate isn't used");
}

#[test]
fn clients_may_need_a_certificate() {
    let Some(certificates) = Certificates::new() else {
        return;
    };
    let authority = certificates.make("authority", None);
    let server = certificates.make("server", Some("authority"));
    let client = certificates.make("client", Some("authority"));
    let stranger = certificates.make("stranger", None);
    let options = ["--resp-tls", text(&server), "--resp-tls-clients"];
    let group = Group::start_with(&[&options[..], &[text(&authority)]].concat());
    let ping = |own: &Path| {
        let words = ["--cert", text(own), "--key", text(own), "dbsize"];
        cli(&group, &authority, &words).stdout
    };
    wait_until("the group", || ping(&client).ends_with(b"0\n"));
    assert!(ping(&stranger).is_empty());
    assert!(cli(&group, &authority, &["dbsize"]).stdout.is_empty());
}

#[test]
fn a_chain_may_have_any_order_and_no_revoked_client_connects() {
    let Some(certificates) = Certificates::new() else {
        return;
    };
    let authority = certificates.make("authority", None);
    certificates.make("middle", Some("authority"));
    for (name, issuer) in [
        ("a", "authority"),
        ("b", "authority"),
        ("c", "middle"),
        ("kept", "authority"),
        ("leaf", "middle"),
    ] {
        certificates.make(name, Some(issuer));
    }
    certificates.make("other", None);
    certificates.make("foreign", Some("other"));
    // No block of the server's ends with a newline. One authority is commented out, and a client has the other's serial number.
    certificates.sh(
        r#"printf %s "$(openssl x509 -in authority)" "$(cat leaf.key)" "$(openssl x509 -in middle)" "$(openssl x509 -in leaf)" > server
        openssl x509 -in middle >> c; openssl x509 -in authority > trusted
        openssl x509 -in other | sed 's/^-----BEGIN/#&/' >> trusted
        serial=0x$(openssl x509 -in authority -noout -serial | cut -d= -f2)
        openssl req -new -key a.key -subj /CN=a -addext subjectAltName=DNS:a | openssl x509 -req -CA authority -CAkey authority -set_serial $serial -copy_extensions copy > a
        cat a.key >> a"#,
    );
    let (server, trusted) = (certificates.path("server"), certificates.path("trusted"));
    let group = Group::start_with(&[
        "--resp-tls",
        text(&server),
        "--resp-tls-clients",
        text(&trusted),
    ]);
    let connects = |name: &str| {
        let own = certificates.path(name);
        let words = ["--cert", text(&own), "--key", text(&own), "dbsize"];
        cli(&group, &authority, &words).stdout.ends_with(b"0\n")
    };
    for (revoked, client, has_number) in
        [("a", "a", false), ("b", "b", true), ("middle", "c", true)]
    {
        wait_until(client, || connects(client));
        let list = certificates.revoke(revoked, "authority", has_number);
        fs::write(&trusted, fs::read_to_string(&trusted).unwrap() + &list).unwrap();
        assert!(!connects(client), "{client}");
    }
    assert!(connects("kept") && !["a", "b", "c", "foreign"].into_iter().any(connects));
    certificates.sh("openssl x509 -in middle > trusted");
    assert!(connects("leaf"));
    let list = certificates.revoke("middle", "authority", true);
    fs::write(&trusted, fs::read_to_string(&trusted).unwrap() + &list).unwrap();
    assert!(!connects("leaf"));

    // OpenSSL spells a name as a UTF8String, and other tools as a PrintableString.
    certificates.sh(
        r"openssl x509 -in authority > trusted
        printf '[req]\ndistinguished_name=name\nstring_mask=nombstr\n[name]\n' > printable.conf
        openssl req -config printable.conf -x509 -key authority.key -subj /CN=authority | cat - authority.key > printable",
    );
    assert!(connects("kept"));
    let list = certificates.revoke("kept", "printable", true);
    fs::write(&trusted, fs::read_to_string(&trusted).unwrap() + &list).unwrap();
    assert!(!connects("kept"));

    let list = certificates.revoke("foreign", "other", true);
    fs::write(&trusted, fs::read_to_string(&trusted).unwrap() + &list).unwrap();
    assert!(!connects("kept"));
    group.wait_logged(0, "the revocation list of \"other\" matches no authority");
}

#[test]
fn a_bad_certificate_ends_the_start_with_the_reason() {
    let Some(certificates) = Certificates::new() else {
        return;
    };
    let file = certificates.make("server", None);
    let other = certificates.make("other", None);
    let whole = fs::read_to_string(&file).unwrap();
    let key = whole.find("-----BEGIN PRIVATE").unwrap();
    let write = |name: &str, text: &str| {
        let path = certificates.path(name);
        fs::write(&path, text).unwrap();
        path
    };
    let foreign = fs::read_to_string(&other).unwrap();
    let foreign = &foreign[foreign.find("-----BEGIN PRIVATE").unwrap()..];
    let changed = |name: &str, script: &str| write(name, &certificates.sh(script));
    let cases = [
        (certificates.path("missing"), "No such file"),
        (write("keyless", &whole[..key]), "has no private key"),
        (write("bare", &whole[key..]), "has no certificate"),
        (
            write("foreign", &[&whole[..key], foreign].concat()),
            "private key doesn't match",
        ),
        (write("cut", &whole[..key - 40]), "lacks its line"),
        (
            changed(
                "locked",
                "openssl x509 -in server; openssl pkey -in server -aes128 -passout pass:word",
            ),
            "passphrase",
        ),
        (
            changed(
                "older",
                "openssl x509 -in server; openssl ec -in server -aes128 -passout pass:word",
            ),
            "passphrase",
        ),
        (
            changed(
                "weak",
                "openssl req -x509 -nodes -newkey rsa:1024 -subj /CN=weak -keyout -",
            ),
            "2,048",
        ),
    ];
    for (path, reason) in cases {
        let output = Command::new(crate::ELECTRODE)
            .args([
                "replica",
                "--index",
                "0",
                "--app",
                "kv",
                "--resp",
                "127.0.0.1:0",
            ])
            .args(["--resp-tls", text(&path)])
            .args(["--state-dir", text(&path.with_extension("state"))])
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{errors}");
        assert!(
            errors.contains(reason) && errors.contains(text(&path)),
            "{errors}"
        );
    }
}

#[test]
fn a_server_with_tls_is_followed_and_its_certificate_is_verified() {
    setup::leave_out(&[Part::Ballast], "only an empty group can follow a server");
    let Some(certificates) = Certificates::new() else {
        return;
    };
    let (group, authority) = (Group::start(), certificates.make("authority", None));
    let ip = group.hosts[0].ip();
    let (server, client) = (
        certificates.make_for(ip, "server", Some("authority")),
        certificates.make("client", Some("authority")),
    );
    let (authority, server, client) = (text(&authority), text(&server), text(&client));
    let options = [
        "--tls-port",
        "16390",
        "--tls-cert-file",
        server,
        "--tls-key-file",
        server,
        "--tls-ca-cert-file",
        authority,
    ];
    let Some(source) = Source::start(&group, DEBIAN, 0, &options) else {
        return;
    };
    let (url, mut redis) = (format!("rediss://:secret@{ip}:16390"), source.connect());
    call::<()>(&mut redis, "debug populate 1000 key 1000");
    expect(
        &group,
        &["import", "--check", &url, "--cert", client],
        1,
        "invalid peer certificate",
    );
    let tls = [
        &url,
        "--cacert",
        authority,
        "--cert",
        client,
        "--timeout",
        "120",
    ];
    expect(
        &group,
        &[&["import", "--check"], &tls[..]].concat(),
        0,
        "can import 1,000 keys",
    );
    let mut importer = Background::start(&group, &[&["import", "--follow"], &tls[..]].concat());
    importer.wait_printed("following", 1);
    call::<()>(&mut redis, "setrange long 3000000 x");
    expect(
        &group,
        &[&["import", "--cut-over"], &tls[..]].concat(),
        0,
        "Switch the clients now",
    );
    importer.expect_end(0, "stopped following");
    source.expect_same_as(&group);
}

#[test]
fn a_self_signed_source_is_trusted_only_by_its_own_certificate() {
    setup::leave_out(&[Part::Ballast], "it uses no group");
    let Some(certificates) = Certificates::new() else {
        return;
    };
    let group = Group::start();
    let ip = group.hosts[0].ip();
    let [server, other] = ["server", "other"].map(|name| certificates.make_for(ip, name, None));
    let (server, other) = (text(&server), text(&other));
    let options = [
        "--tls-port",
        "16390",
        "--tls-cert-file",
        server,
        "--tls-key-file",
        server,
        "--tls-auth-clients",
        "no",
    ];
    let Some(_source) = Source::start(&group, DEBIAN, 0, &options) else {
        return;
    };
    let url = format!("rediss://:secret@{ip}:16390");
    for (trusted, code, words) in [(server, 0, "can import"), (other, 1, "self-signed")] {
        expect(
            &group,
            &["import", "--check", &url, "--cacert", trusted],
            code,
            words,
        );
    }
}
