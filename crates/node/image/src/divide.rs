//! Divides a Debian tree into layers by the groups of packages that need each file. Together, the layers equal the tree.
//!
//! A package that two groups depend on is in a layer of its own, which an image gets with either group. So no file is stored twice.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::recipe::Bootstrap;

const TAR_BLOCK_SIZE: u64 = 512;
const DPKG_STATUS: &str = "/var/lib/dpkg/status";
const DPKG_LISTS: &str = "/var/lib/dpkg/info";

/// The groups that need a layer. The base has none, because every image needs it.
pub(crate) type Groups = BTreeSet<String>;

/// A tar file whose entries are assigned to layers.
pub(crate) struct Division {
    tar: File,
    /// The bytes of each layer's entries in the tar, by their start.
    layers: BTreeMap<Groups, BTreeMap<u64, u64>>,
}

struct Entry {
    path: PathBuf,
    /// Includes the headers.
    bytes: Range<u64>,
    hard_link_target: Option<PathBuf>,
}

/// The contents of a tree.
#[derive(Default)]
struct Index {
    entries: Vec<Entry>,
    status: String,
    /// The packages that list each path. A directory often has several.
    owners: HashMap<PathBuf, Vec<String>>,
}

impl Division {
    pub(crate) fn of(tar: &Path, recipe: &Bootstrap) -> io::Result<Self> {
        let tar = File::open(tar)?;
        let index = Index::read(&tar)?;
        let packages = groups_by_package(&index.status, recipe);
        let bytes: HashMap<_, _> = index.entries.iter().map(|entry| (entry.path.as_path(), &entry.bytes)).collect();

        let mut layers = BTreeMap::<Groups, BTreeMap<u64, u64>>::new();
        for entry in &index.entries {
            // A hard link can only be in the layer of its target.
            let groups = index.groups_of(entry.hard_link_target.as_ref().unwrap_or(&entry.path), &packages);
            // An upper layer decides the owner and the mode of a directory, so it gets the real ones.
            let with_parents = entry.path.ancestors().filter_map(|path| bytes.get(path));
            layers.entry(groups).or_default().extend(with_parents.map(|bytes| (bytes.start, bytes.end)));
        }
        Ok(Self { tar, layers })
    }

    /// Returns the groups of each layer, the base first.
    pub(crate) fn layers(&self) -> Vec<Groups> {
        self.layers.keys().cloned().collect()
    }

    pub(crate) fn write_tar(&self, groups: &Groups, out: &mut impl Write) -> io::Result<()> {
        let mut tar = &self.tar;
        for (start, end) in self.layers.get(groups).into_iter().flatten() {
            tar.seek(SeekFrom::Start(*start))?;
            io::copy(&mut tar.take(end - start), out)?;
        }
        io::copy(&mut io::repeat(0).take(2 * TAR_BLOCK_SIZE), out).map(drop)
    }
}

impl Index {
    fn read(tar: &File) -> io::Result<Self> {
        let absolute = |path: &Path| Path::new("/").join(path).components().collect::<PathBuf>();
        let mut index = Self::default();
        let mut start = 0;

        for entry in tar::Archive::new(tar).entries_with_seek()? {
            let mut entry = entry?;
            let path = absolute(&entry.path()?);
            let end = (entry.raw_file_position() + entry.size()).next_multiple_of(TAR_BLOCK_SIZE);
            let is_hard_link = entry.header().entry_type().is_hard_link();
            let hard_link_target = entry.link_name()?.filter(|_| is_hard_link).map(|target| absolute(&target));

            if path == Path::new(DPKG_STATUS) {
                entry.read_to_string(&mut index.status)?;
            } else if let Some(package) = listed_package(&path) {
                for file in io::read_to_string(entry)?.lines() {
                    index.owners.entry(file.into()).or_default().push(package.to_owned());
                }
            }

            index.entries.push(Entry { path, bytes: start..end, hard_link_target });
            start = end;
        }
        Ok(index)
    }

    /// A file that an installation script has made belongs with its nearest directory that a package lists.
    fn groups_of(&self, path: &Path, packages: &BTreeMap<String, Groups>) -> Groups {
        let owners = path.ancestors().find_map(|path| self.owners.get(path)).into_iter().flatten();
        let Some(all) = owners.map(|owner| packages.get(owner)).collect::<Option<Vec<_>>>() else {
            return Groups::new();
        };

        // The path goes to a layer that is present whenever one of its owners is, and else to the base.
        let widest = all.iter().find(|candidate| all.iter().all(|other| other.is_subset(candidate)));
        widest.map(|groups| (*groups).clone()).unwrap_or_default()
    }
}

/// Returns the package whose list of files is at this path, such as `libc6` for `libc6:amd64.list`.
fn listed_package(path: &Path) -> Option<&str> {
    let name = path.strip_prefix(DPKG_LISTS).ok()?.to_str()?.strip_suffix(".list")?;
    name.split(':').next()
}

