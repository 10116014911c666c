# shellcheck shell=sh disable=SC2154
# Completes a boot of ../host.sh with what `stead setup` and `server move` need: homes and sshd.
# $root is the host's root disk, and $lab the directory that all hosts see.
for dir in /home /opt /root /usr/local /var/tmp; do
  mkdir -p "$root$dir"
  mount --bind "$root$dir" $dir
done
mkdir -p /run/systemd/system /run/lab/host /run/sshd /usr/local/bin /root/.ssh
ln -s /run/agent.log /run/lab/host/agent.log
cp -a "$lab"/etc/* /etc
[ -e /etc/machine-id ] || tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
echo 'root:*:20000::::::' >/etc/shadow
echo "* $(cat "$lab/ssh-key.pub")" >/root/.ssh/known_hosts
echo "IdentityFile $lab/ssh-key" >/root/.ssh/config
/usr/sbin/sshd -f /dev/null -h "$lab/ssh-key" -o "AuthorizedKeysFile $lab/ssh-key.pub" -o 'StrictModes no'
