# Follows the manual from a new project to a migration and a worker.
generate() {
  run_guide_section Django
  run_guide_section "Django's ORM"
  run_guide_section 'Add a worker'
  echo 'STATICFILES_DIRS = [BASE_DIR / "static"]' >>config/settings.py
  write config/tasks.py <<'PYTHON'
from django.tasks import task

@task
def add(a, b):
    return a + b
PYTHON
}

static_directory=static
static_path=/static/
home_path=/admin/login/
use_django_login_form

configure() {
  run_guide_command 'flynn resource add'
}

check() {
  expect_page /admin/login/ 'Django administration'
  expect_row 'select count(*) from auth_user' 0
  run_guide_command 'flynn scale'
  flynn run -- python manage.py shell -c 'from config.tasks import add; add.enqueue(40, 2)'
  expect_row 'select distinct return_value from django_tasks_database_dbtaskresult' 42
  expect_guide_web_command Django /admin/login/
}