/// Returns the groups that need each package. The packages of the base are left out.
fn groups_by_package(status: &str, recipe: &Bootstrap) -> BTreeMap<String, Groups> {
    let installed = Installed::parse(status);
    let required = installed.required.iter().copied().chain(["apt"]);
    let base = installed.closure(required.chain(recipe.packages.iter().map(String::as_str)));

    let mut packages = BTreeMap::<String, Groups>::new();
    for (group, names) in &recipe.groups {
        for package in installed.closure(names.iter().map(String::as_str)).difference(&base) {
            packages.entry((*package).to_owned()).or_default().insert(group.clone());
        }
    }
    packages
}

/// The installed packages, from dpkg's status file.
#[derive(Default)]
struct Installed<'a> {
    /// The relations of each package as they are written, such as `mawk | gawk (>= 4)`.
    dependencies: HashMap<&'a str, Vec<&'a str>>,
    /// A package for each virtual name.
    providers: HashMap<&'a str, &'a str>,
    /// The packages that others use without saying so.
    required: Vec<&'a str>,
}

impl<'a> Installed<'a> {
    fn parse(status: &'a str) -> Self {
        let mut installed = Self::default();
        let mut package = "";
        for (field, value) in status.lines().filter_map(|line| line.split_once(": ")) {
            match (field, value) {
                ("Package", _) => {
                    package = value;
                    installed.dependencies.entry(package).or_default();
                }
                ("Essential", "yes") | ("Priority", "required") => installed.required.push(package),
                ("Depends" | "Pre-Depends", _) => {
                    installed.dependencies.entry(package).or_default().extend(value.split(','));
                }
                ("Provides", _) => {
                    for name in value.split(',').map(package_name) {
                        installed.providers.entry(name).or_insert(package);
                    }
                }
                _ => {}
            }
        }
        installed
    }

    /// Returns these packages with all that they depend on.
    fn closure(&self, relations: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::new();
        let mut pending: Vec<_> = relations.collect();
        while let Some(relation) = pending.pop() {
            // Like apt, this prefers the first alternative.
            let package = relation.split('|').map(package_name).find_map(|name| self.resolve(name));
            if let Some(package) = package.filter(|package| found.insert(*package)) {
                pending.extend(&self.dependencies[package]);
            }
        }
        found
    }

    fn resolve(&self, name: &'a str) -> Option<&'a str> {
        if self.dependencies.contains_key(name) { Some(name) } else { self.providers.get(name).copied() }
    }
}

/// Strips the architecture and the version from a relation such as ` python3:any (>= 3.9)`.
fn package_name(relation: &str) -> &str {
    relation.trim_start().split([' ', ':', '(']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUS: &str = "Package: libc6\nPriority: required\n\n\
        Package: php\nDepends: libc6 (>= 2), absent | fonts:any\n\n\
        Package: java\nPre-Depends: dejavu\nDescription: text\n Depends: php\n\n\
        Package: dejavu\nProvides: fonts (= 1)\n";
    const FILES: [(&str, &str); 10] = [
        ("usr/", ""),
        ("usr/dejavu.ttf", ""),
        ("usr/java/", ""),
        ("usr/java/generated", ""),
        ("usr/php", ""),
        ("var/lib/dpkg/info/dejavu.list", "/usr\n/usr/dejavu.ttf\n"),
        ("var/lib/dpkg/info/java.list", "/usr\n/usr/java\n"),
        ("var/lib/dpkg/info/libc6:amd64.list", "/usr\n"),
        ("var/lib/dpkg/info/php.list", "/usr\n/usr/php\n"),
        ("var/lib/dpkg/status", STATUS),
    ];

    #[test]
    fn each_file_is_in_the_one_layer_of_the_groups_that_need_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut tar = tar::Builder::new(file.as_file());
        for (path, content) in FILES {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
        tar.finish().unwrap();
        let recipe = toml::from_str("variant = 'minbase'\ngroups = { java = ['java'], php = ['php'] }").unwrap();

        let division = Division::of(file.path(), &recipe).unwrap();

        let describe = |groups: Groups| {
            let mut bytes = Vec::new();
            division.write_tar(&groups, &mut bytes).unwrap();
            let mut layer = tar::Archive::new(&*bytes);
            let paths = layer.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
            format!("{groups:?}: {}", paths.filter(|path| path.starts_with("usr")).collect::<Vec<_>>().join(" "))
        };
        let expected = [
            "{}: usr/",
            r#"{"java"}: usr/ usr/java/ usr/java/generated"#,
            r#"{"java", "php"}: usr/ usr/dejavu.ttf"#,
            r#"{"php"}: usr/ usr/php"#,
        ];
        assert_eq!(division.layers().into_iter().map(describe).collect::<Vec<_>>(), expected);
    }
}
