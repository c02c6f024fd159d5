//! An S3 server that keeps its objects in memory and checks no signature.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

/// Which requests it refuses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    Volumes,
    Everything,
}

#[derive(Default)]
pub struct Contents {
    /// By their keys below the bucket.
    pub objects: BTreeMap<String, Vec<u8>>,
    pub fault: Fault,
    /// Whether the credentials lack the permission to get objects.
    pub refuses_gets: bool,
    uploads: BTreeMap<String, BTreeMap<u16, Vec<u8>>>,
}

pub struct Bucket {
    pub url: String,
    contents: Arc<Mutex<Contents>>,
}

impl Bucket {
    pub fn start(address: IpAddr) -> Self {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let bucket =
            Self { url: format!("http://{}/backups", listener.local_addr().unwrap()), contents: Arc::default() };
        let contents = Arc::downgrade(&bucket.contents);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let contents = contents.clone();
                std::thread::spawn(move || serve(stream, &contents));
            }
        });
        bucket
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }
}

/// Serves one request. A client that was killed sends only a part of it.
fn serve(stream: TcpStream, contents: &Weak<Mutex<Contents>>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).ok()? > 2 {}
    let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).ok()?;
    let mut words = head.split(' ');
    let method = words.next()?;
    let (path, query) = words.next()?.split_once('?')?;
    let query = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let (status, body) =
        contents.upgrade()?.lock().unwrap().respond(method, path.strip_prefix("/backups/")?, &query, body);
    let head = format!("HTTP/1.1 {status} -\r\nconnection: close\r\netag: e\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.get_mut().write_all(&[head.as_bytes(), &body].concat()).ok()
}

impl Contents {
    fn respond(&mut self, method: &str, key: &str, query: &BTreeMap<String, String>, body: Vec<u8>) -> (u16, Vec<u8>) {
        if self.fault == Fault::Everything
            || (self.fault == Fault::Volumes
                && method == "PUT"
                && (key.contains("volumes-") || key.starts_with("restic/")))
        {
            return (403, b"<Error><Code>AccessDenied</Code><Message>The bill is unpaid</Message></Error>".to_vec());
        }
        let mut response = Vec::new();
        match (method, query.contains_key("uploadId")) {
            ("GET", _) if query.contains_key("list-type") => {
                let row = |(key, bytes): (&String, &Vec<u8>)| {
                    format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", bytes.len())
                };
                response = format!(
                    "<ListBucketResult>{}</ListBucketResult>",
                    self.objects.iter().map(row).collect::<String>()
                )
                .into();
            }
            ("GET", _) if self.refuses_gets => return (403, b"<Error><Code>AccessDenied</Code></Error>".to_vec()),
            ("GET", _) => return self.objects.get(key).map_or((404, Vec::new()), |bytes| (200, bytes.clone())),
            ("POST", false) => {
                self.uploads.remove(key);
                response =
                    b"<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>".to_vec();
            }
            ("PUT", true) => {
                _ = self.uploads.entry(key.to_owned()).or_default().insert(query["partNumber"].parse().unwrap(), body)
            }
            ("PUT", false) => _ = self.objects.insert(key.to_owned(), body),
            ("POST", true) => {
                let parts = self.uploads.remove(key).unwrap_or_default();
                self.objects.insert(key.to_owned(), parts.into_values().flatten().collect());
            }
            ("DELETE", true) => _ = self.uploads.remove(key),
            ("DELETE", false) => _ = self.objects.remove(key),
            _ => return (400, Vec::new()),
        }
        (200, response)
    }
}
