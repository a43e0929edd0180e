generate() {
  new_directory
  new_virtualenv
  pip install django
  pip freeze >requirements.txt
  django-admin startproject mysite .
}

check() {
  expect_text / 'The install worked successfully'
  expect_page /admin/login/ 'Django administration'
}
