#!/bin/sh
# Installs the files in this directory as those of the host's Headwater node, and starts the node.
#
#   install [--renew] [--move]
#
#   --renew  Only replace the certificate of the installed node.
#   --move   Delete the files here afterwards, so that no copy of a secret remains.
#
# It replaces no other file, except the package's unedited node.toml. With DESTDIR, it only copies the files below
# that directory, for a machine image or a container.
set -eu

role='@ROLE@'
files='@FILES@'

root=${DESTDIR:+$(realpath -m "$DESTDIR")}
etc=$root/etc/headwater
service=headwater-$role.service
here=$(cd "$(dirname "$0")" && pwd)

fail() {
    echo "install: $*" >&2
    exit 1
}

# A running node never sees a part of the file.
put() {
    case $1 in *.pem) mode=644 ;; *) mode=600 ;; esac
    install -m "$mode" "$1" "$etc/$1.new"
    [ -n "$root" ] || chown headwater: "$etc/$1.new"
    sync "$etc/$1.new"
    mv "$etc/$1.new" "$etc/$1"
}

has_package_settings() {
    [ "$(grep -Ev '^[[:space:]]*(#|$)' "$etc/node.toml")" = 'data_dir = "/var/lib/headwater"' ]
}

check_host() {
    if ! id headwater >/dev/null 2>&1 || ! systemctl cat "$service" >/dev/null 2>&1; then
        fail "the user headwater or $service is missing; install the headwater package first"
    fi
    if ! cmp -s node.toml "$etc/node.toml" && systemctl --quiet is-active headwater-rw headwater-ro; then
        fail "a node with other settings is running on this host; stop it first"
    fi
}

install_files() {
    for file in $files; do
        [ -r "$file" ] || fail "cannot read $here/$file; copy the host's directory again"
        if [ -e "$etc/$file" ] && ! cmp -s "$file" "$etc/$file"; then
            { [ "$file" = node.toml ] && has_package_settings; } ||
                fail "$etc/$file exists and differs, so nothing was changed; move it away to replace it"
        fi
    done
    [ -d "$etc" ] || install -d -m 755 "$etc"
    for file in $files; do
        put "$file"
    done
}

start_service() {
    cd /
    runuser -u headwater -- "$role-node" --config "$etc/node.toml" --check-config >/dev/null
    # An earlier node on this host may have had the other service.
    systemctl --quiet disable headwater-rw.service headwater-ro.service
    # It does not wait: a node that cannot join would block it, and `headwater status` explains why.
    systemctl --quiet enable --now --no-block "$service"
}

renew_certificate() {
    cmp -s node.key "$etc/node.key" || fail "$etc/node.key is not the key of this certificate; is this the right host?"
    put node.pem
}

delete_copy() {
    cd "$here"
    # This is the original, which later renewals need.
    [ ! -e ../ca.key ] || return 0
    for file in $files install previous/*.pem; do
        rm -f "$file"
    done
    rmdir "$here/previous" "$here" 2>/dev/null || true
}

renew=no
move=no
for argument; do
    case $argument in
    --renew) renew=yes ;;
    --move) move=yes ;;
    *) fail "unknown argument $argument; expected --renew or --move" ;;
    esac
done
if [ -z "$root" ] && [ "$(id -u)" != 0 ]; then
    exec sudo "$here/install" "$@"
fi

cd "$here"
if [ $renew = yes ]; then
    renew_certificate
    echo "replaced $etc/node.pem"
elif [ -n "$root" ]; then
    install_files
    echo "installed the files for $service"
else
    check_host
    install_files
    start_service
    echo "started $service"
fi
[ $move = no ] || delete_copy
