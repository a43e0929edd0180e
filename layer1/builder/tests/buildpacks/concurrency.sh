#!/usr/bin/env bash
# How many processes and threads the servers get. Usage: concurrency.sh [TEST_PREFIX]
. "$(dirname "$0")/lib.sh"

site=.venv/lib/python3.13/site-packages

# Usage: with_limit MEGABYTES FILE. Prints a script with the path of a directory that stands in for a cgroup with this limit.
with_limit() {
  put "$TMPDIR/cgroup/memory.max" $(($1 << 20))
  sed "s,/sys/fs/cgroup,$TMPDIR/cgroup,g" "$2"
}

# Usage: job_concurrency MEGABYTES [VARIABLE=VALUE…]
job_concurrency() {
  local profile=.profile.d/WEB_CONCURRENCY.sh
  [ -f "$profile" ] || { echo unset; return; }
  env -i "${@:2}" bash -c "$(with_limit "$1" "$profile")"$'\nprintenv WEB_CONCURRENCY'
}

in_python() {
  mkdir -p "$site" .venv/bin
  value 04-python '. "$here/lib/frameworks.sh"; . "$here/lib/concurrency.sh"; '"$1"
}

# The workers of a Python app in a job of 1 GB.
python_workers() {
  in_python "choose_workers '${1:-gunicorn app:app}'" >"$TMPDIR/output"
  job_concurrency 1024
  rm -rf .profile.d
}

node_profile() { value 10-nodejs '. "$here/lib/profile.sh"; server_variables() { :; }; programs=bin; write_profile'; }

test_the_processes_follow_the_memory_limit() {
  in_python 'choose_workers "gunicorn app:app"'
  same "$(for limit in 128 512 1023 1024 1536 14336; do job_concurrency "$limit"; done | xargs)" '1 1 1 2 3 4'
  same "$(job_concurrency 512 WEB_CONCURRENCY=9) $(job_concurrency 1024 WEB_CONCURRENCY=)" '9 2'
}

test_both_cgroup_versions_are_read() {
  local script
  script=$(with_limit 1 "$packs/lib/web-concurrency.sh")
  count() { env -i bash -euc "$script"$'\nflynn_web_concurrency 80 2 48; echo "$WEB_CONCURRENCY"'; }
  put "$TMPDIR/cgroup/memory.max" max
  same "$(count)" 2
  rm "$TMPDIR/cgroup/memory.max"
  same "$(count)" 2
  put "$TMPDIR/cgroup/memory/memory.limit_in_bytes" 1073741824
  same "$(count)" 12
  put "$TMPDIR/cgroup/memory/memory.limit_in_bytes" 9223372036854771712
  same "$(count)" 2
}

test_only_commands_that_start_workers_get_the_variable() {
  put bin/start 'python manage.py migrate' 'exec gunicorn shop.wsgi'
  put bin/other '# Not gunicorn any more' 'python main.py'
  put main.py 'import uvicorn' 'uvicorn.run(app)'
  while IFS='|' read -r command want; do
    put Procfile "web: $command"
    same "$command: $(python_workers)" "$command: $want"
  done <<'CASES'
gunicorn|2
newrelic-admin run-program gunicorn shop.wsgi|2
python -m uvicorn main:app|2
fastapi run --port $PORT|2
hypercorn -w $WEB_CONCURRENCY main:app|2
bash bin/start|2
bin/other|unset
python main.py|unset
CASES
  rm Procfile
  same "$(python_workers 'streamlit run app.py')" unset
}

test_apps_with_state_in_memory_keep_one_worker() {
  while IFS='|' read -r code want; do
    put app.py "$(printf '%b' "$code")"
    same "$code: $(python_workers)" "$code: $want"
  done <<'CASES'
NAMES = ["a"]\nNAMES.append("b")\ndef index():\n found = []\n found.append(NAMES[0])|2
not valid Python|2
todos = []\ndef add(todo):\n todos.append(todo)|1
users: dict[str, int] = {}\nasync def add(name):\n users[name] = 1|1
visits = 0\ndef index():\n global visits\n visits += 1|1
with app.app_context():\n db.create_all()|1
threading.Thread(target=poll).start()|1
app.secret_key = os.urandom(24)|1
@app.websocket("/chat")\ndef chat(): pass|1
CASES
  put store.py 'items = dict()'
  put app.py 'import store' 'def remove(key):' ' del store.items[key]'
  same "$(python_workers)" 1
  contains "$(cat "$TMPDIR/output")" 'because the app changes the global variable items'
  put Procfile 'web: gunicorn app:app'
  same "$(python_workers)" 1
  put Procfile 'web: gunicorn -w $WEB_CONCURRENCY app:app'
  same "$(python_workers)" 2
  mkdir "$site/APScheduler-3.11.0.dist-info"
  same "$(python_workers)" 1
}

test_uvicorn_gets_workers_only_if_it_reports_their_failure() {
  mkdir -p "$site/uvicorn-0.49.1.dist-info"
  same "$(python_workers 'uvicorn main:app') $(python_workers)" '1 2'
  mv "$site"/uvicorn-{0.49.1,0.50.0}.dist-info
  same "$(python_workers 'uvicorn main:app')" 2
}

