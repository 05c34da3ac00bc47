# shellcheck shell=bash disable=SC2154
# The node's images, as archives in images/ that containerd imports. The node pulls nothing.

add_images() {
  add_quoin_image bin "$(workspace_value version)"
  install -D -t layer/usr/local/bin bin/busybox
  chroot layer /usr/local/bin/busybox --install -s /usr/local/bin
  # It is also the image that holds each Pod's namespaces.
  pack_layer busybox:1.37 '{"Cmd": ["sleep", "inf"]}'
}

# add_quoin_image BINARIES TAG: as the last stage of the Dockerfile.
add_quoin_image() {
  lay_out_image "$1" layer
  # A development build is linked dynamically. The image's loader has no cache, so it searches only
  # the standard folders, and a compiler from outside the distribution keeps libgcc in another.
  local libraries
  libraries=$(ldd "$1/quoin" 2>/dev/null || true)
  awk '$1 ~ /^\// {print $1}' <<<"$libraries" | xargs -r cp --parents -t layer
  awk '$2 == "=>" {print $3}' <<<"$libraries" | xargs -r install -D -t layer/usr/lib
  pack_layer "quoin:$2" '{"Cmd": ["quoin"], "WorkingDir": "/var/lib/quoin"}'
}

# pack_layer NAME:TAG CONFIG: turns the folder `layer` into an image.
pack_layer() {
  mkdir -p images
  tar -cf layer.tar -C layer .
  jq -n --argjson config "$2" --arg architecture "$(dpkg --print-architecture)" \
    --arg layer "sha256:$(sha256sum layer.tar | cut -d' ' -f1)" '{
      os: "linux", $architecture, config: ($config + {Env: ["PATH=/usr/local/bin"]}),
      rootfs: {type: "layers", diff_ids: [$layer]}}' >config.json
  jq -n --arg name "$1" '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' \
    >manifest.json
  tar -cf "images/${1/:/-}.tar" --remove-files manifest.json config.json layer.tar
  rm -r layer
}
