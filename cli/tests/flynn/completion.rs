//! The scripts of `flynn completion`, loaded by the real shells.

use std::process::Command;

/// Lines that end in a prefix, and the only word that completes each.
const CASES: [(&str, &str); 16] = [
    ("flynn sca", "scale"),
    ("flynn -a shop rele", "release"),
    ("flynn --clu", "--cluster"),
    ("flynn release rollb", "rollback"),
    ("flynn log --foll", "--follow"),
    ("flynn env set --ap", "--app"),
    ("flynn deployment strategy in-b", "in-batches"),
    ("flynn cluster backup schedule dr", "drill"),
    ("flynn help compose rollb", "rollback"),
    ("flynn -a sh", "shop"),
    ("flynn log --app sh", "shop"),
    ("flynn log --app=sh", "--app=shop"),
    ("flynn log -t w", "web"),
    ("flynn -a shop restart w", "web"),
    ("flynn resource add po", "postgres"),
    ("flynn template deploy uma", "umami"),
];

/// Stands in for the client, which is not built for these tests: it prints what the client has printed for the same words.
const CLIENT: &str = "#!/bin/sh\ncat \"$HOME/flynn $*\"\n";

/// Calls the registered function as readline does.
const BASH: &str = r#"
source ./_flynn
[[ $(complete -p flynn) =~ -F\ ([^ ]+) ]] && function=${BASH_REMATCH[1]}
for line; do
  read -ra COMP_WORDS <<<"$line"
  COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
  "$function" flynn "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
  echo "${COMPREPLY[*]}"
done"#;

/// Completion needs the line editor, so this types each line into a shell on a pseudo-terminal:
/// Tab completes it, and Ctrl-T writes its last word to a file.
const ZSH: &str = r#"
zmodload zsh/zpty
cat >.zshrc <<'END'
fpath=($PWD $fpath)
autoload -U compinit && compinit -u -D
record() { print -r -- ${${(z)BUFFER}[-1]} >>completed; BUFFER=; }
zle -N record
bindkey -e '^T' record
zle-line-init() { print READY; }
zle -N zle-line-init
END
zpty shell timeout --foreground 120 zsh -d -i
zpty -r -m shell output '*READY*'
for line; do zpty -w -n shell "$line"$'\t\C-t'; done
zpty -w shell exit
while zpty -r shell output; do :; done
cat completed"#;

const FISH: &str = "
source ./_flynn
for line in $argv
  echo (complete --do-complete $line | string split -f1 \\t)
end";

async fn assert_completes(shell: &str, driver: &str) {
    let user = crate::snapshots::shop().await;
    let script = user.flynn(&format!("completion {shell}")).await;
    assert_eq!((script.status, script.err.as_str()), (0, ""));
    let home = user.home.path();
    std::fs::write(home.join("_flynn"), script.out).expect("a writable home");
    std::fs::write(home.join("driver"), driver).expect("a writable home");
    for (line, _) in CASES {
        let words = line.replacen("flynn", "__complete --", 1);
        std::fs::write(home.join(format!("flynn {words}")), user.flynn(&words).await.out)
            .expect("a writable home");
    }
    std::fs::write(home.join("client"), CLIENT).expect("a writable home");
    // A file that this process has opened for writing may be busy in a child of another test.
    let mut install = Command::new("install");
    assert!(
        install
            .args(["-D", "client", "bin/flynn"])
            .current_dir(home)
            .status()
            .expect("install")
            .success()
    );
    // Without this directory, fish starts to index the manual pages in the background.
    std::fs::create_dir_all(home.join(".local/share/fish/generated_completions")).expect("a home");
    let mut command = Command::new(shell);
    command.arg("driver").args(CASES.map(|(line, _)| line)).current_dir(home).env_clear();
    command
        .env("PATH", format!("{}/bin:/usr/bin:/bin", home.display()))
        .env("HOME", home)
        .env("TERM", "xterm");
    let done = command.output().expect("the shell is installed");
    let completed = String::from_utf8_lossy(&done.stdout);
    assert_eq!(completed.lines().collect::<Vec<_>>(), CASES.map(|(_, word)| word), "{done:?}");
    assert!(done.stderr.is_empty(), "{done:?}");
}

#[tokio::test]
async fn bash_completes() {
    assert_completes("bash", BASH).await;
}

#[tokio::test]
async fn zsh_completes() {
    assert_completes("zsh", ZSH).await;
}

#[tokio::test]
async fn fish_completes() {
    assert_completes("fish", FISH).await;
}
