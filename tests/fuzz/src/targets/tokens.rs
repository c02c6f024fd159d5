//! Bearer tokens. Any modification must invalidate a token.

use crate::{Form, PLAIN, Target};
use kubus_apiserver::authenticate::jws::SigningKey;
use serde_json::json;
use std::sync::LazyLock;

static KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::generate().expect("a key"));
static TOKEN: LazyLock<String> = LazyLock::new(|| {
    let claims = json!({"sub": "system:serviceaccount:default:a", "exp": 4_102_444_800_u64, "aud": ["kubus"]});
    KEY.sign(&claims).expect("a signature")
});

pub static TOKENS: Target = Target {
    name: "tokens",
    form: Form::Bytes,
    parsers: &[("apiserver/src/authenticate/jws.rs", "verify")],
    words: &[
        ".",
        "=",
        "eyJhbGciOiJub25lIn0",
        "eyJhbGciOiJFUzI1NiJ9",
        "e30",
        "eyJhbGciOiJFUzI1NiIsImNyaXQiOlsiYjY0Il19",
    ],
    memory_multiple: 200,
    run: |input| {
        let text = String::from_utf8_lossy(input);
        assert!(KEY.verify(&text).is_err(), "accepted the unsigned token {text:?}");
        // Treat the input as edits of a valid token: two bytes of position and one of value each.
        let mut changed = TOKEN.clone().into_bytes();
        for change in input.as_chunks::<3>().0 {
            let place = usize::from(u16::from_be_bytes([change[0], change[1]])) % changed.len();
            changed[place] = change[2] & 0x7f;
        }
        let changed = String::from_utf8(changed).expect("ASCII");
        assert_eq!(KEY.verify(&changed).is_ok(), changed == *TOKEN, "{changed:?}");
    },
    ..PLAIN
};
