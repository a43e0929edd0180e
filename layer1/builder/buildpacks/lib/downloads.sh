# shellcheck shell=bash
# Browsers and models that libraries download into ~/.cache. A build's home directory is discarded, and a job's is /app.

# Moves the downloads into the slug, except the browsers of pruned test tools.
keep_downloads() {
  local name
  for name in puppeteer ms-playwright huggingface torch whisper; do
    if [ ! -d "$HOME/.cache/$name" ] || [ -L "$HOME/.cache/$name" ] || is_for_development "${name#ms-}"; then continue; fi
    echo "Keeping ~/.cache/$name for jobs"
    mkdir -p "$top/.cache/$name"
    # Hugging Face stores its credentials beside the models.
    rm -f "$HOME/.cache/$name"/{token,stored_tokens}
    cp -a "$HOME/.cache/$name/." "$top/.cache/$name/"
    rm -r "$HOME/.cache/$name"
    # Later steps of the build find the files in the same place.
    ln -s "$top/.cache/$name" "$HOME/.cache/$name"
  done
}

# Whether the Node.js app declares packages with this word in their names, and none of them is installed any more.
is_for_development() {
  [ -f "$TMPDIR/node-pruned" ] && grep -qs "\"[^\"]*$1[^\"]*\" *:" package.json &&
    [ -z "$(find "$top" -maxdepth 5 -path "*/node_modules/*$1*" -print -quit)" ] && ! compgen -G "$build/.venv/lib/*/site-packages/$1" >/dev/null
}
