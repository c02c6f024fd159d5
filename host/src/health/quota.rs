//! The store quota in `kubus status`, from the leader's metrics.

use crate::progress::print_line;
use kubus_client::Bus;
use kubus_proto::server_status::Member;

/// Prints the usage of the quota, and returns the problem if it is near. A release without a quota has neither.
pub async fn status(bus: &Bus, members: &[Member]) -> Option<String> {
    let leader = members.iter().find(|member| member.is_leader)?;
    let metrics = kubus_client::metrics::of(bus, &format!("apiserver-{}", leader.id)).await.ok()??;
    let (usage, problem) = describe(&metrics)?;
    print_line!("\nStore quota: {usage}");
    problem
}

fn describe(metrics: &str) -> Option<(String, Option<String>)> {
    let samples = metrics.lines().filter_map(|line| line.strip_prefix("kubus_store_")?.rsplit_once(' '));
    let samples = samples.filter_map(|(name, value)| Some((name, value.parse::<u64>().ok()?)));
    let value = |wanted: &str| samples.clone().find_map(|(name, value)| (name == wanted).then_some(value));
    let mib = |bytes: u64| format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20));
    let usage = format!("{} of {} used", mib(value("quota_used_bytes")?), mib(value("quota_bytes")?));
    let resources = samples.clone().filter_map(|(name, bytes)| Some((bytes, name.split("resource=\"").nth(1)?)));
    let problem = resources.max().filter(|_| value("quota_warning") == Some(1)).map(|(bytes, resource)| {
        format!(
            "the store quota is nearly or fully used ({usage}, {} by {}); delete objects, or on a control plane \
             run: kubus up --store-quota SIZE",
            mib(bytes),
            resource.trim_end_matches("\"}")
        )
    });
    Some((usage, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_near_quota_is_a_problem_that_names_the_largest_resource() {
        let metrics = "kubus_store_quota_bytes 10485760\nkubus_store_quota_used_bytes 9437184\n\
            kubus_store_resource_bytes{group=\"\",resource=\"secrets\"} 8388608\n\
            kubus_store_resource_bytes{group=\"apps\",resource=\"deployments\"} 1048576\n";
        assert_eq!(describe(metrics), Some(("9.0 MiB of 10.0 MiB used".to_owned(), None)));
        let (_, problem) = describe(&format!("{metrics}kubus_store_quota_warning 1\n")).expect("a quota");
        assert!(problem.expect("a problem").contains("8.0 MiB by secrets); delete objects"));
        assert_eq!(describe("kubus_store_size_bytes 1\n"), None);
    }
}
