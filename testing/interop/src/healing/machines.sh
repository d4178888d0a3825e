# Machines for the commands of the manual. Each one is a directory in $MACHINES, named after its address.

# Runs a command with the files of a machine in their usual places.
ssh() {
    local machine=$MACHINES/${1#root@}
    mkdir -p "$machine"/{root,etc/quorate,etc/systemd/system,var/lib/quorate,var/backups}
    env -i PATH="$PATH" BASH_ENV="$BASH_ENV" UNIT="$UNIT" MACHINE="$machine" unshare --mount bash -ec '
        for dir in etc/quorate etc/systemd/system var/lib/quorate var/backups; do mount --bind "$MACHINE/$dir" "/$dir"; done
        cd "$MACHINE/root"
        eval "$0"' "$2"
}

scp() {
    local target=${*: -1}
    local host=${target%%:*} path=${target#*:}
    ssh "$host" true
    cp "${@:1:$#-1}" "$MACHINES/${host#root@}${path:-/root}"
}

# The program is in the path, and the service runs as root.
apt-get() { test -f "${*: -1}"; }
chown() { test -e "${*: -1}"; }

# The value of a setting of a unit, as a command.
setting() { sed -n "s/^$1=//p" "$2" | sed 's|/usr/bin/quorate|quorate|; s/%%/%/g; s/\$\$/$/g'; }

systemctl() {
    case "$*" in
    "stop quorate")
        kill "$(cat "$MACHINE/pid")" 2> /dev/null || true
        flock "$MACHINE/service" true
        ;;
    "start quorate" | "start --no-block quorate" | "enable --now --no-block quorate")
        # As with Restart=on-failure.
        flock -n "$MACHINE/service" bash -c 'until $0 & echo $! > "$MACHINE/pid"; wait $!; do sleep 2; done' \
            "$(setting ExecStart "$UNIT")" < /dev/null >> "$MACHINE/log" 2>&1 &
        # As with Type=notify.
        local metrics=$(sed -n 's/^listen-metrics = "\(.*\)"/\1/p' /etc/quorate/quorate.toml)
        [ "$*" != "start quorate" ] || until curl -fs "$metrics/readyz" > /dev/null; do sleep 0.2; done
        ;;
    "restart quorate") systemctl stop quorate && systemctl start quorate ;;
    "reload quorate") MAINPID=$(cat "$MACHINE/pid") bash -c "$(setting ExecReload "$UNIT")" ;;
    "start quorate-backup")
        mkdir -p /var/backups/quorate
        (set -a; . /etc/quorate/client.env; eval "$(setting ExecStart /etc/systemd/system/quorate-backup.service)")
        ;;
    "daemon-reload" | "enable --now quorate-backup.timer") test -f /etc/systemd/system/quorate-backup.timer ;;
    *) echo "unknown: systemctl $*" >&2; false ;;
    esac
}
