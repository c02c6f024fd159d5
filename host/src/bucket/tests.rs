//! The client against a server that follows a script.

use super::*;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

const STARTED: &str = "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>";

fn response(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} -\r\nconnection: close\r\netag: e\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn error(status: u16, code: &str) -> String {
    response(status, &format!("<Error><Code>{code}</Code><Message>Use &#39;west&#39;.</Message></Error>"))
}

/// Sends one response for each connection, and returns the requests in lower case.
fn serve(responses: Vec<String>) -> (Bucket, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/bucket/prod", listener.local_addr().expect("an address"));
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").expect("writes");
    let location = Location { url: &url, region: "r", credentials_file: Some(file.path()), ..Location::default() };
    let bucket = Bucket::new(location).expect("valid");
    let respond = move |response: String| {
        let mut stream = BufReader::new(listener.accept().expect("a client").0);
        let mut request = String::new();
        while stream.read_line(&mut request).expect("a line") > 2 {}
        request.make_ascii_lowercase();
        let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).expect("a body");
        stream.get_mut().write_all(response.as_bytes()).expect("sends");
        request
    };
    (bucket, std::thread::spawn(move || responses.into_iter().map(respond).collect()))
}

#[test]
fn parts_have_one_size_and_a_checksum_and_outlast_a_throttle() {
    let done = || response(200, "");
    let script =
        vec![response(200, STARTED), done(), error(429, ""), done(), done(), error(200, "InternalError"), done()];
    let (bucket, server) = serve(script);
    let mut upload = bucket.upload("a", 4).expect("starts");
    upload.write_all(b"abc").and_then(|()| upload.write_all(b"defghij")).expect("sends");
    upload.complete().expect("completes");
    let requests = server.join().expect("the requests");
    let bodies: Vec<_> = requests[1..5].iter().filter_map(|request| request.lines().last()).collect();
    assert_eq!(bodies, ["abcd", "efgh", "efgh", "ij"]);
    // From `printf abcd | openssl md5 -binary | base64`.
    assert!(requests[1].contains(&"content-md5: 4vxxTEcn7pOV8yTNLn8zHw==".to_lowercase()), "{}", requests[1]);
}

#[test]
fn a_completion_whose_response_was_lost_counts_if_the_object_is_listed() {
    for (size, expected) in [(2, true), (1, false)] {
        let listing = format!(
            "<?xml version='1.0'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>\
             <Contents><Key>prod/a</Key><Size>{size}</Size></Contents></ListBucketResult>"
        );
        let script = [
            response(200, STARTED),
            response(200, ""),
            String::new(),
            error(404, "NoSuchUpload"),
            response(200, &listing),
        ];
        let (bucket, _server) = serve(script.into());
        let mut upload = bucket.upload("a", 4).expect("starts");
        upload.write_all(b"ab").expect("buffers");
        assert_eq!(upload.complete().is_ok(), expected);
    }
}

#[test]
fn a_cut_download_continues_with_or_without_ranges() {
    for rest in [response(206, "cdef"), response(200, "abcdef")] {
        let (bucket, server) = serve(vec![response(200, "abcdef").replace("cdef", ""), error(503, "SlowDown"), rest]);
        assert_eq!(std::io::read_to_string(bucket.get("a")).expect("reads"), "abcdef");
        assert!(server.join().expect("the requests")[2].contains("range: bytes=2-"));
    }
}

#[test]
fn a_refusal_shows_the_servers_message_and_is_not_retried() {
    let (bucket, _server) = serve(vec![error(400, "AuthorizationHeaderMalformed")]);
    let message = bucket.test().expect_err("refused").to_string();
    assert!(message.ends_with("400 Bad Request: AuthorizationHeaderMalformed: Use 'west'"), "{message}");
    for (body, reason) in [("over\nquota", "over quota"), ("bad /b?X-Amz-Signature=1", "no reason")] {
        let (bucket, _server) = serve(vec![response(400, body)]);
        let message = bucket.test().expect_err("refused").to_string();
        assert!(message.ends_with(reason), "{message}");
    }
}

#[test]
fn a_url_names_the_bucket_in_its_path_or_its_host() {
    for (url, is_virtual_hosted, expected) in [
        ("https://s3.test/b/x/y", false, Some(("https://s3.test/b/", "x/y/"))),
        ("https://b.s3.test:9000/x", true, Some(("https://b.s3.test:9000/", "x/"))),
        ("https://b.s3.test", true, Some(("https://b.s3.test/", ""))),
        ("https://b.s3.test", false, None),
        ("https://user@s3.test/b", false, None),
    ] {
        let parsed = parse_url(&Location { url, is_virtual_hosted, ..Location::default() });
        let parsed = parsed.as_ref().map(|(bucket, prefix)| (bucket.base_url().as_str(), prefix.as_str()));
        assert_eq!(parsed, expected, "{url}");
    }
}

#[test]
fn credentials_are_read_as_people_save_them() {
    let typed = "\u{feff}# Zugang für S3\r\nexport AWS_ACCESS_KEY_ID=\"id\" # prod\r\nAWS_SECRET_ACCESS_KEY=a#b/c\t# until May\r\n";
    let file = tempfile::NamedTempFile::new().expect("a file");
    for bytes in [typed.into(), Vec::from_iter(typed.encode_utf16().flat_map(u16::to_le_bytes))] {
        std::fs::write(&file, bytes).expect("writes");
        let read = super::credentials(Some(file.path())).expect("credentials");
        assert_eq!((read.key(), read.secret()), ("id", "a#b/c"));
    }
    std::fs::write(&file, b"AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=gr\xfcn\n").expect("writes");
    let error = format!("{:#}", super::credentials(Some(file.path())).expect_err("Latin-1"));
    assert!(error.contains("line 2: invalid UTF-8"), "{error}");
}
