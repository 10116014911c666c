# shellcheck shell=bash
# Starts stand-ins for DNS, Let's Encrypt, Docker Hub, a git server and ntfy.sh on the lab's isolated network.
outside=10.0.0.254 web=10.0.0.253
ip link set lo up
for address in $outside $web; do ip address add "$address/24" dev wire; done
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=outside -keyout outside.key -out outside.pem \
  -addext "subjectAltName=IP:$outside,DNS:index.docker.io,DNS:ntfy.sh,DNS:git.example.com" -addext basicConstraints=CA:FALSE
cat >pebble.json <<END
{"pebble": {"listenAddress": "$outside:14000", "httpPort": 80, "tlsPort": 443, "certificate": "outside.pem",
  "privateKey": "outside.key", "keyAlgorithm": "ecdsa", "profiles": {"default": {"validityPeriod": 7776000}}}}
END
cat >registry.yaml <<END
version: 0.1
storage: {filesystem: {rootdirectory: $WORK/registry}}
http: {addr: "$outside:443", tls: {certificate: outside.pem, key: outside.key}}
END
{
  "${pebble:?}-challtestsrv" -dnsserver $outside:53 -management $outside:8055 -defaultIPv4= -defaultIPv6= -doh= -http01= -https01= -tlsalpn01= &
  PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 "$pebble" -config pebble.json -dnsserver $outside:53 &
  docker-registry serve registry.yaml &
  python3 "$REPO/tests/manual/web.py" $web &
} >outside.log 2>&1

# resolve NAME ADDRESS
resolve() { eventually curl -fs -d "{\"host\": \"$1\", \"addresses\": [\"$2\"]}" http://$outside:8055/add-a; }
for name in stead hello ntfy site; do resolve $name.example.com 10.0.0.1; done

# push SOURCE NAME
push() { eventually skopeo copy -q --dest-tls-verify=false --dest-compress-level 1 "$1" "docker://$outside/$2"; }

# BusyBox's web server stands in for nginx.
publish_nginx() {
  umoci config --image image:web --config.label "version=$1"
  push oci:image:web "library/nginx:$1"
}
install -D /bin/busybox rootfs/bin/busybox
for applet in sh httpd; do ln -s busybox rootfs/bin/$applet; done
echo Welcome | install -D -m 644 /dev/stdin rootfs/usr/share/nginx/html/index.html
install /dev/stdin rootfs/docker-entrypoint.sh <<'END'
#!/bin/sh
trap 'exit 0' TERM
httpd -f -h /usr/share/nginx/html &
wait
END
umoci init --layout image
umoci new --image image:web
tar -C rootfs -cf layer.tar .
umoci raw add-layer --image image:web layer.tar
umoci config --image image:web --config.cmd /docker-entrypoint.sh
publish_nginx 1.27
bash "$REPO/tests/catalog/image.sh" ntfy ntfy.tar "${ntfy:?}"
push docker-archive:ntfy.tar "$(sed -n 's/^    image: //p' "$REPO/src/projects/apps/entries/ntfy.yaml")"

mkdir disk
mount -t tmpfs backups disk

# connected_server NAME NUMBER: a host that uses the stand-ins, and has the shared disk /mnt.
connected_server() {
  server "$@"
  on "$1" mount --bind "$WORK/disk" /mnt
  echo "nameserver $outside" >"$1/etc/resolv.conf"
  printf '%s\n' "$outside index.docker.io" "$web ntfy.sh git.example.com" "10.0.0.1 "{stead,hello,ntfy,site}.example.com >>"$1/etc/hosts"
  install -D -m 644 outside.pem "$1/etc/ssl/certs/ca-certificates.crt"
  printf 'ingress {\nacme {\ndirectory = "https://%s:14000/dir"\n}\n}\n' $outside >"$1/etc/stead/acme.hcl"
  printf '#!/bin/sh\nexec "$@"\n' | install /dev/stdin "$1/bin/sudo"
}
