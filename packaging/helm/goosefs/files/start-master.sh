# An operator requests a recovery by creating this file. Unlike a value of the chart, it applies to only one start.
if rm /var/lib/goosefs/recover-from-quorum-loss 2>/dev/null; then
  exec goosefs master --recover-from-quorum-loss
fi
exec goosefs master
