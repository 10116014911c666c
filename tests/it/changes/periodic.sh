# shellcheck shell=bash
# The volume of a periodic job is its own. An undo waits for the run that writes it.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
mkdir data
stead job run - <<END
job "demo" {
  type = "batch"
  periodic { crons = ["0 0 1 1 *"] }
  meta {
    stead_auto_update         = "minor"
    stead_auto_update_min_age = "1d"
  }
  task "run" {
    driver = "docker"
    config {
      image   = "$REGISTRY/demo:1.0.0"
      args    = ["sh", "-c", "echo \$VERSION >>/data/rows; sleep 4; echo done >>/data/rows"]
      volumes = ["$PWD/data:/data"]
    }
  }
}
END
stead job periodic force -detach demo
eventually prints 'done' cat data/rows
release 1.1.0
stead job upgrade demo
stead job periodic force -detach demo
eventually prints 1.1.0 cat data/rows
exits 0 'with its data' stead undo -yes demo
is "$(xargs <data/rows)" '1.0.0 done'
is "$(api "job/$APP" | jq .Stop)" false
