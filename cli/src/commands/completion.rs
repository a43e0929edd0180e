//! `flynn completion`: prints a shell's completion script. The script calls `flynn __complete`, because clap's generated
//! scripts know no names of apps, and that for fish stops at the third level.

pub(super) mod complete;

use crate::context::Context;
use crate::error::Result;

const BASH: &str = r#"_flynn() {
  local line
  COMPREPLY=()
  while IFS= read -r line; do
    COMPREPLY+=("${line%%$'\t'*}")
  done < <(command flynn __complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -o default -F _flynn flynn"#;

const ZSH: &str = r#"#compdef flynn
_flynn() {
  local -a found=(${(f)"$(command flynn __complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)"})
  found=(${found/$'\t'/:})
  _describe flynn found || _files
}
if [[ $funcstack[1] == _flynn ]]; then _flynn "$@"; else compdef _flynn flynn; fi"#;

const FISH: &str = r#"function __flynn_complete
    set -l word (commandline -ct)
    command flynn __complete -- (commandline -opc)[2..] "$word" 2>/dev/null | string match -e ''
    or __fish_complete_path "$word"
end
complete -c flynn -f -a '(__flynn_complete)'"#;

/// Print the completion script for a shell
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn completion bash|zsh|fish")]
pub(crate) struct Args {
    /// Shell that loads the script
    #[arg(value_parser = ["bash", "zsh", "fish"])]
    shell: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    context.stdout(match args.shell.as_str() {
        "bash" => BASH,
        "zsh" => ZSH,
        _ => FISH,
    })
}
