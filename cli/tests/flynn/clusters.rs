//! `flynn cluster`, git remotes and the credential helper.

use crate::answers::demo;
use crate::invocation::TestUser;

fn git(user: &TestUser, args: &[&str]) -> String {
    let output = std::process::Command::new("git")
        .args(args)
        .current_dir(user.home.path())
        .env("HOME", user.home.path())
        .output()
        .expect("git is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test]
async fn g47_g48_clusters_are_added_and_removed() {
    let user = TestUser::new();
    let added = "2| Cluster \"foo\" added and set as default.";
    TestUser::check(&user.flynn("cluster add --no-git -p AAAA foo foo.test k").await, 0, &[added]);
    let taken = "2| Cluster \"foo\" already exists in ~/.flynnrc";
    TestUser::check(&user.flynn("cluster add --no-git foo x.test k").await, 1, &[taken]);
    let added = "2| Cluster \"bar\" added and set as default.";
    TestUser::check(
        &user.flynn("cluster add --no-git -d bar https://controller.bar.test k2").await,
        0,
        &[added],
    );
    let conflict = "2| The cluster name and/or URLs conflict with multiple existing clusters.";
    TestUser::check(&user.flynn("cluster add -f --no-git foo bar.test k").await, 1, &[conflict]);
    let rows = [
        "1| NAME  CONTROLLER URL               GIT URL  IMAGE URL",
        "1| foo   https://controller.foo.test  (none)   https://images.foo.test",
        "1| bar   https://controller.bar.test  (none)   https://images.bar.test  (default)",
    ];
    TestUser::check(&user.flynn("cluster").await, 0, &rows);
    assert_eq!(
        user.read_rc(),
        "default = \"bar\"\n\n[[cluster]]\n  Name = \"foo\"\n  Key = \"k\"\n  TLSPin = \"AAAA\"\n  \
         ControllerURL = \"https://controller.foo.test\"\n  GitURL = \"\"\n  ImageURL = \"https://images.foo.test\"\n\n\
         [[cluster]]\n  Name = \"bar\"\n  Key = \"k2\"\n  ControllerURL = \"https://controller.bar.test\"\n  \
         GitURL = \"\"\n  ImageURL = \"https://images.bar.test\"\n\n"
    );
    let missing = "2| Cluster \"zz\" does not exist and cannot be set as default.";
    TestUser::check(&user.flynn("cluster default zz").await, 1, &[missing]);
    let rows = ["1| NAME  URL", "1| bar   https://controller.bar.test  (default)"];
    TestUser::check(&user.flynn("cluster default").await, 0, &rows);
    let removed = "2| Cluster \"bar\" removed and \"foo\" is now the default cluster.";
    TestUser::check(&user.flynn("cluster remove bar").await, 0, &[removed]);
    let unknown = "2| warning: cluster \"bar\" is not configured";
    TestUser::check(&user.flynn("cluster remove bar").await, 0, &[unknown]);
    TestUser::check(&user.flynn("cluster remove foo").await, 0, &["2| Cluster \"foo\" removed."]);
    assert_eq!(user.read_rc(), "");
}

#[tokio::test]
async fn g50_git_gets_the_key_only_for_its_cluster() {
    let user = TestUser::with(&demo().await);
    let ask = |host: &str| format!("protocol=https\nhost={host}\npath=x\n\n");
    let answer =
        ["1| protocol=https", "1| username=user", "1| host=git.gold.test", "1| password=kk"];
    TestUser::check(
        &user.flynn_answering("git-credentials get", &ask("git.gold.test")).await,
        0,
        &answer,
    );
    TestUser::check(
        &user.flynn_answering("git-credentials get", &ask("elsewhere.test")).await,
        0,
        &[],
    );
    TestUser::check(
        &user.flynn_answering("git-credentials store", &ask("git.gold.test")).await,
        0,
        &[],
    );
}

#[tokio::test]
async fn an_app_created_in_a_repository_gets_its_remote() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    controller.answer("POST /apps", r#"{"name":"shop","meta":{}}"#);
    let outside = "2| Must be executed within a git repository.";
    TestUser::check(&user.flynn("-a shop remote add").await, 0, &[outside]);
    git(&user, &["init", "-q"]);
    TestUser::check(&user.flynn("create -y shop").await, 0, &["2| Created shop"]);
    assert!(git(&user, &["remote", "-v"]).contains("flynn\thttps://git.gold.test/shop.git (push)"));
    let asked = user.flynn_answering("create shop", "no\n").await;
    assert!(
        asked.out.starts_with("There is already a git remote called flynn\nAre you sure"),
        "{asked:?}"
    );
    let made = "2| Created remote \"\" with url https://git.gold.test/shop.git.";
    TestUser::check(&user.flynn("-a shop remote add \"\"").await, 0, &[&made.replace("\\", "")]);
    controller.events(
        "GET /events?app_id=shop&object_types=app_deletion",
        &[r#"{"id":3,"object_type":"app_deletion","data":{"error":"","app_deletion":{"app":""}}}"#],
    );
    controller.answer("DELETE /apps/shop", "");
    assert_eq!(user.flynn("-a shop delete -y").await.status, 0);
    assert_eq!(git(&user, &["remote"]), "\"\"\n");
}

#[tokio::test]
async fn help_lists_the_commands_and_their_options() {
    let user = TestUser::new();
    let help = user.flynn("help").await;
    assert!(
        help.status == 0 && help.out.contains("\n    scale ") && help.out.ends_with("\n\n"),
        "{}",
        help.out
    );
    assert_eq!(user.flynn("help scale").await, user.flynn("scale --help").await);
    assert!(user.flynn("scale -h").await.out.contains("--no-wait"));
    let json: serde_json::Value =
        serde_json::from_str(&user.flynn("help --json").await.out).unwrap();
    assert!(json["ps"].as_str().unwrap().contains("flynn ps [-a]"));
    let unknown = "2| zz is not a flynn command. See 'flynn help'";
    TestUser::check(&user.flynn("help zz").await, 1, &[unknown]);
    let usage = [
        "1| usage: flynn env [-t <proc>] [--json]",
        "1|        flynn env set [-t <proc>] <var>=<val>...",
    ];
    let output = user.flynn("env set").await;
    assert!(
        output.status == 1
            && output.out.starts_with(&usage.map(|line| line[3..].to_owned() + "\n").concat()),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_rotation_replaces_only_a_stored_cluster_key() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    // The fingerprint of the user's key "kk".
    let key = r#"{"fingerprint":"ad370ed99b18","created_at":null,"expires_at":null}"#;
    controller
        .accept_any_key()
        .answer("GET /cluster-key", &format!(r#"{{"enabled":true,"keys":[{key}]}}"#))
        .answer("POST /cluster-key/rotate", r#"{"key":"next","grace_ends_at":null}"#);
    let rows = [
        "1| FINGERPRINT   CREATED        EXPIRES",
        "1| ad370ed99b18  (in AUTH_KEY)  never  (this client)",
    ];
    let listed = user.flynn("cluster key").await.out;
    assert_eq!(
        listed.lines().map(|line| format!("1| {}", line.trim_end())).collect::<Vec<_>>(),
        rows
    );
    assert_eq!(user.flynn("cluster key rotate --grace soon").await.status, 1);
    let ended = "2| The former cluster key no longer works.";
    let lines = ["1| next", "2| Saved the new key for cluster \"default\".", ended];
    TestUser::check(&user.flynn("cluster key rotate --grace 0").await, 0, &lines);
    assert!(user.read_rc().contains("Key = \"next\""));
    user.write_rc(&user.read_rc().replace("next", "flynn_session"));
    TestUser::check(&user.flynn("cluster key rotate --grace 7d").await, 0, &["1| next", ended]);
    assert!(user.read_rc().contains("flynn_session"));
}
