#!/usr/bin/env bash
# Makes the Debian package from a binary for this machine, and prints its path. Needs dpkg-dev, and no root.
set -euo pipefail
umask 022

if (($# != 2)) || [[ ! -x $1 ]]; then
    echo "usage: $0 BINARY FOLDER, such as: cargo build --profile dist && $0 target/dist/quorate target/dist" >&2
    exit 2
fi
mkdir -p "$2"
binary=$(realpath "$1") out=$(realpath "$2") here=$(dirname "$(realpath "$0")")
version=$("$binary" --version | cut -d' ' -f2)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$here" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
root=debian/tmp
share=$root/usr/share

# put FILE: writes standard input to a file, and creates its folder.
put() { mkdir -p "$(dirname "$1")" && cat >"$1"; }

put debian/control <"$here/control"
put debian/changelog <<END
quorate ($version) unstable; urgency=medium

  * Release $version.

 -- $(sed -n 's/^Maintainer: //p' debian/control)  $(date -uR -d "@$SOURCE_DATE_EPOCH")
END

install -D --strip "$binary" $root/usr/bin/quorate
install -D -m 644 -t $root/lib/systemd/system "$here"/*.service
install -D -m 600 "$here/default" $root/etc/default/quorate # both may get secrets
install -D -m 600 "$here/default-jlb" $root/etc/default/quorate-jlb
install -d $root/etc/quorate # so that jlb.toml can be copied to a new machine
install -D -m 644 -t $share/quorate "$here/../quorate.toml" "$here"/../monitoring/{,proxy-,jlb-}{rules.yml,dashboard.json} "$here"/../routing/*.conf
put $share/doc/quorate/copyright <"$here/copyright"
put $share/doc/quorate/console-licenses.txt <"$here/../../crates/api/console/dist/licenses.txt"
gzip -9n <debian/changelog | put $share/doc/quorate/changelog.gz
"$binary" completion bash | put $share/bash-completion/completions/quorate
"$binary" completion zsh | put $share/zsh/vendor-completions/_quorate
"$binary" completion fish | put $share/fish/vendor_completions.d/quorate.fish
"$binary" man $share/man/man1
gzip -9n $share/man/man1/*

install -D -t $root/DEBIAN "$here"/{postinst,prerm,postrm}
printf '%s\n' /etc/default/quorate{,-jlb} >$root/DEBIAN/conffiles
(cd $root && find lib usr -type f | LC_ALL=C sort | xargs md5sum >DEBIAN/md5sums)
dpkg-shlibdeps $root/usr/bin/quorate
dpkg-gencontrol
package=$out/quorate_${version}_$(dpkg --print-architecture).deb
dpkg-deb --root-owner-group -Zgzip -z6 --build $root "$package" >/dev/null
echo "$package"
