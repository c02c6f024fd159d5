//! Builds one kustomization on top of those that it references, and finishes the build.

use super::configuration::{Configuration, DEFAULT};
use super::directory::Directory;
use super::file::Kustomization;
use super::origin::{self, Origin};
use super::remote::Repository;
use super::resource::{Resource, check_unique};
use super::schema::BUILT_IN_VERSION;
use super::transform::{self, plugins};
use super::vars::{self, Var};
use super::{KustomizeError, digest, generate, order, references};
use std::cell::Cell;

/// The deepest nesting of kustomizations.
const DEPTH_LIMIT: usize = 64;
/// The most kustomizations in one build. A base counts each time that it is used.
const LAYER_LIMIT: usize = 10_000;
/// An object with this annotation is only input for the build.
const LOCAL_CONFIG: &str = "config.kubernetes.io/local-config";

/// What a kustomization passes to its overlay.
#[derive(Default)]
struct Accumulated {
    resources: Vec<Resource>,
    configuration: Configuration,
    vars: Vec<Var>,
}

/// A kustomization that is being built.
struct Layer<'a> {
    directory: Directory<'a>,
    file: Kustomization,
    file_name: &'static str,
    /// The origin of its directory, if the top kustomization has `buildMetadata`.
    origin: Option<Origin>,
    overlay: Option<&'a Layer<'a>>,
    /// The number of layers of the build so far.
    count: &'a Cell<usize>,
}

/// Builds the kustomization in a directory.
pub(super) fn build(directory: Directory<'_>) -> Result<Vec<Resource>, KustomizeError> {
    let (file, file_name) = directory.kustomization()?;
    let origin = (!file.build_metadata.is_empty()).then(Origin::default);
    let top = Layer { directory, file, file_name, origin, overlay: None, count: &Cell::new(1) };
    let Accumulated { mut resources, configuration, vars } = top.accumulate(Accumulated::default())?;
    let (directory, warnings) = (&top.directory, top.directory.warnings());
    let during = |doing| move |reason| directory.error(doing, reason);
    digest::add_to_names(&mut resources).map_err(during("hashing names"))?;
    references::update(&mut resources, &configuration.name_reference).map_err(during("updating name references"))?;
    vars::resolve(&vars, &mut resources, &configuration.var_reference, warnings).map_err(during("resolving vars"))?;
    resources
        .iter()
        .try_for_each(|resource| resource.check_metadata(warnings))
        .map_err(during("checking the output"))?;
    resources.retain(|resource| resource.annotation(LOCAL_CONFIG).is_none_or(|value| value == "false"));
    check_unique(&resources)?;
    order::sort(&mut resources, top.file.sort_options.as_ref()).map_err(during("sorting"))?;
    origin::finish(&mut resources, &top.file.build_metadata, warnings).map_err(during("adding buildMetadata"))?;
    Ok(resources)
}

