# shellcheck shell=bash
# Writes the configuration of Apache. Sourced by serve.

# Requests that match no file go to index.php, as frameworks expect, unless the app has its own rules.
fallback=
if [ -f "$DOCUMENT_ROOT/index.php" ] &&
  ! grep -qsiE '^\s*(RewriteRule|FallbackResource|ErrorDocument\s+404)' "$DOCUMENT_ROOT/.htaccess" "${include:-/dev/null}"; then
  fallback='FallbackResource /index.php'
fi

cat >"$work/site.conf" <<CONF
Listen 0.0.0.0:$PORT
DocumentRoot "$DOCUMENT_ROOT"
DirectoryIndex index.php index.html index.htm
<Directory "$DOCUMENT_ROOT">
  Options FollowSymLinks
  # php_value needs mod_php; it is logged instead of failing every request.
  AllowOverride All Nonfatal=Unknown
  Require all granted
  CGIPassAuth On
  $fallback
</Directory>
<Directory "$HEROKU_APP_DIR/$COMPOSER_VENDOR_DIR">
  AllowOverride None
  Require all denied
</Directory>
<LocationMatch "/\.(?!well-known/)|^/(composer\.(json|lock|phar)|Procfile)\$">
  Require all denied
</LocationMatch>
SetEnvIf X-Forwarded-Proto ^https\$ HTTPS=on
<Proxy "unix:$socket|fcgi://heroku-fcgi">
  ProxySet timeout=300
</Proxy>
<FilesMatch "\.php\$">
  <If "-f %{REQUEST_FILENAME}">
    SetHandler proxy:fcgi://heroku-fcgi
  </If>
</FilesMatch>
${include:+Include "$include"}
CONF

{
  for module in mpm_event access_compat actions alias auth_basic auth_digest authn_core authn_file authz_core authz_groupfile \
    authz_host authz_user autoindex deflate dir env expires filter headers include mime negotiation proxy proxy_fcgi proxy_http \
    proxy_wstunnel remoteip rewrite setenvif; do
    echo "LoadModule ${module}_module /usr/lib/apache2/modules/mod_$module.so"
  done
  cat <<CONF
ServerName localhost
ServerTokens Prod
TraceEnable Off
$($has_fpm || echo ProxyFCGIBackendType GENERIC)
DefaultRuntimeDir $work
PidFile $work/apache.pid
ErrorLog /dev/stderr
TypesConfig /etc/mime.types
StartServers 1
KeepAliveTimeout 95
# A socket to a slow visitor can stay full for minutes. The router disconnects visitors that stall.
Timeout 600
# The router accepts 64 KiB of headers, and bodies of any size.
LimitRequestLine 65536
LimitRequestFieldSize 65536
LimitRequestFields 0
LimitRequestBody 0
RemoteIPHeader X-Real-IP
RemoteIPInternalProxy ${router_networks[*]}
# mod_remoteip removes the header, which the app may read.
RequestHeader set X-Real-IP expr=%{REMOTE_ADDR}
<Directory />
  AllowOverride None
  Require all denied
</Directory>
<Files ".ht*">
  Require all denied
</Files>
Include "${site:-$work/site.conf}"
CONF
} >"$work/apache.conf"

server=(/usr/sbin/apache2 -DFOREGROUND -d "$HEROKU_APP_DIR" -f "$work/apache.conf")
graceful_signal=WINCH
