# shellcheck shell=bash source-path=SCRIPTDIR
# agent: client { docker_api { enabled = true } }
# agent: plugin "raw_exec" { config { enabled = true } }
. "$(dirname "$0")/functions.sh"

stead job run -detach - <<'END'
job "app" {
  group "app" {
    task "plain" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["999"]
      }
    }
    task "viewer" {
      driver = "docker"
      config {
        image   = "bb:1"
        args    = ["sleep", "998"]
        volumes = ["/var/run/docker.sock:/docker.sock"]
        mount {
          type   = "volume"
          source = "pages"
          target = "/pages"
        }
      }
    }
  }
}
END
eventually pgrep -fx 'sleep 998'
export DOCKER_HOST
DOCKER_HOST=unix:///proc/$(pgrep -fx 'sleep 998')/root/docker.sock
eventually prints '^2$' python3 -c 'import docker; print(len(docker.from_env().containers.list()))'
python3 - <<'END'
import docker

client = docker.from_env()
tags = sorted(container.image.tags[0] for container in client.containers.list())
assert tags == ["bb:1", "localhost/raw_exec:latest"], tags
usage = client.df()
assert usage["LayersSize"] == client.images.get("bb:1").attrs["Size"] > 0, usage
assert len(usage["Containers"]) == len(usage["Images"]) == 2, usage
assert [(it["Name"], it["UsageData"]["RefCount"]) for it in usage["Volumes"]] == [("pages", 1)], usage
END
