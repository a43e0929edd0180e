//! Some apps of the directory `examples`, compiled into the program so that a first deployment needs no repository.

use bytes::Bytes;

#[derive(Debug)]
pub struct Example {
    /// Its directory in `examples`.
    pub name: &'static str,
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

pub const ALL: &[Example] = &[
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
    pub fn archive(&self) -> Bytes {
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
