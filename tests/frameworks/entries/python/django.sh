generate() {
  new_directory
  new_virtualenv
  pip install django
  pip freeze >requirements.txt
  django-admin startproject mysite .
  echo 'STATICFILES_DIRS = [BASE_DIR / "static"]' >>mysite/settings.py
}

static_directory=static
static_path=/static/
home_path=/admin/login/
use_django_login_form

check() {
  request / --header 'Accept: text/html'
  [[ $status = 404 && $(cat "$body") != *DEBUG* ]] || fail "/ has status $status, or is a page of DEBUG"
  expect_page /admin/login/ 'Django administration'
}
