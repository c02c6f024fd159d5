//! Describes a breakage together with its healthy twin. In any text, `<<a|b>>` is `a` in the broken namespace and `b`
//! in the healthy one, and `$NS` is the namespace.

/// What `kubus why` must say about one object.
#[derive(Clone)]
pub struct Check {
    pub subject: String,
    /// The cause as `kind/name Reason`. A `*` stands for the generated part of a name.
    pub cause: String,
    /// Text that the report must contain.
    pub mentions: String,
    /// Whether the report's next command repairs the object as it stands.
    pub is_repaired_by_next: bool,
}

#[derive(Clone, Default)]
pub struct Case {
    pub name: &'static str,
    pub namespace_labels: String,
    /// Applied before the others, as are all cases' namespaces.
    pub first: Vec<String>,
    pub objects: Vec<String>,
    /// Commands to run in order, once the objects exist.
    pub commands: Vec<String>,
    pub checks: Vec<Check>,
}

/// A pod spec with one container, which serves HTTP on port 80 unless `container` has a command.
pub fn spec(container: &str, pod: &str) -> String {
    let image = if container.contains("image:") { "" } else { "image: 'nginx:1.14.2'" };
    let container = fields(&["name: c", image, container]);
    format!("{{{}}}", fields(&["terminationGracePeriodSeconds: 1", &format!("containers: [{{{container}}}]"), pod]))
}

fn fields(all: &[&str]) -> String {
    all.iter().copied().filter(|field| !field.is_empty()).collect::<Vec<_>>().join(", ")
}

/// `head` is `apiVersion kind name`, and `rest` the fields after the metadata.
pub fn object(head: &str, metadata: &str, rest: &str) -> String {
    let [api_version, kind, name] = head.split(' ').collect::<Vec<_>>()[..] else { panic!("{head}") };
    let metadata = format!("metadata: {{{}}}", fields(&[&format!("name: '{name}', namespace: $NS"), metadata]));
    format!("{{{}}}", fields(&[&format!("apiVersion: {api_version}, kind: {kind}"), &metadata, rest]))
}

impl Case {
    pub fn new(name: &'static str) -> Self {
        Self { name, ..Self::default() }
    }

    pub fn first(mut self, head: &str, rest: &str) -> Self {
        self.first.push(object(head, "", rest));
        self
    }

    pub fn object(self, head: &str, rest: &str) -> Self {
        self.object_with(head, "", rest)
    }

    pub fn object_with(mut self, head: &str, metadata: &str, rest: &str) -> Self {
        self.objects.push(object(head, metadata, rest));
        self
    }

    pub fn pod(self, container: &str, pod: &str) -> Self {
        self.object_with("v1 Pod p", "labels: {app: p}", &format!("spec: {}", spec(container, pod)))
    }

    /// A workload whose pods have the label `app` with its name.
    pub fn workload(self, kind: &str, name: &str, own: &str, pod_spec: &str) -> Self {
        let template = format!(
            "selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, \
             spec: {pod_spec}}}"
        );
        self.object(&format!("apps/v1 {kind} {name}"), &format!("spec: {{{}}}", fields(&[own, &template])))
    }

    pub fn deployment(self, container: &str, pod: &str) -> Self {
        self.workload("Deployment", "web", "", &spec(container, pod))
    }

    pub fn service(self, name: &str, app: &str, target_port: &str) -> Self {
        let spec = format!("spec: {{selector: {{app: {app}}}, ports: [{{port: 80, targetPort: {target_port}}}]}}");
        self.object(&format!("v1 Service {name}"), &spec)
    }

    /// An Ingress for `host` under the namespace's own domain.
    pub fn ingress(self, name: &str, host: &str, (service, port): (&str, &str), metadata: &str, own: &str) -> Self {
        let path = format!(
            "{{path: /, pathType: Prefix, backend: {{service: {{name: {service}, port: {{number: {port}}}}}}}}}"
        );
        let rules = format!("rules: [{{host: {host}.$NS.test, http: {{paths: [{path}]}}}}]");
        self.object_with(
            &format!("networking.k8s.io/v1 Ingress {name}"),
            metadata,
            &format!("spec: {{{}}}", fields(&[&rules, own])),
        )
    }

    pub fn claim(self, name: &str, own: &str) -> Self {
        let spec = fields(&["accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}", own]);
        self.object(&format!("v1 PersistentVolumeClaim {name}"), &format!("spec: {{{spec}}}"))
    }

    pub fn then(mut self, command: &str) -> Self {
        self.commands.push(command.to_owned());
        self
    }

    pub fn expect(mut self, subject: &str, cause: &str, mentions: &str) -> Self {
        let (subject, cause, mentions) = (subject.to_owned(), cause.to_owned(), mentions.to_owned());
        self.checks.push(Check { subject, cause, mentions, is_repaired_by_next: false });
        self
    }

    pub fn repaired_by_next(mut self) -> Self {
        self.checks.last_mut().expect("a check").is_repaired_by_next = true;
        self
    }
}

/// One of the two namespaces of a case.
pub struct Twin<'a> {
    pub case: &'a Case,
    pub is_broken: bool,
}

impl Twin<'_> {
    pub fn namespace(&self) -> String {
        format!("{}-{}", self.case.name, if self.is_broken { "bad" } else { "ok" })
    }

    pub fn fill(&self, text: &str) -> String {
        let mut parts = text.split("<<");
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (choices, rest) = part.split_once(">>").expect("a closed choice");
            let (broken, healthy) = choices.split_once('|').expect("two choices");
            filled += if self.is_broken { broken } else { healthy };
            filled += rest;
        }
        filled.replace("$NS", &self.namespace())
    }
}
