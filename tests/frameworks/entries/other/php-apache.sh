generate() {
  new_php_project
  echo 'Options -Indexes' >public/.htaccess
}

download_path=/download.php
upload_options=(--form /form.php)

check() {
  expect_text / 'Hello from PHP'
  expect_process apache2
}
