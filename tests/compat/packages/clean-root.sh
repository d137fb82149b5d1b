#!/bin/sh
# Builds a minimal root file system that contains only Debian's essential packages and the dependencies of
# PACKAGE, copied from the host. Usage: clean-root.sh DIRECTORY PACKAGE
set -eu
# An in-process server may have left the test process with a restrictive umask.
umask 022
root=$1

# Filters a dependency list to installed packages, using first alternatives: "a (>= 1), b | c" yields a and b.
installed() {
    tr ',' '\n' | sed -E 's/^ *//; s/[ :].*//' | sort -u | grep -F -x -f "$root/installed"
}

mkdir -p "$root"
dpkg-query -W -f '${db:Status-Status} ${Package}\n' | sed -n 's/^installed //p' > "$root/installed"
essential=$(dpkg-query -W -f '${Essential} ${Package}\n' | sed -n 's/^yes //p')
wanted=$(printf '%s\n' "$essential" "$(dpkg-deb --field "$2" Depends)" | installed)
packages=
while [ "$wanted" != "$packages" ]; do
    packages=$wanted
    wanted=$(dpkg-query -W -f '${Package}, ${Pre-Depends}, ${Depends}\n' $packages | installed)
done
rm "$root/installed"

cd "$root"
for directory in bin sbin lib lib64; do
    mkdir -p usr/$directory
    ln -s usr/$directory $directory
done
dpkg-query -L $packages | sed -n -E 's,^/(bin|sbin|lib|lib64)(/|$),/usr&,; s,^/(.{2}),\1,p' |
    grep -v -E '^usr/share/(doc|info|locale|man)/|/gconv/|^(dev|proc|sys)$' | sort -u |
    tar --create --directory / --no-recursion --ignore-failed-read --files-from - 2>/dev/null | tar --extract

mkdir -p dev var/lib/dpkg/info var/lib/dpkg/updates
: > dev/null
chmod a+w dev/null
cp --archive /dev/urandom dev
cp /usr/share/base-passwd/passwd.master etc/passwd
cp /usr/share/base-passwd/group.master etc/group
dpkg-query --status $packages > var/lib/dpkg/status
cp /var/lib/dpkg/info/format var/lib/dpkg/info
for package in $(dpkg-query -W -f '${binary:Package}\n' $packages); do
    cp "/var/lib/dpkg/info/$package.list" var/lib/dpkg/info
done
