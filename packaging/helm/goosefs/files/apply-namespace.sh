# Creates or updates the namespace $NAME. The arguments are the options of its store.
set -eu
until goosefs ns ls >/dev/null; do sleep 1; done

if status=$(goosefs ns stat "$NAME" 2>/dev/null); then
  location=${URI#*://}
  case $status in
    *[=/]"${location%/}, mountId="*"readOnly=$READ_ONLY,"* | *[=/]"${location%/}/, mountId="*"readOnly=$READ_ONLY,"*) ;;
    *)
      echo "the uri and readOnly of the namespace $NAME cannot change; restore them, or run: goosefs ns delete $NAME" >&2
      exit 1
      ;;
  esac
  [ $# -eq 0 ] || goosefs ns update "$NAME" "$@"
else
  [ "$READ_ONLY" = false ] || set -- "$@" --readonly
  goosefs ns create "$NAME" "$URI" "$@"
fi

[ -z "$OWNER" ] || goosefs fs chown -- "$OWNER" "/$NAME"
[ -z "$GROUP" ] || goosefs fs chgrp -- "$GROUP" "/$NAME"
[ -z "$MODE" ] || goosefs fs chmod "$MODE" "/$NAME"
[ -z "$WRITE_POLICY" ] || goosefs ns setPolicy --wPolicy "$WRITE_POLICY" "$NAME"
[ -z "$READ_POLICY" ] || goosefs ns setPolicy --rPolicy "$READ_POLICY" "$NAME"
[ -z "$FRESHNESS" ] || goosefs ns setPolicy --freshness "$FRESHNESS" "$NAME"
