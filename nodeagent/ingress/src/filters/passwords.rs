//! The users of an htpasswd file, and its hash formats.
//! <https://httpd.apache.org/docs/2.4/misc/password_encryptions.html>

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use sha_crypt::{PasswordVerifier, ShaCrypt};
use std::collections::HashMap;
use std::sync::OnceLock;
use subtle::ConstantTimeEq;

/// The highest costs that are accepted. Each takes about a second, which all clients would have to wait for.
const BCRYPT_COST_LIMIT: u32 = 14;
const SHA_ROUNDS_LIMIT: u32 = 1_000_000;
/// The longest password, as for `htpasswd`. The cost of SHA-crypt grows with the square of the length.
const PASSWORD_LIMIT_BYTES: usize = 256;
const MD5_ROUNDS: usize = 1_000;
const MD5_SALT_BYTES: usize = 8;
const CRYPT_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

#[derive(Clone, Copy)]
enum Format {
    Bcrypt,
    ShaCrypt,
    Md5Crypt(&'static str),
    Sha1,
    Plain,
}

impl Format {
    fn of(hash: &str) -> Option<Self> {
        let is_at_most = |number: &str, limit: u32| number.parse().is_ok_and(|number: u32| number <= limit);
        match hash.splitn(4, '$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2y", cost, _] => is_at_most(cost, BCRYPT_COST_LIMIT).then_some(Self::Bcrypt),
            ["", "5" | "6", first, _] => {
                let rounds = first.strip_prefix("rounds=");
                rounds.is_none_or(|rounds| is_at_most(rounds, SHA_ROUNDS_LIMIT)).then_some(Self::ShaCrypt)
            }
            ["", "apr1", _, _] => Some(Self::Md5Crypt("$apr1$")),
            ["", "1", _, _] => Some(Self::Md5Crypt("$1$")),
            _ if hash.starts_with("{SHA}") => Some(Self::Sha1),
            _ => hash.starts_with("{PLAIN}").then_some(Self::Plain),
        }
    }
}

struct User {
    hash: String,
    format: Format,
    /// A fast hash of the password, once it has been verified.
    verified: OnceLock<Vec<u8>>,
}

impl User {
    fn fast_hash(&self, password: &[u8]) -> Vec<u8> {
        digest(&SHA256, &[self.hash.as_bytes(), password].concat()).as_ref().to_vec()
    }

    fn has_password(&self, password: &[u8]) -> bool {
        let computed = match self.format {
            Format::Bcrypt => return bcrypt::verify(password, &self.hash).unwrap_or(false),
            Format::ShaCrypt => return ShaCrypt::default().verify_password(password, self.hash.as_str()).is_ok(),
            Format::Md5Crypt(magic) => {
                let salt = self.hash.split('$').nth(2).unwrap_or_default().as_bytes();
                md5_crypt(magic.as_bytes(), &salt[..salt.len().min(MD5_SALT_BYTES)], password)
            }
            Format::Sha1 => format!("{{SHA}}{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password))).into(),
            Format::Plain => [b"{PLAIN}", password].concat(),
        };
        computed.ct_eq(self.hash.as_bytes()).into()
    }
}

/// Password hashes by user name.
#[derive(Default)]
pub struct Users {
    users: HashMap<Vec<u8>, User>,
    /// The users whose hash has an unsupported format or cost. They cannot log in.
    pub unsupported: Vec<String>,
}

impl std::fmt::Debug for Users {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} users", self.users.len())
    }
}

