# Writes the master's site file, with the root store's credentials, and prepares its volume.
set -eu
{
  cat /etc/goosefs/goosefs-site.properties
  for file in /secrets/*; do
    [ -f "$file" ] || continue
    printf '\ngoosefs.master.mount.table.root.option.%s=' "${file##*/}"
    sed 's/\\/\\\\/g' "$file"
  done
} >"$GOOSEFS_CONFIG_FILE"
# The step may wait for a leader indefinitely, and a container's first process ignores SIGTERM unless it handles it.
trap 'exit 143' TERM
goosefs "$@" prepare-master --mark-claim --ordinal "${POD_NAME##*-}" &
wait $!
