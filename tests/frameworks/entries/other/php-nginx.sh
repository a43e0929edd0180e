generate() { new_php_project; }

download_path=/download.php
upload_options=(--form /form.php)

check() {
  expect_text / 'Hello from PHP'
  expect_process nginx
  expect_visitor_address
}
