//! The paths of the kubelet API that a node serves, and the permission that each needs.
//! <https://kubernetes.io/docs/reference/access-authn-authz/kubelet-authn-authz/#kubelet-authorization>

/// A path of the kubelet API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Health,
    Metrics,
    Cadvisor,
    Resource,
    Probes,
    HealthMetrics,
    Summary,
    Pods,
    Logs,
}

impl Endpoint {
    /// The endpoint of a request's path.
    pub fn of(path: &str) -> Option<Self> {
        Some(match path.strip_suffix('/').unwrap_or(path) {
            "/healthz" | "/healthz/ping" => Self::Health,
            "/metrics" => Self::Metrics,
            "/metrics/cadvisor" => Self::Cadvisor,
            "/metrics/resource" => Self::Resource,
            "/metrics/probes" => Self::Probes,
            "/metrics/slis" => Self::HealthMetrics,
            "/stats/summary" => Self::Summary,
            "/pods" => Self::Pods,
            path if path == "/logs" || path.starts_with("/logs/") => Self::Logs,
            _ => return None,
        })
    }

    /// The subresources of the Node, of which a client needs access to one.
    pub fn subresources(self) -> &'static [&'static str] {
        match self {
            Self::Health => &["healthz", "proxy"],
            Self::Pods => &["pods", "proxy"],
            Self::Logs => &["log"],
            Self::Summary => &["stats"],
            Self::Metrics | Self::Cadvisor | Self::Resource | Self::Probes | Self::HealthMetrics => &["metrics"],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_need_the_kubelets_subresources() {
        for (path, expected) in [
            ("/metrics/probes", "metrics"),
            ("/stats/summary", "stats"),
            ("/pods/", "pods proxy"),
            ("/healthz", "healthz proxy"),
            ("/logs/pods/", "log"),
            ("/metricsx", ""),
            ("/metrics/../pods", ""),
            ("/", ""),
        ] {
            assert_eq!(
                Endpoint::of(path).map(Endpoint::subresources).unwrap_or_default().join(" "),
                expected,
                "{path}"
            );
        }
    }
}
