//! `flynn cluster`, git remotes and the credential helper.

use crate::controller::Controller;
use crate::demo::Demo;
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
    let taken = "2| error: Cluster \"foo\" already exists in ~/.flynnrc";
    TestUser::check(&user.flynn("cluster add --no-git foo x.test k").await, 1, &[taken]);
    let added = "2| Cluster \"bar\" added and set as default.";
    TestUser::check(
        &user.flynn("cluster add --no-git -d bar https://controller.bar.test k2").await,
        0,
        &[added],
    );
    let conflict =
        "2| error: The cluster name and/or URLs conflict with multiple existing clusters.";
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
    let missing = "2| error: Cluster \"zz\" does not exist and cannot be set as default.";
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
    let user = TestUser::with(&Controller::start().await);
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
    let demo = Demo::start().await;
    let user = TestUser::of(&demo);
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
    assert!(user.flynn("scale -h").await.out.contains("--detach"));
    let json: serde_json::Value =
        serde_json::from_str(&user.flynn("help --json").await.out).unwrap();
    assert!(json["ps"].as_str().unwrap().contains("flynn ps [-a]"));
    let unknown = "2| error: zz is not a flynn command. See 'flynn help'";
    TestUser::check(&user.flynn("help zz").await, 1, &[unknown]);
    let usage = [
        "1| usage: flynn env [list] [-t <proc>] [--json]",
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
    let cluster = fixture::TestCluster::start_with(|config| {
        config.keys = kit_auth::Keys::parse(fixture::KEY);
        config.component_keys = kit_auth::Keys::parse("component").with_build_keys("build");
    })
    .await;
    let admin = cluster.user("root", "cluster-admin", fixture::On::Cluster).await;
    let user = TestUser::of(&cluster);
    let rows = ["FINGERPRINT CREATED EXPIRES", "2c70e12b7a06 (in AUTH_KEY) never (this client)"];
    let listed = user.flynn("cluster key").await;
    assert!(listed.rows() == rows, "{listed:?}");
    assert_eq!(user.flynn("cluster key rotate --grace soon").await.status, 1);
    let rotated = user.flynn("cluster key rotate --grace 0").await;
    let saved = "2| Saved the new key for cluster \"default\".";
    TestUser::check(&rotated, 0, &["1| …", saved, "2| The former cluster key no longer works."]);
    assert!(user.read_rc().contains(&format!("Key = \"{}\"", rotated.out.trim())));
    assert_eq!((user.flynn("apps").await.status, cluster.get("/apps").await.status), (0, 401));
    let user = TestUser::with_key(&cluster, &admin.token);
    let rotated = user.flynn("cluster key rotate --grace 7d").await;
    TestUser::check(&rotated, 0, &["1| …", "2| The former cluster key works until …"]);
    assert!(user.read_rc().contains(&admin.token));
}
