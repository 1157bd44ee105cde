# A worker keeps the cache of an earlier cluster, and stays unready, until an operator creates this file.
set -eu
if [ -e /var/lib/goosefs/discard-cache ]; then
  goosefs formatWorker --force
  rm /var/lib/goosefs/discard-cache
fi
exec goosefs worker
