# A Rack app without settings for its server.
generate() {
  new_directory
  printf '%s\n' 'source "https://rubygems.org"' 'gem "puma"' 'gem "rack"' >Gemfile
  write config.ru <<'RUBY'
require "rack"

use Rack::Static, urls: ["/changed.txt", "/large.bin"], root: "public"
run ->(env) { [200, {}, ["Hello from Puma, #{Rack::Request.new(env).POST["name"]}"]] }
RUBY
}

upload_options=(--form /)

check() { expect_text / 'Hello from Puma'; }
