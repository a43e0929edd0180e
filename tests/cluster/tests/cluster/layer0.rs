//! Follows docs/operating/layer0.md on three hosts and an added one.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Node, binaries, on_peered_hosts, until};
use kit_oci::{Descriptor, Digest, Manifest, OCI_CONFIG, OCI_LAYER};
use serde_json::json;

const PAGE: &str = include_str!("../../../../docs/operating/layer0.md");
const RUN: &str = "flynn-host run --detach --restart --service web";

#[test]
fn layer_0_runs_services_without_the_platform() {
    on_peered_hosts("zero", 4, async |_network, mut nodes| {
        nodes[0].import("core").await?;
        let page = Page::new(&nodes)?;
        start_cluster(&page, &nodes).await?;
        let job = run_service(&page, &nodes).await?;
        survive_power_cut(&page, &mut nodes).await?;
        // The job has another ID since the power cut.
        stop_job(&page, &nodes[0], &job).await?;
        page.run(&nodes[0], "flynn-host image remove nginx:1.27")?;
        ensure!(page.run(&nodes[0], "flynn-host image remove nginx:1.27").is_err());
        let job = run_on_second_host(&page, &nodes[0])?;
        page.until_serving(&nodes[0]).await?;
        update(&page, &nodes[0]).await.context("update")?;
        add_platform(&page, &nodes).await.context("adding the platform")?;
        stop_job(&page, &nodes[0], &job).await?;
        Ok(())
    });
}

async fn start_cluster(page: &Page, nodes: &[Node]) -> anyhow::Result<()> {
    let (first, added) = (&nodes[0], &nodes[3]);
    let bootstrap = "flynn-host bootstrap --layer0 --peer-ips 192.0.2.11,192.0.2.12,192.0.2.13";
    page.run(first, bootstrap)?;

    // The added host was not in the bootstrap's list, and the second one does not have its record.
    page.until_output(first, "flynn-host list", |list| list.contains("zero4")).await?;
    let findings = || -> anyhow::Result<String> {
        Ok(String::from_utf8(first.operator(&["doctor"])?.output()?.stdout)?)
    };
    let names_remedy = async || findings().is_ok_and(|it| it.contains("bootstrap --layer0"));
    until("doctor names the remedy", names_remedy)
        .await
        .with_context(|| format!("{:?}", findings()))?;
    let output = page.run(&nodes[1], "flynn-host bootstrap --layer0")?;
    ensure!(output.contains(&added.host.ip.to_string()), "{output}");
    let roles = |list: &str| (list.matches("peer").count(), list.matches("proxy").count());
    page.until_output(added, "flynn-host list", |list| roles(list) == (3, 1)).await?;
    page.until_healthy(first).await
}

/// Returns the ID of the job on the second host.
async fn run_service(page: &Page, nodes: &[Node]) -> anyhow::Result<String> {
    let job = run_on_second_host(page, &nodes[0])?;
    // Only the first host reaches the registry.
    page.run(&nodes[2], &format!("{RUN} --image nginx:1.27"))?;
    page.until_serving(&nodes[3]).await?;
    page.run_with(&nodes[0], "flynn-host log JOB", &[("JOB", &job)])?;
    page.run(&nodes[0], "flynn-host image pull nginx:1.27")?;

    let dial = "flynn-host run --image docker-archive:tools.tar dial web.discoverd:80";
    page.until_output(&nodes[0], dial, |output| output.trim() == "web.discoverd:80 open").await?;

    let mut server = nodes[0].operator(&["run", "--image", &page.image])?;
    let failed = server.stdin(std::fs::File::open("/")?).output()?;
    let is_reported =
        String::from_utf8_lossy(&failed.stderr).contains("cannot read standard input");
    ensure!(is_reported && !failed.status.success(), "{failed:?}");

    let absent = ["run", "-d", "--restart", "--workdir", "/bin/test-apps", "--image", &page.image];
    let failed = nodes[0].operator(&absent)?.output()?;
    ensure!(String::from_utf8_lossy(&failed.stderr).contains("did not start"), "{failed:?}");
    Ok(job)
}

fn run_on_second_host(page: &Page, node: &Node) -> anyhow::Result<String> {
    let job = page.run(node, &format!("{RUN} --host host2 --image nginx:1.27"))?;
    ensure!(job.starts_with("zero2-"), "{job}");
    Ok(job.trim().to_owned())
}

/// Stops one of the service's two jobs.
async fn stop_job(page: &Page, node: &Node, job: &str) -> anyhow::Result<()> {
    page.run_with(node, "flynn-host stop JOB", &[("JOB", job)])?;
    page.until_output(node, "flynn-host ps", |jobs| jobs.matches("/nginx:").count() == 1).await?;
    let has_one_instance = async || page.instances(node).len() == 1;
    until("one instance is left", has_one_instance).await.with_context(|| page.state(node))
}

