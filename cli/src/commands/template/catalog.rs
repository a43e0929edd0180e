//! Reads templates from the cluster, or from a catalog in Dokploy's layout on a server or on disk.

use std::path::PathBuf;

use compose_client::Directory;
use compose_template::{COMPOSE_FILE, MAX_BYTES, TEMPLATE_FILE};
use controller_api::{CatalogEntry, ComposeFile, Template};
use kit_http::{Client, Request};
use serde::de::DeserializeOwned;

use crate::connection::{Controller, public_trust};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::image::is_loopback;
use crate::similar;

const META_FILE: &str = CatalogEntry::FILE;
/// A catalog on disk may omit it.
const BLUEPRINTS: &str = CatalogEntry::DIRECTORY;

pub(super) enum Catalog {
    BuiltIn(Controller),
    Server { http: Client, url: String },
    Directory(PathBuf),
}

impl Catalog {
    pub(super) fn open(place: Option<&str>, context: &Context<'_>) -> Result<Self> {
        let Some(place) = place else { return context.controller().map(Self::BuiltIn) };
        let Some((scheme, rest)) = place.split_once("://") else {
            let path = context.environment.directory.join(place);
            let has_blueprints = path.join(BLUEPRINTS).is_dir();
            return Ok(Self::Directory(if has_blueprints { path.join(BLUEPRINTS) } else { path }));
        };
        let url = place.trim_end_matches('/').to_owned();
        let builder = Client::builder(&url).proxy(kit_http::Proxy::from_env()).max_body(MAX_BYTES);
        let builder = match scheme {
            "https" => builder.tls(public_trust()?),
            "http" if is_loopback(rest.split('/').next().unwrap_or_default()) => builder,
            _ => {
                return Err(Error::msg("invalid catalog: expected an https:// URL or a directory"));
            }
        };
        Ok(Self::Server { http: builder.build()?, url })
    }

    /// All templates without their files, sorted by name.
    pub(super) async fn list(&self) -> Result<Vec<Template>> {
        let mut templates = match self {
            Self::BuiltIn(controller) => controller.templates().await?,
            Self::Server { http, url } => {
                let list = download(http, &format!("{url}/{META_FILE}")).await?;
                let list = list.ok_or_else(|| Error::msg(format!("{url} has no {META_FILE}")))?;
                parse::<Vec<CatalogEntry>>(&list, META_FILE)?
                    .into_iter()
                    .map(Template::from)
                    .collect()
            }
            Self::Directory(path) => {
                let unreadable = || Error::io(format!("could not read {}", path.display()));
                let mut templates = Vec::new();
                for entry in std::fs::read_dir(path).map_err(unreadable())? {
                    let entry = entry.map_err(unreadable())?;
                    if entry.path().join(TEMPLATE_FILE).is_file() {
                        templates.push(self.describe(&entry.file_name().to_string_lossy()).await?);
                    }
                }
                templates
            }
        };
        templates.iter_mut().for_each(|template| template.files.clear());
        templates.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(templates)
    }

    /// A template with its two files.
    pub(super) async fn get(&self, name: &str) -> Result<Template> {
        let missing = || Error::msg(format!("the catalog has no template {name:?}"));
        let listing = "`flynn template list` shows them; --catalog selects another catalog";
        if let Self::BuiltIn(controller) = self {
            let templates = controller.templates().await?;
            let nearest = similar::nearest(name, templates.iter().map(|it| it.name.as_str()));
            let hint = nearest.map_or(listing.to_owned(), |it| format!("did you mean {it}?"));
            let found = templates.into_iter().find(|template| template.name == name);
            return found.ok_or_else(|| missing().hint(hint));
        }
        if !CatalogEntry::is_valid_name(name) {
            return Err(missing().hint(listing));
        }
        let template =
            self.read(name, TEMPLATE_FILE).await?.ok_or_else(|| missing().hint(listing))?;
        let compose = self.read(name, COMPOSE_FILE).await?;
        let compose = compose
            .ok_or_else(|| Error::msg(format!("the template {name} has no {COMPOSE_FILE}")))?;
        let files = [(TEMPLATE_FILE, template), (COMPOSE_FILE, compose)];
        let files = files.map(|(name, data)| (name.to_owned(), ComposeFile::new(data))).into();
        Ok(Template { files, ..self.describe(name).await? })
    }

    /// The template's own description, which only catalogs on disk reliably have.
    async fn describe(&self, name: &str) -> Result<Template> {
        let mut meta = CatalogEntry::default();
        if let Self::Directory(_) = self
            && let Some(bytes) = self.read(name, META_FILE).await?
        {
            meta = parse(&bytes, &format!("{name}/{META_FILE}"))?;
        }
        Ok(CatalogEntry { id: name.to_owned(), ..meta }.into())
    }

    async fn read(&self, name: &str, file: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Self::BuiltIn(_) => Ok(None),
            Self::Server { http, url } => {
                download(http, &format!("{url}/{BLUEPRINTS}/{name}/{file}")).await
            }
            Self::Directory(path) => {
                Ok(Directory::confined(path)?.read(&format!("{name}/{file}"))?)
            }
        }
    }
}

async fn download(http: &Client, url: &str) -> Result<Option<Vec<u8>>> {
    match async { http.send(Request::get(url)).await?.bytes().await }.await {
        Ok(bytes) => Ok(Some(bytes.into())),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(Error::about("could not read the catalog")(error)),
    }
}

fn parse<T: DeserializeOwned>(bytes: &[u8], file: &str) -> Result<T> {
    serde_json::from_slice(bytes).map_err(Error::about(format!("invalid {file} in the catalog")))
}
