# Answers with a greeting.
require "sinatra"

get "/" do
  content_type :text
  "Hello from Ruby #{RUBY_VERSION}\n"
end