async fn survive_power_cut(page: &Page, nodes: &mut [Node]) -> anyhow::Result<()> {
    let before = page.instances(&nodes[0]);
    nodes.iter_mut().try_for_each(Node::turn_off)?;
    for node in nodes.iter_mut() {
        node.start_daemon().await?;
    }
    let restarted = async || {
        let now = page.instances(&nodes[0]);
        now.keys().filter(|job| !before.contains_key(*job)).count() == 2
    };
    until("both jobs are restarted", restarted).await.with_context(|| page.state(&nodes[1]))?;
    page.until_serving(&nodes[3]).await?;
    page.until_healthy(&nodes[0]).await
}

async fn update(page: &Page, first: &Node) -> anyhow::Result<()> {
    let jobs = || -> anyhow::Result<Vec<String>> {
        let listed = page.run(first, "flynn-host ps")?;
        Ok(listed.lines().skip(1).filter_map(|it| Some(it.split_once(' ')?.0.to_owned())).collect())
    };
    let before = jobs()?;
    let layer = first.host.dir.join("next-version");
    std::fs::create_dir_all(layer.join("usr/bin"))?;
    std::fs::write(layer.join("usr/bin/flynn-core"), "broken")?;
    first.import_with("core", &[&layer])?;
    let failed = page.run(first, "flynn-host update").unwrap_err().to_string();
    ensure!(failed.contains("discoverd on host zero1 was rolled back"), "{failed}");
    page.until_healthy(first).await?;

    std::fs::remove_dir_all(layer.join("usr"))?;
    std::fs::write(layer.join("version"), "2")?;
    first.import_with("core", &[&layer])?;
    let output = page.run(first, "flynn-host update")?;
    ensure!(output.contains("discoverd updated") && output.contains("flannel updated"), "{output}");
    let after = jobs()?;
    let kept = after.iter().filter(|job| before.contains(job)).count();
    ensure!((after.len(), kept) == (10, 2), "only the service's jobs stay: {before:?} {after:?}");
    let output = page.run(first, "flynn-host update")?;
    ensure!(output.contains("all components are up to date"), "{output}");
    page.until_serving(first).await?;
    page.until_healthy(first).await
}

/// On a host without the record of the first bootstrap.
async fn add_platform(page: &Page, nodes: &[Node]) -> anyhow::Result<()> {
    let (node, before) = (&nodes[2], page.run(&nodes[0], "flynn-host ps")?);
    nodes[0].import_platform()?;
    let output = page.run(node, "CLUSTER_DOMAIN=example.com flynn-host bootstrap")?;
    ensure!(output.contains("flynn cluster add"), "{output}");
    page.until_serving(node).await?;
    let jobs = page.run(node, "flynn-host ps")?;
    for row in before.lines().filter(|row| row.contains("/nginx:")) {
        ensure!(row.split(' ').next().is_some_and(|id| jobs.contains(id)), "{row}\n{jobs}");
    }
    for app in [" discoverd ", " flannel ", " router "] {
        ensure!(jobs.matches(app).count() == nodes.len(), "{jobs}");
    }
    let refused = page.run(&nodes[0], "flynn-host bootstrap --layer0").unwrap_err().to_string();
    ensure!(refused.contains("these hosts run the platform"), "{refused}");
    until("doctor finds no problem", async || page.run(node, "flynn-host doctor").is_ok()).await
}

/// Runs the page's commands with this test's addresses and images.
struct Page {
    image: String,
    replacements: Vec<(&'static str, String)>,
}

impl Page {
    /// Serves an image from a registry on this thread's loopback address, and writes it to an archive.
    fn new(nodes: &[Node]) -> anyhow::Result<Self> {
        let layer = tar(&[("bin/test-apps", &std::fs::read(binaries()?.join("test-apps"))?)])?;
        let config = json!({
            "architecture": "amd64", "os": "linux",
            "rootfs": {"type": "layers", "diff_ids": [Digest::sha256(&layer)]},
            "config": {"Entrypoint": ["/bin/test-apps"], "Cmd": ["hello"], "ExposedPorts": {"80/tcp": {}}},
        });
        let config = config.to_string().into_bytes();
        let archive = nodes[0].host.dir.join("tools.tar");
        let saved = br#"[{"Config": "config", "Layers": ["layer"]}]"#;
        let files = [("manifest.json", &saved[..]), ("config", &config), ("layer", &layer)];
        std::fs::write(&archive, tar(&files)?)?;
        let image = format!("{}/nginx:1.27", serve_registry(config, layer)?);
        let ips: Vec<_> = nodes[..3].iter().map(|node| node.host.ip.to_string()).collect();
        let replacements = vec![
            ("192.0.2.11,192.0.2.12,192.0.2.13", ips.join(",")),
            ("host2", nodes[1].host.id.clone()),
            ("nginx:1.27", image.clone()),
            ("docker-archive:tools.tar", format!("docker-archive:{}", archive.display())),
            ("CLUSTER_DOMAIN=example.com", format!("CLUSTER_DOMAIN={DOMAIN}")),
        ];
        Ok(Self { image, replacements })
    }

