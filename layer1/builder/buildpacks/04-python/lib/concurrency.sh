# shellcheck shell=bash
# The threads and worker processes of a Python app's server. Sourced by bin/compile, in the app's directory.

# These keep sessions, schedules or metrics in the process, or load a model that may need most of the job's memory.
single_process_packages=(streamlit gradio nicegui chainlit shiny bokeh solara reflex flet marimo python_socketio mcp
  apscheduler schedule prometheus_client torch tensorflow tensorflow_cpu jax onnxruntime spacy llama_cpp_python ctranslate2)

add_gunicorn_defaults() {
  local site=(.venv/lib/python*/site-packages)
  installed gunicorn || return 0
  add_module flynn_gunicorn <"$here/lib/flynn_gunicorn.py"
  echo 'import flynn_gunicorn' >"${site[0]}/flynn_gunicorn.pth"
}

# Usage: starts_workers COMMAND. Whether the command, or a shell script that it names, starts a server that can have several
# workers. A Python script does not count, because uvicorn.run(app) exits if WEB_CONCURRENCY is more than 1.
starts_workers() {
  local word words pattern='(^|[ /])(gunicorn|uvicorn|fastapi run)( |$)|WEB_CONCURRENCY'
  [[ ! $1 =~ $pattern ]] || return 0
  read -ra words <<<"$1"
  for word in "${words[@]}"; do
    if [[ -f $word && $word != *.py ]] && grep -qIE "^[^#]*($pattern)" -- "$word"; then return 0; fi
  done
  return 1
}

# Prints why several workers could break the app, or nothing.
single_process_reason() {
  local name
  for name in "${single_process_packages[@]}"; do
    if has_package "$name"; then echo "uses $name"; return; fi
  done
  if code_matches '(secret_key|SECRET_KEY)[^=]*=.*(urandom|token_(hex|bytes|urlsafe)|uuid4|get_random_secret_key)\('; then
    echo 'may generate its secret key when it starts'
  elif code_matches '\.websocket\(|InMemoryChannelLayer'; then
    echo 'may keep its WebSocket clients in memory'
  elif [ -z "$(web_command .)" ]; then
    # The default command replaces a development server, which has one process.
    name=$(/usr/bin/python3 -I -W ignore "$here/lib/find_state.py")
    [ -z "$name" ] || echo "changes the global variable $name"
  fi
}

# Usage: choose_workers DEFAULT_COMMAND
choose_workers() {
  local command reason='was first built by version 0.5.0 or earlier'
  command=$(web_command .)
  remove_node_concurrency_profile
  starts_workers "${command:-$1}" || return 0
  has_old_defaults || reason=$(single_process_reason)
  if [ -n "$reason" ]; then
    [ -n "${WEB_CONCURRENCY:-}" ] || echo "WEB_CONCURRENCY defaults to 1, because the app $reason"
    write_concurrency_profile 512 1
  else
    write_concurrency_profile 512
  fi
}
