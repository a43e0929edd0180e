//! `doctor --layers`: every responding host reads the layers that it stores.

use host_api::{HostClient, LayerCheck, LayerDamage};
use kit_diagnostics::with_causes;
use kit_http::ClientError;

use super::finding::Finding;
use super::report::ClusterReport;

/// The findings of all hosts, which work at the same time.
pub(super) async fn check(report: &ClusterReport) -> Vec<Finding> {
    let hosts =
        report.hosts.iter().filter_map(|host| Some((host.ip, host.response.as_ref().ok()?)));
    let checks = hosts.map(async |(ip, response)| {
        let data_dir = response.machine.as_ref().map_or("DATA_DIR", |machine| &machine.data_dir);
        let url = format!("http://{ip}:{}", host_api::PORT);
        check_host(&url, &report.name_of(ip), data_dir).await
    });
    futures_util::future::join_all(checks).await.concat()
}

async fn check_host(url: &str, host: &str, data_dir: &str) -> Vec<Finding> {
    let unchecked = |what: &str, error: &ClientError| {
        Finding::warning("layers-unchecked", format!("cannot check {what}: {}", with_causes(error)))
            .on(host)
            .why("damaged files may go unnoticed")
            .next("flynn-host doctor --layers")
    };
    let listing = async {
        let client = HostClient::new(url)?;
        Ok::<_, ClientError>((client.layers().await?, client))
    };
    let (keys, client) = match listing.await {
        Ok(listed) => listed,
        Err(error) => return vec![unchecked("its layers", &error)],
    };
    let mut findings = Vec::new();
    for key in &keys {
        match client.check_layer(key).await {
            Ok(check) => findings.extend(finding(host, data_dir, key, &check)),
            Err(error) if error.is_not_found() => {}
            Err(error) => findings.push(unchecked(&format!("layer {key}"), &error)),
        }
    }
    if findings.is_empty() {
        let seen = format!("all {} stored layers are readable", keys.len());
        let note = Finding::note("layers-readable", seen).on(host);
        findings.push(note.why("wrong content that can be read is not detected"));
    }
    findings
}

fn finding(host: &str, data_dir: &str, key: &str, check: &LayerCheck) -> Option<Finding> {
    let apps = check.apps.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    let layer = match apps.as_str() {
        "" => format!("layer {key:.12}, which no job of this host uses,"),
        apps => format!("layer {key:.12} of {apps}"),
    };
    // The detail names a file of an app.
    let printable = |detail: &str| detail.replace(char::is_control, " ");
    let local = |seen: String, command: String| {
        Finding::critical("layer-copy-damaged", seen)
            .why("jobs on this host may read wrong data")
            .next_on(host, format!("{command} && reboot"))
    };
    let finding = match check.damage.as_ref()? {
        LayerDamage::Unreadable { detail } => {
            let seen = format!("{layer} has unreadable files: {}", printable(detail));
            if apps.is_empty() {
                Finding::note("layer-corrupt", seen)
                    .why("a rollback to its release would be corrupt")
            } else {
                Finding::critical("layer-corrupt", seen)
                    .why("it was created corrupt, and other files in it may have wrong content")
                    .next("git push flynn")
                    .or_if("for a container image", "flynn deploy --image IMAGE")
            }
        }
        LayerDamage::Digest => local(
            format!("{layer} no longer matches its digest"),
            format!("rm {data_dir}/layers/files/{key}.squashfs"),
        ),
        LayerDamage::Unpacked { detail } => local(
            format!("{layer} has a damaged unpacked copy: {}", printable(detail)),
            format!("mv {data_dir}/layers/dirs/{key} {data_dir}/layers/unpack-{key:.12}"),
        ),
    };
    Some(finding.on(host))
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    #[test]
    fn a_corrupt_layer_is_critical_while_an_app_uses_it() {
        let damage = Some(LayerDamage::Unreadable { detail: "file /app/\u{1b}[2J.js".to_owned() });
        let unused = LayerCheck { damage, ..LayerCheck::default() };
        let used = LayerCheck { apps: ["shop".to_owned()].into(), ..unused.clone() };
        let find = |check| finding("host1", "/data", &"a".repeat(64), check);
        assert_eq!(find(&unused).unwrap().severity, Severity::Note);
        let found = find(&used).unwrap();
        assert_eq!(found.severity, Severity::Critical);
        assert_eq!(
            found.seen,
            "layer aaaaaaaaaaaa of shop has unreadable files: file /app/ [2J.js"
        );
        assert_eq!(find(&LayerCheck::default()), None);
    }
}
