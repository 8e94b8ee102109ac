//! A change of the password that instances connect to each other with.

use super::*;
use regent_core::postgres::password::needed_by;

#[test]
fn the_role_keeps_its_password_until_no_standby_needs_it() {
    let instances = begun().groups[&group()].instances.clone();
    let standbys = || instances.keys().filter(|name| **name != instance("a"));
    let cases: [([Option<bool>; 2], &[&str]); 4] = [
        ([Some(false), Some(true)], &["c"]),
        ([Some(false), Some(false)], &[]),
        ([None, Some(false)], &["b"]),
        ([Some(true), None], &["b", "c"]),
    ];
    for (told, expected) in cases {
        let needed = needed_by(standbys().zip(told));
        assert_eq!(needed.into_iter().map(InstanceName::as_str).collect::<Vec<_>>(), expected, "{told:?}");
    }
    assert!(needed_by([]).is_empty(), "a primary alone");
}
