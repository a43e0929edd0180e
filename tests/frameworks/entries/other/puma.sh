# A Rack app without settings for its server. Puma comes from Debian, because not every machine reaches RubyGems.
generate() {
  new_directory
  : >Gemfile
  printf '%s\n' puma ruby-rack >Aptfile
  write Procfile <<'TEXT'
web: GEM_PATH=$(find /app/.apt -name specifications -printf %h:) ruby .apt/usr/bin/puma -b tcp://0.0.0.0:$PORT
TEXT
  write config.ru <<'RUBY'
require "rack"

use Rack::Static, urls: ["/changed.txt", "/large.bin"], root: "public"
run ->(env) { [200, {}, ["Hello from Puma, #{Rack::Request.new(env).POST["name"]}"]] }
RUBY
}

upload_options=(--form /)

check() { expect_text / 'Hello from Puma'; }
