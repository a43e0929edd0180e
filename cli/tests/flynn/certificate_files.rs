//! Uploads of certificate files that `openssl` has written.

use std::process::Command;

use crate::demo::Demo;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
/// What a public CA adds: the policy of domain validation, and where its intermediate is published.
const PUBLIC: &str = "-addext certificatePolicies=2.23.140.1.2.1 \
    -addext authorityInfoAccess=caIssuers;URI:http://ca.example/r1.der";

fn openssl(demo: &Demo, words: &str) {
    let mut command = Command::new("openssl");
    let output =
        command.args(words.split_whitespace()).current_dir(demo.user.home.path()).output().unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
}

/// Writes `NAME.pem` and `NAME.key`, signed by `issuer`.
fn issue(demo: &Demo, name: &str, issuer: &str, options: &str) {
    let files = format!("-CA {issuer}.pem -CAkey {issuer}.key -out {name}.pem -keyout {name}.key");
    openssl(demo, &format!("req -x509 {NEW_KEY} -subj /CN={name} {files} {options}"));
}

/// A route for `shop.test`, with the files of the CAs `root` and `R1` and of the certificates `public` and `private`.
async fn start() -> Demo {
    let demo = Demo::start().await;
    demo.succeeds("-a demo route add shop.test").await;
    openssl(&demo, &format!("req -x509 {NEW_KEY} -subj /CN=root -out root.pem -keyout root.key"));
    issue(&demo, "R1", "root", "");
    let name = "-addext subjectAltName=DNS:shop.test";
    issue(&demo, "public", "R1", &format!("{name} {PUBLIC}"));
    issue(&demo, "private", "R1", name);
    demo
}

fn read(demo: &Demo, file: &str) -> String {
    std::fs::read_to_string(demo.user.home.path().join(file)).unwrap()
}

#[tokio::test]
async fn a_public_certificate_needs_its_intermediate() {
    let demo = start().await;
    let write_chain = |files: &[&str]| {
        let chain = String::from_iter(files.iter().map(|file| read(&demo, file)));
        std::fs::write(demo.user.home.path().join("chain.pem"), chain.replace('\n', "\r\n"))
            .unwrap();
    };
    let update = "-a demo route update shop.test -c chain.pem -k public.key";
    let missing = r#"lacks the intermediate certificate "CN=R1", which your CA publishes at "http://ca.example/r1.der""#;
    for files in [&["public.pem"][..], &["root.pem", "public.pem"]] {
        write_chain(files);
        demo.fails(update, missing).await;
    }
    demo.fails("-a demo route add www.shop.test -c public.pem -k public.key", missing).await;

    write_chain(&["R1.pem", "public.pem"]);
    demo.succeeds(update).await;
    demo.succeeds("-a demo route update shop.test -c private.pem -k private.key").await;
    demo.succeeds("-a demo route update shop.test --remove-certificate").await;
    assert!(!demo.succeeds("-a demo route").await.out.contains("https:shop.test"));
}

#[tokio::test]
async fn the_hinted_command_converts_a_file_that_is_not_pem() {
    let demo = start().await;
    for words in [
        "pkcs12 -export -in public.pem -inkey public.key -certfile R1.pem -passout pass:secret -out site.pfx",
        "crl2pkcs7 -nocrl -certfile public.pem -certfile R1.pem -out text.p7b",
        "crl2pkcs7 -nocrl -certfile public.pem -certfile R1.pem -outform DER -out binary.p7b",
        "x509 -in private.pem -outform DER -out site.cer",
        "pkey -in private.key -outform DER -out key.der",
    ] {
        openssl(&demo, words);
    }
    let relabelled = read(&demo, "text.p7b").replace("PKCS7", "CERTIFICATE");
    std::fs::write(demo.user.home.path().join("windows.p7b"), relabelled).unwrap();

    let bundle = "a PKCS #7 (.p7b) bundle";
    let chain = "-c chain.pem -k public.key";
    for (given, format, converted) in [
        ("-c site.pfx", "a PKCS #12 (PFX) archive", "-c chain-and-key.pem -k chain-and-key.pem"),
        ("-c text.p7b -k public.key", bundle, chain),
        ("-c binary.p7b -k public.key", bundle, chain),
        ("-c windows.p7b -k public.key", bundle, chain),
        ("-c site.cer -k private.key", "a certificate in DER format", "-c cert.pem -k private.key"),
        ("-c private.pem -k key.der", "a private key in DER format", "-c private.pem -k key.pem"),
    ] {
        let refused = demo.flynn(&format!("-a demo route update shop.test {given}")).await;
        assert!(refused.status == 1 && refused.err.contains(format), "{given}: {refused:?}");
        let hint = refused.err.split_once("hint: convert it: openssl ").unwrap().1;
        let password = if hint.starts_with("pkcs12") { "-passin pass:secret" } else { "" };
        openssl(&demo, &format!("{hint} {password}"));
        demo.succeeds(&format!("-a demo route update shop.test {converted}")).await;
    }
}
