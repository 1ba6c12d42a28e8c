//! Tests of the JWKS sources and their refresh, against servers that the tests start on loopback.

use super::source::DOCUMENT_BYTES_MAX;
use super::*;
use flumen_sasl::{TestIssuer, TokenError};
use flumen_tls::issue::Authority;
use flumen_tls::rustls::{ServerConnection, StreamOwned};
use flumen_tls::{NodeTls, Pem};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::SystemTime;
use tempfile::NamedTempFile;

fn settings(jwks: &str) -> OAuthSettings {
    OAuthSettings {
        jwks: jwks.to_owned(),
        issuer: TestIssuer::ISSUER.to_owned(),
        audience: TestIssuer::AUDIENCE.to_owned(),
        principal_claim: "sub".to_owned(),
        ..OAuthSettings::default()
    }
}

fn verify(verifier: &OAuthVerifier, key: u8) -> std::result::Result<(), TokenError> {
    verifier.verify(&TestIssuer::new(key).token("app", UnixMillis(1000)), UnixMillis(0)).map(drop)
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len())
}

fn status(status: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n")
}

/// Sends one response per connection, and returns the URL.
fn serve(responses: Vec<String>, tls: Option<NodeTls>) -> String {
    fn respond(mut stream: impl Read + Write, response: &str) {
        BufReader::new(&mut stream).lines().map_while(std::io::Result::ok).find(String::is_empty);
        let _ = stream.write_all(response.as_bytes());
        let _ = stream.read(&mut [0]);
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}/keys?key=hunter2", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for response in responses {
            let (stream, _) = listener.accept().unwrap();
            match &tls {
                Some(tls) => respond(
                    StreamOwned::new(ServerConnection::new(tls.server_config()).unwrap(), stream),
                    &response,
                ),
                None => respond(stream, &response),
            }
        }
    });
    url
}

#[test]
fn keys_are_refreshed_hourly_and_on_request_at_a_limited_rate_and_survive_an_outage() {
    let down = || status("503 Service Unavailable");
    let keys = |key| ok(&TestIssuer::new(key).jwks());
    let url = serve(vec![down(), keys(1), down(), keys(2), keys(3)], None);
    let provider = ProviderKeys::new(&settings(&url)).unwrap();
    let verifier = provider.verifier.clone();
    let mut refresher = Refresher::default();
    let started = Instant::now();
    let mut refreshes_at = |seconds| {
        refresher.refresh_if_due(&provider, || started + Duration::from_secs(seconds));
        verifier.refreshes()
    };
    assert_eq!([0, 9, 10].map(&mut refreshes_at), [1, 1, 2], "a failure is retried");
    assert_eq!(verify(&verifier, 2), Err(TokenError::UnknownKey));
    assert_eq!([14, 15].map(&mut refreshes_at), [2, 3]);
    assert_eq!((verify(&verifier, 1), verify(&verifier, 2)), (Ok(()), Err(TokenError::UnknownKey)));
    assert_eq!([19, 20].map(&mut refreshes_at), [3, 4], "a failed attempt also counts for the rate");
    assert_eq!(verify(&verifier, 2), Ok(()));
    assert_eq!([3619, 3620].map(&mut refreshes_at), [4, 5]);
    assert_eq!((verify(&verifier, 3), verify(&verifier, 2)), (Ok(()), Err(TokenError::UnknownKey)));
}

#[test]
fn a_bad_response_is_reported_without_the_query_of_the_url() {
    for (response, cause) in [
        (status("302 Found"), "redirects"),
        (status("404 Not Found"), "404"),
        (ok("<html>"), "jwks_uri"),
        (ok(&" ".repeat(DOCUMENT_BYTES_MAX + 1)), "larger than"),
        (String::new(), "timed out"),
    ] {
        let is_silent = response.is_empty();
        let mut source = Source::new(&serve(vec![response], None), None).unwrap();
        if let (Source::Url(endpoint), true) = (&mut source, is_silent) {
            endpoint.timeout = Duration::from_millis(50);
        }
        let error = source.load().unwrap_err();
        assert!(error.message.contains(cause) && !error.message.contains("hunter2"), "{error}");
    }
}

/// Serves the keys of issuer 1 with a certificate for `host`. Returns the URL and the CA's file.
fn serve_with_tls(host: &str, requests: usize) -> (String, NamedTempFile) {
    let now = UnixMillis(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    let pem = |text: &str| Pem::new("test", text);
    let authority = Authority::generate(now).unwrap();
    let issued = authority.node(&[host], now).unwrap();
    let ca = authority.certificate_pem();
    let tls = NodeTls::new(&pem(&ca), &pem(&issued.certificate), &pem(&issued.key), now).unwrap();
    let url = serve(vec![ok(&TestIssuer::new(1).jwks()); requests], Some(tls));
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), ca).unwrap();
    (url.replace("127.0.0.1", host), file)
}

fn load(url: &str, ca: Option<&NamedTempFile>) -> Result<KeySet> {
    Source::new(url, ca.map(NamedTempFile::path))?.load().map(|(keys, _)| keys)
}

