generate() {
  new_php_project
  printf '%s\n' 'Options -Indexes' '<Files visitor.php>' 'Require expr "%{REMOTE_ADDR} == %{HTTP:X-Forwarded-For}"' '</Files>' >public/.htaccess
}

download_path=/download.php
upload_options=(--form /form.php)

check() {
  expect_text / 'Hello from PHP'
  expect_process apache2
  expect_visitor_address
}
