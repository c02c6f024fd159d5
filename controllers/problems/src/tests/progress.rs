//! What readers are told about a checker that is stuck, dead or not yet running.

use crate::progress::Progress;
use jiff::Timestamp;
use kubus_api::problems::checker::{LeaseTimes, Report, judge};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).expect("a time")
}

#[test]
fn problems_are_unknown_since_the_last_sign_of_work() {
    let mut progress = Progress::default();
    progress.set_leading(true, at(10));
    progress.record(Ok(at(20)));
    for (case, report, renewed, expected) in [
        ("sole replica that stores few renewals", Some(Report::Current), 40, None),
        ("stuck checker", Some(progress.report(at(100))), 99, Some(20)),
        ("dead replica", None, 40, Some(40)),
        ("failover, or release 0.4.0", None, 95, None),
        ("leader without caches", Some(Report::Standby(at(0))), 99, Some(10)),
        ("crash loop", Some(Report::Standby(at(99))), 40, Some(40)),
    ] {
        let unknown = judge(report, LeaseTimes { acquired: at(10), renewed: at(renewed) }, at(100));
        assert_eq!(unknown.map(|unknown| unknown.since), expected.map(at), "{case}");
    }
}
