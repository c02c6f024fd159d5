//! Where a client rightly says something else than the newest kubectl.

use kubus_tests::story::Difference;

const OLD: &str = "kubectl-1.28";

const fn old(step: &'static str, pattern: &'static str, replacement: &'static str, why: &'static str) -> Difference {
    Difference { client: OLD, step, pattern, replacement, why }
}

const fn ours(step: &'static str, pattern: &'static str, replacement: &'static str, why: &'static str) -> Difference {
    Difference { client: "kubus", step, pattern, replacement, why }
}

/// In the stories about containers.
pub const OF_CONTAINERS: &[Difference] = &[
    old("delete", r" from \{namespace\} namespace", "", "it does not say from which namespace something is deleted"),
    old("nobody", r"(?m) out of: \w+$|Error from server \(BadRequest\)|error", "", "it names no other containers"),
    old(
        "cp",
        r"(?m)^(! )?tar: .*\n",
        "",
        "kubectl ends without waiting for what tar complains of, so it is seen by chance",
    ),
    ours("nobody", r"(?m) out of: \w+$| \(it has \w+\)$", "", "the other containers are named in other words"),
    ours(
        "cp web:/tmp/nowhere",
        r"(?m)^(! )?tar: .*\n|^! error: .*\n|^\(exit.*\n",
        "",
        "a copy that failed is a failure",
    ),
    ours("cp", r"(?m)^(! )?tar: .*\n", "", "what tar complains of is no output"),
];

/// In the others.
pub const OF_COMMANDS: &[Difference] = &[
    old("delete", r" from \{namespace\} namespace", "", "it does not say from which namespace something is deleted"),
    old("describe", r"#(success|failure)=|(success|failure)Threshold=", "$1$2=", "it abbreviates a probe's thresholds"),
    old(
        "describe statefulset",
        r"(?m)^ *(Service Name|Pod Management Policy|Persistent Volume Claim Retention Policy|WhenDeleted|WhenScaled):.*\n",
        "",
        "it does not show these fields yet",
    ),
    old("run", r"(?m)^ *creationTimestamp: null\n| \{\}$", "", "it writes a time that is not known yet"),
    old("create", r#"(?m)^ *"?creationTimestamp"?: null,?\n| \{\}$"#, "", "it writes a time that is not known yet"),
    old("autoscale", r"(?m)^! Flag --cpu-percent has been deprecated.*\n", "", "the flag is not deprecated yet"),
    old("describe", r"(?m)^ *(Node-Selectors|Tolerations):  <none>\n", "", "templates say nothing of nodes"),
    old("history", r"(?m)^ *(Node-Selectors|Tolerations):  <none>\n", "", "templates say nothing of nodes"),
    old("describe service", r"(?m)^Internal Traffic Policy:.*\n", "", "it does not know this field"),
    old(
        "describe service",
        r"(?m)^! Warning: v1 Endpoints is deprecated.*\n",
        "",
        "it looks for Endpoints, which are old",
    ),
    old("describe serviceaccount", r"(?m)^(Mountable secrets|Tokens):.*\n", "", "accounts had secrets"),
    old("describe serviceaccount", r" \(not found\)", "", "it looks whether secrets are there"),
    old("describe service open", r"(?m)^Endpoints:.*\n", "", "it looks for Endpoints, not for EndpointSlices"),
    old("describe ingress", r"\(.*\)", "", "it looks for Endpoints, not for EndpointSlices"),
    old("describe networkpolicy", r" Range: (\d+)-\d+", ": $1", "it does not know ranges of ports"),
    old("describe job", r"(?m)^(Suspend|Backoff Limit):.*\n", "", "it does not know these fields"),
    old("describe cronjob", r"(?m)^Time Zone:.*\n", "", "it does not know this field"),
    old("describe configmap", r"(?m)^Events:.*\n", "", "several objects are described with their events"),
    old("describe configmap", r"\n+", "\n", "it leaves fewer lines empty"),
    old("describe daemonset", r"(?m)^Namespace:.*\n", "", "it does not say in which namespace"),
    old("describe pod web", r" \(http\)", "", "ports have no names"),
    old("describe pod web", r"ConfigMapOptional:  <nil>|Optional:  false", "", "nothing was not false yet"),
    old("explain", r"(?m)^ENUM:\n( {4}.*\n)*|^ *enum: .*\n", "", "it leaves out what values there are"),
    old("explain", r"\n+", "\n", "it leaves fewer lines empty"),
    old("scale deployment nobody", "!.*", "", "it said less of what is not there"),
    old("label configmap settings none-", "not labeled", "labeled", "it does not say that nothing changed"),
    old("logs nobody", "!.*", "", "it said less of what is not there"),
    ours("describe configmap", r"(?m)^Events:.*\n", "", "several objects are described with their events"),
    ours("history", r"(?m)^ *Annotations:  .*\n", "", "causes stand in the table of revisions"),
    ours("describe pod web", r"NODE:  (\{node\} )?", "NODE:  ", "it looks up this field too"),
    ours("history", r"(?m)^\s+", " ", "its columns are aligned"),
    ours("autoscale", r"(?m)^! Flag --cpu-percent has been deprecated.*\n", "", "the flag is as good as any"),
    ours("whoami", "(kubernetes-)?admin", "admin", "on the bus the admin has another name"),
    ours("dry-run", r#"(?m),?\n *"?namespace"?: .*$"#, "", "its namespace is given as a flag, which is written down"),
    ours(
        "create",
        r"error: failed to create \w+: |Error from server \(\w+\): |The Conf|Conf",
        "",
        "refusals read the same from all commands",
    ),
    ours("create deployment", r"(?m)^!.*\n", "", "it names all that is missing, and how it is used"),
    ours("scale deployment nobody", r"(?m)^!.*\n", "", "it names all that is missing, and how it is used"),
    ours("create quota", "(?i)invalid argument syntax \"?pods\"?", "", "it quotes what is wrong"),
    ours("", r"(?mi)^! did you mean .*\n", "", "it suggests the right word"),
    ours("kubectl get", r"(?m)^! Use .kubectl explain.*\n", "", "it says less of other commands"),
    ours(
        "kubectl get pods -",
        "Error from server \\(BadRequest\\)|error|: Unable to find .* field selector \"[^\"]*\"",
        "",
        "it does not repeat what was asked",
    ),
    ours("logs nobody", "error: error|Error| in namespace .*", "", "it does not repeat what was asked"),
    ours("a: b: c", r" line \d+:| \(column \d+\)", "", "it says where"),
    ours("echo '{}'", r"(?m)^!.*\n", "", "it decodes before it validates"),
];
