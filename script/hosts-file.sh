# The platform's block in /etc/hosts; sourced by script/up and script/down.

# Written in place, because /etc/hosts is a mount point in containers.
remove_hosts_block() {
  local rest
  grep -qx '# flynn begin' /etc/hosts || return 0
  rest=$(sed '/^# flynn begin$/,/^# flynn end$/d' /etc/hosts) && printf '%s\n' "$rest" >/etc/hosts
}
