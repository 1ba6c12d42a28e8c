# The RPM. `systemd/package` defines flumen_version, and flumen_root with the files of the Debian package.

# RHEL refuses other digests in FIPS mode.
%define _binary_filedigest_algorithm 8
%define _binary_payload w3.gzdio
%define _build_id_links none
%define __os_install_post %{nil}

Name: flumen
Version: %{flumen_version}
Release: 1
Summary: A Kafka-compatible message broker
License: Apache-2.0
Requires: ca-certificates
Suggests: krb5-libs
Requires(post): systemd

%description
Topics and queues for Kafka clients and native clients. Acknowledged records are on stable storage.

%install
cp -a '%{flumen_root}/.' '%{buildroot}'
cd '%{buildroot}/usr'
mkdir lib64
mv lib/libflumen.* lib/pkgconfig lib/cmake lib64
sed -i 's#prefix}/lib#&64#' lib64/pkgconfig/* lib64/cmake/Flumen/*
# Only an executable library provides its soname to other packages.
chmod 755 lib64/libflumen.so.1
mv share/zsh/vendor-completions share/zsh/site-functions

%post
# The service is not started or restarted, because a cluster needs a rolling restart. Data is never removed.
systemd-sysusers flumen.conf
systemd-tmpfiles --create flumen.conf
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%preun
# An upgrade runs this too, with the argument 1.
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now flumen flumen-tune || :; fi

%files
%config(noreplace) /etc/flumen/flumen.toml
/usr/bin/flumen
/usr/include/*
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/lib/tmpfiles.d/*
/usr/lib64/libflumen.*
/usr/lib64/cmake/Flumen
/usr/lib64/pkgconfig/*
/usr/share/bash-completion/completions/*
/usr/share/doc/flumen
/usr/share/fish/vendor_completions.d/*
/usr/share/flumen
/usr/share/man/man1/*
/usr/share/zsh/site-functions/*
