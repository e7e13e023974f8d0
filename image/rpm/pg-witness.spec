# Template: image/kit/rpm.py replaces the words between at signs, and supplies the files.

# The program is already built and stripped, possibly for another architecture.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

# Reproducible output. The payload is xz, which every supported rpm reads.
%global _buildhost reproducible
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _binary_payload w6.xzdio

Name: pg-witness
Version: @VERSION@
Release: @RELEASE@
Summary: Third vote of a two-node PostgreSQL cluster run by Patroni
License: MIT OR Apache-2.0
Group: Applications/Databases
Packager: @MAINTAINER@
AutoReqProv: no
Requires(pre): coreutils, findutils, grep, shadow-utils
Requires(post): coreutils
Requires(preun): coreutils
Recommends: ca-certificates

%description
@DESCRIPTION@

%install
cp -a "%{_sourcedir}/." "%{buildroot}"

%pre
# The Debian package's check of the state's format, which expects dpkg's argument.
set -- upgrade
@PREINST@
# A fixed account, so that files with passwords can belong to it.
getent group pg-witness >/dev/null || groupadd --system pg-witness
getent passwd pg-witness >/dev/null ||
    useradd --system --gid pg-witness --no-create-home --home-dir /var/lib/pg-witness \
        --shell /sbin/nologin --comment 'PostgreSQL witness' pg-witness

%post
# The package does not own this link, so that it does not conflict with Patroni's package.
controller=/usr/bin/patroni_raft_controller
if [ ! -e $controller ] && [ ! -L $controller ]; then
    ln -s pg-witness $controller || :
fi
if [ "$1" -eq 1 ] && command -v systemctl >/dev/null; then
    systemctl --quiet --no-reload preset pg-witness.service || :
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    if [ "$1" -gt 1 ]; then
        systemctl try-restart pg-witness.service || :
    fi
fi

%preun
# Removal only. The state, /etc/pg-witness/config and the account that owns them are kept.
if [ "$1" -eq 0 ]; then
    if [ -d /run/systemd/system ]; then
        systemctl stop pg-witness.service || :
    fi
    if command -v systemctl >/dev/null; then
        systemctl --quiet --no-reload disable pg-witness.service || :
    fi
    if [ "$(readlink /usr/bin/patroni_raft_controller)" = pg-witness ]; then
        rm -f /usr/bin/patroni_raft_controller || :
    fi
fi

%postun
# After a downgrade, the other version's binary is in place. Version 0.10.0 lacks this command.
if [ "$1" -ge 1 ] && ! /usr/bin/pg-witness seal --help >/dev/null 2>&1 && grep -Lsx -- - /etc/pg-witness/*.seal | grep -q .; then
    echo 'pg-witness: WARNING: this version has no seal, so the other server ignores this one, and replication can stop.' \
        'On the other server, run: pg-witness seal --accept-unsealed' >&2
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi

%files
%defattr(-,root,root,755)
%dir /etc/pg-witness
%dir /etc/pg-witness/conf.d
%config(noreplace) /etc/pg-witness/environment
/usr/bin/pg-witness
/usr/lib/systemd/system/pg-witness.service
/usr/lib/systemd/system/pg-witness-backup.service
/usr/lib/systemd/system/pg-witness-backup.timer
/usr/lib/systemd/system/pg-witness-maintain.service
/usr/lib/systemd/system/pg-witness-maintain.timer
/usr/lib/systemd/system-preset/50-pg-witness.preset
/usr/share/pg-witness
/usr/share/bash-completion/completions/pg-witness
/usr/share/fish/vendor_completions.d/pg-witness.fish
/usr/share/zsh/site-functions/_pg-witness
%doc /usr/share/doc/pg-witness
%doc /usr/share/man/man?/*
%license /usr/share/licenses/pg-witness

%changelog
* @DATE@ @MAINTAINER@ - @VERSION@-@RELEASE@
- See /usr/share/doc/pg-witness/changelog.gz.
