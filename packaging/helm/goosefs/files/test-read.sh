# Reads a file cold and warm. The store is a directory of the image, because every server has it.
set -eu -o pipefail
store=/usr/share/doc/goosefs name=goosefs-helm-test

is_cached() { goosefs fs stat "/$name/LICENSE" | grep "inGooseFSPercentage: $1\$"; }
read_file() { goosefs fs cat "/$name/LICENSE" | cmp - "$store/LICENSE"; }

goosefs ns delete "$name" 2>/dev/null || : # left by an interrupted test
goosefs ns create "$name" "$store" --readonly
trap 'goosefs ns delete "$name"' EXIT
is_cached 0
read_file
echo "cold read: ok"
until is_cached 100; do sleep 0.2; done
read_file
echo "warm read: ok"
