//! `.env`, Procfile, `app.json` and a compose file, as Windows and common editors save them.

use compose_file::{Options, Snapshot};
use slug::{AppJson, Procfile};

use crate::demo::Demo;

/// The value on the second line of every file.
const VALUE: &str = "Köln";
const ENV: &str = "# mine\nA=Köln\n";
const PROCFILE: &str = "# mine\nweb: Köln\n";
const APP_JSON: &str = "{\n\"scripts\": {\"postdeploy\": \"Köln\"}}\n";
const COMPOSE: &str = "services:\n  web: {image: nginx, environment: {A: Köln}}\n";

type Save = fn(&str) -> Vec<u8>;

/// How an editor saves a text, and the line and cause of the refusal.
const FORMS: [(Save, Option<(usize, &str)>); 10] = [
    (|text| text.into(), None),
    (|text| text.replace('\n', "\r").into(), None),
    (|text| text.replace('\n', "\r\n").trim_end().into(), None),
    (|text| windows(text).into(), None),
    (|text| utf16(&windows(text)), None),
    (|text| windows(text).encode_utf16().flat_map(u16::to_be_bytes).collect(), None),
    // Windows-1252.
    (|text| text.chars().map(|letter| letter as u8).collect(), Some((2, "is not valid UTF-8"))),
    (utf16, Some((1, "UTF-16 without a byte order mark"))),
    (|text| utf32(&windows(text)), Some((1, "UTF-32"))),
    // Windows PowerShell's `>>` appends UTF-16.
    (|text| [text.into(), utf16("# more\r\n")].concat(), Some((3, "contains a NUL character"))),
];

fn windows(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn utf32(text: &str) -> Vec<u8> {
    text.chars().flat_map(|letter| u32::from(letter).to_le_bytes()).collect()
}

async fn read_env(demo: &Demo, bytes: &[u8], name: &str) -> Result<String, String> {
    std::fs::write(demo.user.home.path().join(".env"), bytes).unwrap();
    let output = demo.flynn("-a demo env set --file .env").await;
    if output.status != 0 {
        return Err(output.err);
    }
    Ok(demo.env("demo").await[name].clone())
}

fn read_procfile(bytes: &[u8]) -> Result<String, String> {
    let text = slug::decode(bytes).map_err(|error| error.to_string())?;
    Ok(Procfile::parse(&text).command("web").unwrap().to_owned())
}

fn read_app_json(bytes: &[u8]) -> Result<String, String> {
    let text = slug::decode(bytes).map_err(|error| error.to_string())?;
    Ok(AppJson::parse(&text).unwrap().postdeploy.unwrap())
}

fn read_compose(compose: Vec<u8>, env: Vec<u8>) -> Result<String, String> {
    let files = [("compose.yaml".into(), compose.into()), (".env".into(), env.into())].into();
    let source = Snapshot { files, ..Snapshot::default() };
    let project =
        compose_file::load(&source, &Options::default()).map_err(|errors| errors.to_string())?;
    Ok(project.services["web"].environment["A"].clone())
}

#[tokio::test]
async fn all_files_accept_and_refuse_the_same_encodings() {
    let demo = Demo::start().await;
    for (index, (save, refusal)) in FORMS.into_iter().enumerate() {
        let name = format!("A{index}");
        let results = [
            read_env(&demo, &save(&ENV.replace('A', &name)), &name).await,
            read_procfile(&save(PROCFILE)),
            read_app_json(&save(APP_JSON)),
            read_compose(save(COMPOSE), Vec::new()),
            read_compose(COMPOSE.replace(VALUE, "$A").into(), save(ENV)),
        ];

        for result in results {
            let Some((line, cause)) = refusal else {
                assert_eq!(result.as_deref(), Ok(VALUE), "form {index}");
                continue;
            };
            let error = result.unwrap_err();
            let has_line =
                error.contains(&format!("line {line} ")) || error.contains(&format!(":{line}: "));
            assert!(has_line && error.contains(cause), "form {index}: {error}");
            assert!(error.contains("save the file as UTF-8"), "form {index}: {error}");
        }
    }
}
