//! Verifiers of passwords.

use regent_proto::scram::{verifier, verifies};

/// The salt, the password and the iterations of the example in RFC 7677.
const KNOWN: &str = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$\
                     WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:\
                     wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";

#[test]
fn a_verifier_is_that_of_one_password() {
    assert!(verifies(KNOWN, "pencil"));
    let new = verifier("it's \\ ünusual");
    assert_ne!(new, verifier("it's \\ ünusual"), "the salt is random");
    for (stored, password, expected) in [
        (KNOWN, "Pencil", false),
        (KNOWN, "", false),
        (new.as_str(), "it's \\ ünusual", true),
        // The same text, composed in another way.
        (new.as_str(), "it's \\ u\u{308}nusual", true),
        ("md5a2e4b2e2a5e4b2e2a5e4b2e2a5e4b2e2", "pencil", false),
        ("SCRAM-SHA-256$4096:W22Za", "pencil", false),
        ("", "", false),
    ] {
        assert_eq!(verifies(stored, password), expected, "{stored} {password}");
    }
}
