# shellcheck shell=bash
# The threads and worker processes of a Python app's server. Sourced by bin/compile, in the app's directory.

# These keep sessions, schedules or metrics in the process, or load a model that may need most of the job's memory.
single_process_packages=(streamlit gradio nicegui chainlit shiny bokeh solara reflex flet marimo python_socketio mcp
  apscheduler schedule prometheus_client torch tensorflow tensorflow_cpu jax onnxruntime spacy llama_cpp_python ctranslate2)

add_gunicorn_defaults() {
  local site=(.venv/lib/python*/site-packages)
  installed gunicorn || return 0
  # A server that the build has added replaces a development server, which has threads.
  if ! ${is_server_added:-false} && code_matches '^\w+ *= *sqlite3\.connect\(' && ! code_matches check_same_thread; then
    echo 'gunicorn gets no threads, because the app has a global SQLite connection, which only one thread may use'
    return 0
  fi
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

# Before version 0.50, uvicorn with several workers keeps running if the app fails to start.
has_old_uvicorn() { has_package uvicorn '0.[0-9].' || has_package uvicorn '0.[1-4][0-9].'; }

# Usage: single_process_reason COMMAND. Prints why several workers could break the app, or nothing.
single_process_reason() {
  local name
  for name in "${single_process_packages[@]}"; do
    if has_package "$name"; then echo "uses $name"; return; fi
  done
  if [[ $1 != *gunicorn* ]] && has_old_uvicorn; then
    echo 'uses a version of uvicorn before 0.50'
  elif code_matches '\.create_all\b|^(\w+ *= *)?(threading\.)?Thread\('; then
    echo 'may create tables or start a thread when it starts'
  elif code_matches '(secret_key|SECRET_KEY)[^=]*=.*(urandom|token_(hex|bytes|urlsafe)|uuid4|get_random_secret_key)\('; then
    echo 'may generate its secret key when it starts'
  elif code_matches '\.websocket\(|InMemoryChannelLayer'; then
    echo 'may keep its WebSocket clients in memory'
  elif [[ $1 != *WEB_CONCURRENCY* ]]; then
    name=$(/usr/bin/python3 -I -W ignore "$here/lib/find_state.py")
    [ -z "$name" ] || echo "changes the global variable $name"
  fi
}

# Usage: choose_workers DEFAULT_COMMAND
choose_workers() {
  local command reason
  command=$(web_command .)
  command=${command:-$1}
  remove_node_concurrency_profile
  starts_workers "$command" || return 0
  reason=$(single_process_reason "$command")
  if [ -n "$reason" ]; then
    [ -n "${WEB_CONCURRENCY:-}" ] || echo "WEB_CONCURRENCY defaults to 1, because the app $reason"
    write_concurrency_profile 512 1
  else
    write_concurrency_profile 512
  fi
}