impl Layer<'_> {
    /// Adds this kustomization's objects to `all`, and transforms them all. Only a component gets any to start with.
    fn accumulate(&self, mut all: Accumulated) -> Result<Accumulated, KustomizeError> {
        self.choose_schema()?;
        self.add_resources(&self.file.resources, &mut all)?;
        self.configure(&mut all.configuration)?;
        self.generate(&mut all.resources)?;
        for name in &self.file.components {
            let component = self.base(name, true)?;
            let changed = component.accumulate(std::mem::take(&mut all))?;
            self.absorb(changed, &mut all)?;
            check_unique(&all.resources)?;
        }
        self.transform(&mut all)?;
        self.validate(&all.resources)?;
        vars::bind(&self.file.vars, &mut all.resources)
            .map_err(|reason| self.directory.error("binding vars", reason))?;
        all.vars.extend(self.file.vars.iter().cloned());
        Ok(all)
    }

    /// Opens a base or a component.
    fn base(&self, name: &str, is_component: bool) -> Result<Layer<'_>, KustomizeError> {
        let directory = self.directory.open(name)?;
        let overlays = || std::iter::successors(Some(self), |layer| layer.overlay);
        if overlays().any(|layer| layer.directory.path == directory.path) {
            return Err(KustomizeError::Cycle(directory.shown()));
        }
        let error = |reason: String| Err(directory.error("accumulating resources", reason));
        self.count.set(self.count.get() + 1);
        if overlays().count() >= DEPTH_LIMIT || self.count.get() > LAYER_LIMIT {
            return error(format!("a build can have {LAYER_LIMIT} kustomizations, nested {DEPTH_LIMIT} deep"));
        }
        let (file, file_name) = directory.kustomization()?;
        match (is_component, file.is_component()) {
            (true, false) => return error("expected kind 'Component'; list it under `resources`".to_owned()),
            (false, true) => return error("it is a Component; list it under `components`".to_owned()),
            _ => {}
        }
        let origin = self.origin.as_ref().map(|origin| origin.join(name));
        Ok(Layer { directory, file, file_name, origin, overlay: Some(self), count: self.count })
    }

    fn choose_schema(&self) -> Result<(), KustomizeError> {
        let (directory, doing) = (&self.directory, "reading the OpenAPI schema");
        match (&self.file.openapi.path, self.file.openapi.version.as_str()) {
            (None, "" | BUILT_IN_VERSION) => {}
            (None, _) => return Err(directory.error(doing, format!("the only built-in version is {BUILT_IN_VERSION}"))),
            (Some(path), "") => directory.schema().set_custom(directory.document(doing, path)?),
            (Some(_), _) => return Err(directory.error(doing, "cannot use both a version and a path".to_owned())),
        }
        Ok(())
    }

    /// Adds files, URLs and bases.
    fn add_resources(&self, entries: &[String], all: &mut Accumulated) -> Result<(), KustomizeError> {
        for name in entries {
            let base = match self.directory.manifest("accumulating resources", name) {
                Ok(mut resources) => {
                    if let Some(origin) = self.origin.as_ref().map(|origin| origin.join(name)) {
                        resources.iter_mut().for_each(|resource| origin.assign_to(resource));
                    }
                    all.resources.append(&mut resources);
                    continue;
                }
                // An HTTP URL can name a file or a repository.
                Err(as_file) if Repository::from_url(name).is_some() => match self.base(name, false) {
                    Err(KustomizeError::File { doing, file, reason }) if super::remote::is_http(name) => {
                        return Err(KustomizeError::File {
                            doing,
                            file,
                            reason: format!("{reason}\nas a file: {as_file}"),
                        });
                    }
                    base => base?,
                },
                Err(_) if self.directory.has_directory(name) => self.base(name, false)?,
                Err(error) => return Err(error),
            };
            self.absorb(base.accumulate(Accumulated::default())?, all)?;
        }
        check_unique(&all.resources)
    }

    fn absorb(&self, mut other: Accumulated, all: &mut Accumulated) -> Result<(), KustomizeError> {
        all.resources.append(&mut other.resources);
        all.vars.append(&mut other.vars);
        all.configuration
            .merge(other.configuration)
            .map_err(|reason| self.directory.error("merging configurations", reason))
    }

    /// Adds the default field specs, `configurations` and `crds`. The grouping is kustomize's: it affects the result.
    fn configure(&self, configuration: &mut Configuration) -> Result<(), KustomizeError> {
        let doing = "merging configurations";
        let read = |names: &[String], read: fn(&serde_json::Value) -> super::Outcome<Configuration>| {
            names.iter().try_fold(Configuration::default(), |mut all, name| {
                let merged = read(&self.directory.document(doing, name)?).and_then(|more| all.merge(more));
                merged.map(|()| all).map_err(|reason| KustomizeError::File { doing, file: name.clone(), reason })
            })
        };
        let (custom, crds) =
            (read(&self.file.configurations, Configuration::read)?, read(&self.file.crds, Configuration::read_crds)?);
        let mut own = DEFAULT.clone();
        let merged = own.merge(custom).and_then(|()| configuration.merge(own)).and_then(|()| configuration.merge(crds));
        merged.map_err(|reason| self.directory.error(doing, reason))
    }

    /// The origin of a generator or transformer that a field of the kustomization stands for.
    fn origin_of_field(&self, plugin_kind: &str) -> Option<Origin> {
        self.origin.as_ref().map(|origin| origin.join(self.file_name).plugin(plugin_kind, "", ""))
    }

    /// The plugin configurations that `entries` contain or name, each with the origin of what it does.
    fn plugins(&self, entries: &[String]) -> Result<Vec<(Resource, Option<Origin>)>, KustomizeError> {
        let (mut all, mut names) = (Accumulated::default(), Vec::new());
        for entry in entries {
            match self.directory.objects(entry) {
                Ok(inline) => all.resources.extend(inline),
                Err(reason) if entry.contains('\n') => return Err(self.directory.error("loading plugins", reason)),
                Err(_) => names.push(entry.clone()),
            }
        }
        self.add_resources(&names, &mut all)?;
        let own = self.origin.as_ref().map(|origin| origin.join(self.file_name));
        let with_origin = |plugin: Resource| {
            let origin = plugin.origin.as_ref().or(own.as_ref());
            let origin = origin.map(|origin| origin.plugin(plugin.kind(), plugin.name(), plugin.namespace()));
            (plugin, origin)
        };
        Ok(all.resources.into_iter().map(with_origin).collect())
    }

    fn generate(&self, resources: &mut Vec<Resource>) -> Result<(), KustomizeError> {
        let (file, mut all) = (&self.file, Vec::new());
        for (kind, generators) in [("ConfigMap", &file.config_map_generator), ("Secret", &file.secret_generator)] {
            for generator in generators {
                let generated = generate::run(kind, generator, &file.generator_options, &self.directory)?;
                all.push((generated, self.origin_of_field(&format!("{kind}Generator"))));
            }
        }
        for (plugin, origin) in self.plugins(&file.generators)? {
            all.push((plugins::generate(&plugin, &self.directory)?, origin));
        }
        all.into_iter().try_for_each(|(mut generated, origin)| {
            if let Some(origin) = origin {
                origin.assign_to(&mut generated.resource);
            }
            generated.add_to(resources)
        })
    }

    fn transform(&self, all: &mut Accumulated) -> Result<(), KustomizeError> {
        let of_fields = transform::of_fields(&self.file, &all.configuration, &self.directory)?.into_iter();
        let mut steps: Vec<_> =
            of_fields.map(|(kind, step)| (kind.to_owned(), step, self.origin_of_field(kind))).collect();
        for (plugin, origin) in self.plugins(&self.file.transformers)? {
            steps.push((plugin.kind().to_owned(), plugins::transformer(&plugin, &self.directory)?, origin));
        }
        for (kind, transformer, origin) in steps {
            transformer
                .run(&mut all.resources)
                .map_err(|reason| self.directory.error("transforming", format!("{kind}: {reason}")))?;
            if let Some(origin) = origin {
                all.resources.iter_mut().for_each(|resource| origin.add_transformation_to(resource));
            }
        }
        Ok(())
    }

    /// A validator is a transformer that must succeed and change nothing.
    fn validate(&self, resources: &[Resource]) -> Result<(), KustomizeError> {
        for (plugin, _) in self.plugins(&self.file.validators)? {
            let error = |reason: String| self.directory.error("validating", format!("{}: {reason}", plugin.name()));
            let mut after = resources.to_vec();
            plugins::transformer(&plugin, &self.directory)?.run(&mut after).map_err(error)?;
            if !resources.iter().map(|it| it.object.to_json()).eq(after.iter().map(|it| it.object.to_json())) {
                return Err(error("a validator must not change objects".to_owned()));
            }
        }
        Ok(())
    }
}
