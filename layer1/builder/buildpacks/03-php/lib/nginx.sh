# shellcheck shell=bash
# Writes the configuration of nginx. Sourced by serve.

# The app's files include these by relative paths.
ln -s /etc/nginx/{mime.types,fastcgi.conf} "$work/"
: >"$work/heroku.types"
{
  # Debian's HTTP_HOST lacks the port, which frameworks need for their URLs.
  grep -vwE 'HTTPS|SERVER_NAME' /etc/nginx/fastcgi_params |
    if [ -z "$site" ]; then sed -E 's/(HTTP_HOST +\$host);/\1$requested_port;/'; else cat; fi
  echo 'fastcgi_param SERVER_NAME $host;'
  [ -n "$site" ] || echo 'fastcgi_param HTTPS $forwarded_https if_not_empty;'
} >"$work/fastcgi_params"

# Whether the app's file has a prefix location for exactly this path.
has_location() {
  [ -n "$include" ] && sed 's/#.*//' "$include" | tr '\n' ' ' | grep -E '(^|[;{}[:space:]])location\s+(\^~\s*)?"?'"$1"'"?\s*\{' >/dev/null
}

# Requests that match no file go to index.php, as frameworks expect, unless the app has its own rule.
fallback='location / { try_files $uri $uri/ /index.php$is_args$args; }'
if has_location /; then fallback=; fi
private=
if [ "$DOCUMENT_ROOT" = "$HEROKU_APP_DIR" ]; then
  private="location ^~ /$COMPOSER_VENDOR_DIR/ { deny all; } location ~ ^/(composer\.(json|lock|phar)|Procfile)\$ { deny all; }"
  if has_location "/$COMPOSER_VENDOR_DIR/"; then private=${private#*\}}; fi
fi
fastcgi='
      include fastcgi_params;
      fastcgi_split_path_info ^(.+?\.php)(/.*)$;
      fastcgi_param SCRIPT_FILENAME $document_root$fastcgi_script_name;
      fastcgi_param PATH_INFO $fastcgi_path_info if_not_empty;
      if (!-f $document_root$fastcgi_script_name) { return 404; }
      fastcgi_pass heroku-fcgi;'

cat >"$work/http.conf" <<CONF
http {
  include mime.types;
  default_type application/octet-stream;
  access_log off;
  sendfile on;
  server_tokens off;
  keepalive_timeout 95;
  # A socket to a slow visitor can stay full for minutes. The router disconnects visitors that stall.
  send_timeout 600s;
  client_max_body_size 0;
  # The router accepts 64 KiB of headers in both directions.
  large_client_header_buffers 4 64k;
  fastcgi_buffer_size 64k;
  fastcgi_buffers 8 64k;
  # nginx cuts a response off if its file does not fit in the job's temporary disk.
  fastcgi_max_temp_file_size 4m;
  fastcgi_read_timeout 300s;
  root "$DOCUMENT_ROOT";
  index index.php index.html index.htm;
  port_in_redirect off;
  absolute_redirect off;
  real_ip_header X-Real-IP;
  $(printf 'set_real_ip_from %s; ' "${router_networks[@]}")
  map \$http_x_forwarded_proto \$forwarded_https { default ''; https on; }
  map \$http_host \$requested_port { default ''; ~(?<port_suffix>:[0-9]+)\$ \$port_suffix; }
  upstream heroku-fcgi { server unix:$socket; }
  server {
    listen 0.0.0.0:$PORT;
    location @heroku-fcgi { $fastcgi
    }
    location ~ /\.(?!well-known/) { deny all; }
    $private
    ${include:+include "$include";}
    $fallback
    location ~ \.php(/|\$) { $fastcgi
    }
  }
}
CONF

# nginx's default directories are not writable.
temporary=
for kind in client_body proxy fastcgi uwsgi scgi; do
  grep -q "${kind}_temp_path" "${site:-/dev/null}" || temporary+=" ${kind}_temp_path $work/$kind;"
done
grep -qE '^\s*access_log' "${site:-$work/http.conf}" || temporary+=' access_log off;'
{
  echo "daemon off; pid $work/nginx.pid; error_log stderr warn; worker_processes 1; events { worker_connections 1024; }"
  sed -E "0,/^\s*http\s*\{/ s,^\s*http\s*\{,&$temporary," "${site:-$work/http.conf}"
} >"$work/nginx.conf"

server=(/usr/sbin/nginx -e stderr -c "$work/nginx.conf")
graceful_signal=QUIT
