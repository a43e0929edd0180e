//! Drains and alert channels that cannot deliver. A broken channel cannot report itself.

use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, FailingReceiver, ReceiverKind};

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    report.platform.failing_receivers.iter().map(finding).collect()
}

fn finding(receiver: &FailingReceiver) -> Finding {
    let FailingReceiver { kind, id, app, url, error } = receiver;
    let owner = app.as_ref().map_or("the cluster".to_owned(), |app| format!("app {app}"));
    // The error may quote the receiver.
    let problem =
        format!("of {owner} to {url} is failing: {}", error.replace(char::is_control, " "));
    let flynn = |command: &str| match app {
        Some(app) => format!("flynn -a {app} {command}"),
        None => format!("flynn {command} --all-apps"),
    };
    let unused = "it is no longer needed";
    match kind {
        ReceiverKind::Drain => Finding::warning("drain-failing", format!("the drain {problem}"))
            .why("lines that leave the hosts' log files before they are sent are lost")
            .next(flynn("drain"))
            .or_if(unused, flynn(&format!("drain remove {id}"))),
        ReceiverKind::AlertChannel => {
            Finding::warning("alert-channel-failing", format!("the alert channel {problem}"))
                .why("its alerts reach nobody")
                .next(flynn(&format!("alert test {id}")))
                .or_if(unused, flynn(&format!("alert remove {id}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_name_the_owner_and_the_error() {
        let line = |kind, app: Option<&str>| {
            let [id, url, error] = ["1", "https://h", "no\nway"].map(str::to_owned);
            let found =
                finding(&FailingReceiver { kind, id, app: app.map(str::to_owned), url, error });
            format!("{}: {} | {}", found.code, found.seen, found.next[0].command)
        };
        assert_eq!(
            line(ReceiverKind::Drain, Some("shop")),
            "drain-failing: the drain of app shop to https://h is failing: no way | flynn -a shop drain"
        );
        assert_eq!(
            line(ReceiverKind::AlertChannel, None),
            "alert-channel-failing: the alert channel of the cluster to https://h is failing: no way | \
             flynn alert test 1 --all-apps"
        );
    }
}
