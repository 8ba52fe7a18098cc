#!/usr/bin/env bash
# rootfs.sh BINARY FOLDER: makes the file tree of the container image: the binary, its libraries, public CAs, and a folder for data.
set -euo pipefail
umask 022
binary=${1:?usage: rootfs.sh BINARY FOLDER} root=${2:?usage: rootfs.sh BINARY FOLDER}
repository=$(dirname "$(realpath "$0")")/../..
user=65532

install -D "$binary" "$root/usr/bin/quorate"
install -d "$root/usr/local/bin"
ln -sf ../../bin/quorate "$root/usr/local/bin/etcd" # where etcd's image has its program
for library in $(ldd "$binary" | grep -o '/[^ ]*'); do
    install -D "$library" "$root$library"
done
install -D -m 644 -t "$root/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt # for backups to S3
install -D -m 644 -t "$root/usr/share/doc/quorate" "$repository/LICENSE"
install -D -m 644 "$repository/crates/api/console/dist/licenses.txt" "$root/usr/share/doc/quorate/console-licenses.txt"
echo "quorate:x:$user:$user::/var/lib/quorate:/sbin/nologin" >"$root/etc/passwd"
echo "quorate:x:$user:" >"$root/etc/group"
install -d -m 1777 "$root/tmp"
install -d -m 700 -o $user -g $user "$root/var/lib/quorate"
