# shellcheck shell=sh disable=SC2012
# Gives new.db its name, and keeps as many snapshots of its series as the
# argument says. quoinctl continues a series only if the cluster proves that
# it has the history of the last snapshot.
name=quoin-$(date -u +%Y%m%dT%H%M%SZ)
if [ -s new.db.series ]; then
  read -r series _ <new.db.series
  name=$name-$series.db
  mv new.db.series series
  mv new.db "$name"
  sync .
  # The new snapshot stays, even if a wrong clock has given others later names.
  ls -r quoin-*-"$series".db | sed "/^$name/d" | tail -n +"$1" | xargs -r rm -v
else
  mv new.db "$name.db"
  sync .
  echo "No snapshot is deleted: the proof needs 0.12.0 and a finalized upgrade."
fi
ls -l quoin-*.db
