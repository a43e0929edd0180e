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
  # A one-off job writes the user to SQLite, and the web job writes the session.
  local token=0123456789abcdef0123456789abcdef user=user$RANDOM
  flynn run -- env DJANGO_SUPERUSER_PASSWORD=secret python manage.py createsuperuser --noinput --username "$user" --email a@example.test
  request /admin/login/ --header "Origin: https://$domain" --cookie "csrftoken=$token" --cookie-jar "$scratch/cookies" \
    --data "csrfmiddlewaretoken=$token&username=$user&password=secret"
  expect_lasting_row /admin/ "$user" --cookie "$scratch/cookies"
}