    fn run(&self, node: &Node, line: &str) -> anyhow::Result<String> {
        self.run_with(node, line, &[])
    }

    /// Returns the standard output of a line of the page, which must succeed.
    fn run_with(&self, node: &Node, line: &str, more: &[(&str, &str)]) -> anyhow::Result<String> {
        assert!(PAGE.contains(&format!("\n    {line}\n")), "the page does not have {line:?}");
        let all = self.replacements.iter().map(|(from, to)| (*from, to.as_str()));
        let all: BTreeMap<_, _> = all.chain(more.iter().copied()).collect();
        let mut command = node.host.command("env");
        for word in line.split(' ') {
            command.arg(all.get(word).copied().unwrap_or(word));
            if ["bootstrap", "update", "image"].contains(&word) {
                command.arg("--data-dir").arg(node.data_dir());
            }
            // The kernel may have no WireGuard.
            command.args((word == "bootstrap").then_some("--no-encryption"));
        }
        command.env("PATH", format!("{}:{}", binaries()?.display(), std::env::var("PATH")?));
        command.env("FLYNN_HOST_CONFIG", node.host.config_path());
        let done = command.env_remove("DISCOVERD").env_remove("FLYNN_HOST_URL").output()?;
        let [output, errors] = [&done.stdout, &done.stderr].map(|it| String::from_utf8_lossy(it));
        ensure!(done.status.success(), "{line}: {output}{errors}\n{}", node.log());
        Ok(output.into_owned())
    }

    /// The service's addresses, by job.
    fn instances(&self, node: &Node) -> BTreeMap<String, String> {
        let table = self.run(node, "sdutil services web").unwrap_or_default();
        let rows = table.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>());
        rows.map(|row| (row[2].to_owned(), row[1].to_owned())).collect()
    }

    async fn until_serving(&self, node: &Node) -> anyhow::Result<()> {
        let serves = |addr: &&String| node.get(&format!("http://{addr}/")).is_ok();
        let both = async || self.instances(node).values().filter(serves).count() == 2;
        until("both jobs respond", both).await.with_context(|| self.state(node))
    }

    async fn until_healthy(&self, node: &Node) -> anyhow::Result<()> {
        let is_healthy = |summary: &str| summary.contains("4 hosts with layer 0 only");
        self.until_output(node, "flynn-host doctor", is_healthy).await
    }

    /// Repeats a line until it succeeds with the expected output.
    async fn until_output(
        &self,
        node: &Node,
        line: &str,
        is_expected: impl Fn(&str) -> bool,
    ) -> anyhow::Result<()> {
        let mut last = Ok(String::new());
        let what = format!("`{line}` prints the expected output");
        let printed = until(&what, async || {
            last = self.run(node, line);
            last.as_deref().is_ok_and(&is_expected)
        });
        let printed = printed.await;
        printed.with_context(|| format!("{last:?}\n{}", self.state(node)))
    }

    /// The instances, the jobs and the host's log, for failures.
    fn state(&self, node: &Node) -> String {
        let jobs = self.run(node, "flynn-host ps").unwrap_or_else(|error| error.to_string());
        format!("{:?}\n{jobs}\n{}", self.instances(node), node.log())
    }
}

fn tar(files: &[(&str, &[u8])]) -> anyhow::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        tar.append_data(&mut header, name, *content)?;
    }
    Ok(tar.into_inner()?)
}

/// Serves one image until the test program exits, and returns the address.
fn serve_registry(config: Vec<u8>, layer: Vec<u8>) -> anyhow::Result<std::net::SocketAddr> {
    let layers = vec![Descriptor::from_bytes(OCI_LAYER, &layer)];
    let manifest = Manifest::new(Descriptor::from_bytes(OCI_CONFIG, &config), layers);
    let files = [
        ("/manifests/1.27".to_owned(), serde_json::to_vec(&manifest)?),
        (Digest::sha256(&config).to_string(), config),
        (Digest::sha256(&layer).to_string(), layer),
    ];
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let addr = listener.local_addr()?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let Some((_, body)) = files.iter().find(|(name, _)| head.contains(name)) else {
                continue;
            };
            let length = body.len();
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
            drop(stream.write_all(&[head.as_bytes(), body].concat()));
        }
    });
    Ok(addr)
}