test_php_reserves_the_apps_memory_limit() {
  mkdir -p .flynn/php
  put .flynn/php/root .
  cp "$packs/03-php/lib/serve" .flynn/php/
  with_limit 1024 "$packs/lib/web-concurrency.sh" >.flynn/php/web-concurrency.sh
  put .flynn/php/nginx.sh 'sed -n "s/^pm.max_children = //p" "$work/fpm.conf"; exit'
  install -D /bin/true bin/php-fpm
  processes() { PATH=$PWD/bin:$PATH bash .flynn/php/serve "$@"; }
  same "$(processes) $(WEB_CONCURRENCY=3 processes)" '12 3'
  put php.ini 'memory_limit = "1G"'
  same "$(processes -i php.ini)" 2
  put .user.ini 'memory_limit=256M ; for images' ';memory_limit=2G'
  same "$(processes -i php.ini)" 4
  put .user.ini 'memory_limit = -1'
  same "$(processes)" 12
}

test_node_sets_the_variable_only_for_its_own_server() {
  node_profile
  same "$(job_concurrency 1024) $(job_concurrency 1024 WEB_MEMORY=256) $(job_concurrency 1024 WEB_MEMORY=1G)" '2 4 1'
  value 02-ruby 'ruby_bin=/usr/bin; write_profile'
  same "$(job_concurrency 1024)" unset
  node_profile
  same "$(python_workers 'python main.py')" unset
  put Procfile 'web: npm run build && heroku-php-nginx public/'
  node_profile
  same "$(job_concurrency 1024)" unset
  put Procfile 'web: HOST=0.0.0.0 node cluster.js'
  node_profile
  same "$(job_concurrency 1024)" 2
}

# Like gunicorn, this stand-in sets only what the app has chosen, whichever the source.
test_gunicorn_gets_threads_unless_the_app_chooses() {
  put "$site/gunicorn/app/base.py" 'import sys' 'class Config:' '  max_requests = int("max_requests=9" in sys.argv)' \
    '  def set(self, name, value): print(f"{name}={value}")' \
    'class Application:' '  cfg = Config()' '  def load_config(self):' '    for word in sys.argv[1:]: self.cfg.set(*word.split("="))'
  put "$site/gunicorn/app/wsgiapp.py" 'from gunicorn.app.base import Application' 'Application().load_config()'
  install -D /bin/true .venv/bin/gunicorn
  in_python add_gunicorn_defaults
  settings() { /usr/bin/python3 -S -c "import site; site.addsitedir('$site'); import gunicorn.app.wsgiapp" "$@" | xargs; }
  same "$(settings workers=3)" 'workers=3 threads=12 keepalive=95'
  same "$(settings keepalive=5)" 'keepalive=5 threads=12'
  put "$site/gunicorn/__init__.py" 'version_info = (23, 0, 0)'
  same "$(settings max_requests=9)" 'max_requests=9 threads=12 keepalive=0'
  same "$(settings threads=1)" threads=1
  same "$(settings worker_class=sync)" worker_class=sync
  # Running the module imports it a second time.
  put "$site/gunicorn/app/wsgiapp.py" 'from gunicorn.app.base import Application' 'import gunicorn.app.wsgiapp' \
    'if __name__ == "__main__": Application().load_config()'
  same "$(/usr/bin/python3 -S -c "import runpy, site; site.addsitedir('$site')
runpy.run_module('gunicorn.app.wsgiapp', run_name='__main__')" 2>&1 | xargs)" 'threads=12 keepalive=95'
}

test_an_app_that_threads_would_break_gets_none() {
  install -D /bin/true .venv/bin/gunicorn
  has_threads() { in_python "${1:-}"'add_gunicorn_defaults >/dev/null'; rm "$site/flynn_gunicorn.pth" 2>/dev/null && echo yes || echo no; }
  same "$(has_threads)" yes
  put app.py 'db = sqlite3.connect("app.db")'
  same "$(has_threads) $(has_threads 'is_server_added=true; ')" 'no yes'
  put app.py 'db = sqlite3.connect("app.db", check_same_thread=False)'
  same "$(has_threads)" yes
}

test_puma_gets_threads_that_the_pool_can_serve() {
  value 02-ruby 'ruby_bin=/usr/bin; write_profile'
  threads() { env "$@" bash -c '. .profile.d/ruby.sh; echo "${PUMA_MAX_THREADS:-}"'; }
  same "$(threads) $(threads MAX_THREADS=4) $(threads PUMA_MAX_THREADS=2)" '12 4 2'
  put config/application.rb 'require "rails/all"'
  put config/database.yml '  pool: <%= ENV.fetch("RAILS_MAX_THREADS") { 5 } %>'
  contains "$(web 02-ruby)" 'RAILS_MAX_THREADS=${RAILS_MAX_THREADS:-12} bundle exec rails server'
  put config/database.yml '  pool: 5'
  lacks "$(web 02-ruby)" THREADS
  value 02-ruby 'ruby_bin=/usr/bin; write_profile'
  same "$(threads)" ''
}

test_only_puma_apps_load_the_longer_write_timeout() {
  options() { value 02-ruby 'ruby_bin=/usr/bin; write_profile'; env RUBYOPT=-W0 bash -c '. .profile.d/ruby.sh; echo "$RUBYOPT"'; }
  same "$(options)" -W0
  put Gemfile.lock '    puma (6.6.0)'
  same "$(options)" "-r$app/.flynn/ruby/flynn_puma.rb -W0"
  cmp .flynn/ruby/flynn_puma.rb "$packs/02-ruby/lib/flynn_puma.rb"
}

run_tests "$@"