#[test]
fn an_https_server_is_verified_against_the_configured_ca() {
    let (url, own) = serve_with_tls("127.0.0.1", 2);
    let (_, other) = serve_with_tls("127.0.0.1", 0);
    assert_eq!(load(&url, Some(&own)), Ok(TestIssuer::new(1).keys()));
    assert!(load(&url, Some(&other)).unwrap_err().message.contains("oauth_ca"));
}

#[test]
fn the_proxy_of_the_environment_is_used_except_for_loopback() {
    const NAME: &str = "oauth::tests::the_proxy_of_the_environment_is_used_except_for_loopback";
    const IS_CHILD: &str = "FLUMEN_TEST_HAS_PROXY";
    if std::env::var_os(IS_CHILD).is_some() {
        let keys = Ok(TestIssuer::new(1).keys());
        assert_eq!(load(&serve(vec![ok(&TestIssuer::new(1).jwks())], None), None), keys);
        let (url, ca) = serve_with_tls("127.0.0.1", 1);
        assert_eq!(load(&url, Some(&ca)), keys);
        // This address is not loopback by its number, but also leads to the test's server.
        let (url, ca) = serve_with_tls("0.0.0.0", 2);
        assert_eq!(load(&url, Some(&ca)), keys);
        assert!(load(&url, Some(&ca)).unwrap_err().message.contains("HTTPS_PROXY"), "no direct retry");
        return;
    }

    // The variables would affect the other tests of this process.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", NAME]).env_clear().env(IS_CHILD, "1");
    child.env("ALL_PROXY", format!("http://a:b@{}", listener.local_addr().unwrap()));
    let proxy = std::thread::spawn(move || [true, false].map(|relays| run_proxy(&listener, relays)));
    let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
    assert_eq!(proxy.join().unwrap(), [true, false]);
}

/// Serves one CONNECT request of the user `a`, and returns whether it relayed it.
fn run_proxy(listener: &TcpListener, relays: bool) -> bool {
    let (client, _) = listener.accept().unwrap();
    let lines = BufReader::new(&client).lines().map_while(std::io::Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    if !relays || !head.iter().any(|line| line.ends_with("YTpi")) {
        (&client).write_all(status("403 Forbidden").as_bytes()).unwrap();
        return false;
    }
    let port = head[0].split(' ').nth(1).unwrap().strip_prefix("0.0.0.0:").unwrap();
    let server = std::net::TcpStream::connect(format!("127.0.0.1:{port}")).unwrap();
    (&client).write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| std::io::copy(&mut &server, &mut &client));
        let _ = std::io::copy(&mut &client, &mut &server);
        let _ = server.shutdown(std::net::Shutdown::Both);
    });
    true
}

#[test]
fn a_start_uses_the_stored_keys_of_its_url_until_they_are_too_old() {
    let data = tempfile::tempdir().unwrap();
    let url = serve(vec![ok(&TestIssuer::new(1).jwks())], None);
    let start =
        |url: &str| ProviderKeys::new(&OAuthSettings { data: data.path().into(), ..settings(url) }).unwrap();
    let first = start(&url);
    first.refresh().unwrap();
    assert_eq!(data.path().read_dir().unwrap().count(), 0, "the directory is not locked yet");
    first.start_storing();
    assert_eq!(verify(&start(&url).verifier, 1), Ok(()));
    assert_eq!(verify(&start(&format!("{url}2")).verifier, 1), Err(TokenError::NoKeys));
    assert!(first.store.read(UnixMillis(now().0 + store::AGE_MS_MAX + 1)).is_none());
    std::fs::write(data.path().join("oauth-keys.json"), "{").unwrap();
    assert_eq!(verify(&start(&url).verifier, 1), Err(TokenError::NoKeys));
}

#[test]
fn a_start_needs_a_valid_file_but_no_provider() {
    let file = NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    assert!(ProviderKeys::start(&settings(path)).err().unwrap().message.contains(path));
    std::fs::write(path, TestIssuer::new(1).jwks()).unwrap();
    assert_eq!(
        verify(&ProviderKeys::start(&settings(&format!("file://{path}"))).unwrap().verifier, 1),
        Ok(())
    );
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let keys = ProviderKeys::start(&settings(&format!("http://{}/", silent.local_addr().unwrap()))).unwrap();
    assert_eq!(verify(&keys.verifier, 1), Err(TokenError::NoKeys));
    silent.accept().expect("the thread connects");
}

#[test]
fn unsafe_and_malformed_urls_are_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    for (url, cause) in [
        (format!("http://0.0.0.0:{port}/keys"), "beyond loopback"),
        (format!("https://user:hunter2@127.0.0.1:{port}/keys"), "user name"),
        (format!("https://127.0.0.1:{port}00000/keys"), "oauth_jwks"),
        (format!("ftp://127.0.0.1:{port}/keys"), "scheme"),
    ] {
        let error = Source::new(&url, None).err().unwrap();
        assert!(error.message.contains(cause) && !error.message.contains("hunter2"), "{error}");
    }
}
