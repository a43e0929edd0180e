//! Some apps of the directory `examples`, compiled into the program so that a first deployment needs no repository.

use bytes::Bytes;

pub(super) struct Example {
    /// Its directory in `examples`.
    pub(super) name: &'static str,
    title: &'static str,
    files: &'static [(&'static str, &'static [u8])],
}

macro_rules! example {
    ($name:literal, $title:literal, $($file:literal),*) => {
        Example {
            name: $name,
            title: $title,
            files: &[$(($file, include_bytes!(concat!("../../../../../examples/", $name, "/", $file)))),*],
        }
    };
}

pub(super) const ALL: &[Example] = &[
    example!("static", "Static site", "index.html", "style.css"),
    example!("hello", "Node.js server", "Procfile", "package.json", "server.js"),
    example!(
        "python",
        "Python with Flask",
        ".python-version",
        "Procfile",
        "app.py",
        "requirements.txt"
    ),
    example!("go", "Go server", "go.mod", "go.sum", "main.go"),
];

/// The name and title of each.
pub(super) fn titles() -> Vec<(&'static str, &'static str)> {
    ALL.iter().map(|example| (example.name, example.title)).collect()
}

impl Example {
    pub(super) fn archive(&self) -> Bytes {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, content) in self.files {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(chrono::Utc::now().timestamp().unsigned_abs());
            archive
                .append_data(&mut header, name, *content)
                .expect("the name is short and relative");
        }
        archive.into_inner().expect("writing to memory succeeds").into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    #[test]
    fn archives_have_all_files_of_their_examples() {
        for example in super::ALL {
            let bytes = example.archive();
            let mut archive = tar::Archive::new(&*bytes);
            let name = |entry: tar::Entry<'_, _>| entry.path().unwrap().as_os_str().to_owned();
            let mut got: BTreeSet<_> =
                archive.entries().unwrap().map(|it| name(it.unwrap())).collect();
            got.insert("README.md".into());
            let directory =
                Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(example.name);
            let want =
                directory.read_dir().unwrap().map(|entry| entry.unwrap().file_name()).collect();
            assert_eq!(got, want, "{}", example.name);
        }
    }
}