impl Users {
    pub fn new<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut all = Self::default();
        for (name, hash) in entries {
            let Some(format) = Format::of(hash) else {
                all.unsupported.push(name.to_owned());
                continue;
            };
            all.users.entry(name.into()).or_insert(User { hash: hash.to_owned(), format, verified: OnceLock::new() });
        }
        all
    }

    pub fn of_file(text: &str) -> Self {
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        Self::new(lines.filter_map(|line| line.split(':').next().zip(line.split(':').nth(1))))
    }

    /// Whether these credentials have been verified before. Fast.
    pub fn remembers(&self, name: &[u8], password: &[u8]) -> bool {
        let user = self.users.get(name);
        user.is_some_and(|user| user.verified.get().is_some_and(|hash| hash.ct_eq(&user.fast_hash(password)).into()))
    }

    /// Checks a password against its hash. Slow.
    pub fn accepts(&self, name: &[u8], password: &[u8]) -> bool {
        let user =
            self.users.get(name).filter(|user| password.len() <= PASSWORD_LIMIT_BYTES && user.has_password(password));
        user.map(|user| user.verified.get_or_init(|| user.fast_hash(password))).is_some()
    }
}

/// The user name and password in an `Authorization` header.
pub fn credentials(header: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = header.split_at_checked("basic ".len())?;
    let decoded = STANDARD.decode(encoded.trim_ascii()).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((decoded[..colon].to_vec(), decoded[colon + 1..].to_vec()))
}

/// The default format of `htpasswd`. No maintained crate has it.
fn md5_crypt(magic: &[u8], salt: &[u8], password: &[u8]) -> Vec<u8> {
    let md5 = |parts: &[&[u8]]| -> [u8; 16] { Md5::digest(parts.concat()).into() };
    let mut tail: Vec<u8> = md5(&[password, salt, password]).into_iter().cycle().take(password.len()).collect();
    let mut bits = password.len();
    while bits > 0 {
        tail.push(if bits & 1 == 1 { 0 } else { password[0] });
        bits >>= 1;
    }
    let mut hash = md5(&[password, magic, salt, &tail]);
    for round in 0..MD5_ROUNDS {
        let (first, last) = if round & 1 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        let unless = |divisor: usize, part| if round.is_multiple_of(divisor) { &b""[..] } else { part };
        hash = md5(&[first, unless(3, salt), unless(7, password), last]);
    }
    let mut text = [magic, salt, b"$"].concat();
    for group in [&[0, 6, 12][..], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]] {
        let value = group.iter().fold(0_usize, |value, at: &usize| (value << 8) | usize::from(hash[*at]));
        text.extend((0..=group.len()).map(|digit| CRYPT_DIGITS[(value >> (6 * digit)) & 63]));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by `htpasswd` and `openssl passwd`, all for the same password.
    const FILE: &str = "\
apr1:$apr1$4gmyVQqW$xD.uupkpcsMumNuV7OuGb/
bcrypt:$2y$04$IC90hKDmzCp3rtOwKlHzGe/1oBhfAxQJYncvPL/uu2JlUybWbDlj6
sha1:{SHA}9GhyoftjpdqzBywCDABhFP4MvCM=
sha256:$5$rounds=1000$af1lSbyXzJEUqo/v$F2itQ0r8sURmUC65/42xVPeG7BoqjbbXq.Jg3dK2zN9
sha512:$6$be3MlEwNWrNj7cKV$N03FQCw4kppZhbpdw2RH87sswvzxdZ6EccRMtmeBzKdeff0gv/ZyRMoxFVqXNHgJjjytOGex8YfU94DPWHOc70
md5:$1$QUt06Acy$KG25uCGDSnmk4oLqNlI91.
des:wk7dzKz4z3uko
";

    #[test]
    fn the_formats_of_htpasswd_are_verified() {
        let (users, password) = (Users::of_file(FILE), b"correct horse: battery");
        for name in ["apr1", "bcrypt", "sha1", "sha256", "sha512", "md5"].map(str::as_bytes) {
            assert!(!users.accepts(name, b"correct horse") && !users.accepts(name, b""));
            assert!(!users.remembers(name, password));
            assert!(users.accepts(name, password), "{}", String::from_utf8_lossy(name));
            assert!(users.remembers(name, password) && !users.remembers(name, b"correct horse"));
        }
        assert_eq!(users.unsupported, ["des"]);
        assert!(!users.accepts(b"des", password) && !users.accepts(b"nobody", password));
    }
}
