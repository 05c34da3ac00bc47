# shellcheck shell=sh disable=SC2012
# rotate KEEP SUFFIX: gives the new snapshot its name, and keeps KEEP of its
# series. quoinctl continues a series only if the cluster proves that it has
# the history of the last snapshot.
name=quoin-$(date -u +%Y%m%dT%H%M%SZ)$2
new=new$2.db
if [ -s "$new.series" ]; then
  read -r series _ <"$new.series"
  name=$name-$series.db
  mv "$new.series" "series$2"
  mv "$new" "$name"
  sync .
  # The new snapshot stays, even if a wrong clock has given others later names.
  ls -r quoin-*-"$series".db | sed "/^$name/d" | tail -n +"$1" | xargs -r rm -v
else
  mv "$new" "$name.db"
  sync .
  echo "No snapshot is deleted: the proof needs 0.12.0, a finalized upgrade and a quorum."
fi
ls -l quoin-*.db
if [ -n "${GUARD:-}" ] && [ -z "${ETCD_FORBID_EMPTY_CLUSTER:-}" ]; then
  echo "The snapshot is saved, but after a disaster the members would start empty. Run:"
  echo "kubectl create configmap $GUARD --from-literal=ETCD_FORBID_EMPTY_CLUSTER=true"
  exit 3
fi
